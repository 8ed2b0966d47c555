//! Checks how a page looks: light and dark, narrow and wide, and for a screen reader.

use std::path::Path;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;

use crate::browser::Browser;

const FOLDER: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/console");
const AXE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/console/node_modules/axe-core/axe.min.js");

pub(crate) fn install_axe() {
    std::fs::create_dir_all(FOLDER).unwrap();
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--no-audit", "--prefix", FOLDER, "axe-core@4.14.1"]);
    if !Path::new(AXE).exists() && !npm.status().is_ok_and(|status| status.success()) {
        eprintln!("npm cannot install axe-core, so accessibility is not checked");
    }
}

impl Browser {
    /// Checks the present page with axe, and saves screenshots of it.
    pub(crate) fn inspect(&self, name: &str) {
        let axe = std::fs::read_to_string(AXE).ok();
        if let Some(source) = axe.as_ref().filter(|_| self.evaluate("typeof axe") == "undefined") {
            self.devtools("Runtime.evaluate", &json!({ "expression": source }));
        }
        for (width, scheme) in [(360, "light"), (360, "dark"), (1280, "dark"), (1280, "light")] {
            let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
            self.devtools("Emulation.setEmulatedMedia", &features);
            self.resize(width, if width < 1280 { 1600 } else { 1000 });
            self.screenshot(&format!("{name}-{width}-{scheme}"));
            self.assert_fits();
            // Each width and each scheme is checked once.
            if axe.is_some() && (width < 1280) == (scheme == "dark") {
                let run = "axe.run().then(all => all.violations.map(one => [one.id, one.nodes[0].html]))";
                assert_eq!(self.evaluate(run), json!([]), "{name}, {width} px, {scheme}");
            }
        }
    }

    pub(crate) fn screenshot(&self, name: &str) {
        let taken = self.devtools("Page.captureScreenshot", &json!({}));
        let image = BASE64_STANDARD.decode(taken["data"].as_str().unwrap()).unwrap();
        std::fs::write(format!("{FOLDER}/{name}.png"), image).unwrap();
    }

    /// Nobody has to scroll sideways.
    #[track_caller]
    pub(crate) fn assert_fits(&self) {
        let beyond = self.evaluate("document.documentElement.scrollWidth - document.documentElement.clientWidth");
        assert_eq!(beyond, 0, "{}", self.evaluate("[innerWidth, location.href]"));
    }
}
