//! Follows README.md and the pages in docs/ as a reader would: pastes every shell block, in order, in an empty folder.
//! Each page is a test. CONTRIBUTING.md describes how a page marks its blocks.

mod block;
mod reader;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;

use libtest_mimic::{Arguments, Failed, Trial};

use self::reader::Reader;

/// The pages whose commands install npm packages. They are ignored if npm is missing or reaches no registry.
const NPM_PAGES: [&str; 2] = ["docs/plugins.md", "docs/sync.md"];

/// Held by a page that installs packages: it uses the network of this machine, where `skerry dev` can run only once.
static NETWORK: Mutex<()> = Mutex::new(());

fn main() -> ExitCode {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let asked = Command::new("npm").args(["view", "@bytecodealliance/jco", "version"]).output();
    let has_npm = asked.is_ok_and(|answer| answer.status.success());
    let follow = |page: PathBuf| {
        let (root, name) = (root.clone(), page.display().to_string());
        let needs_npm = NPM_PAGES.contains(&&*name);
        Trial::test(name, move || follow(&root, &page, needs_npm)).with_ignored_flag(needs_npm && !has_npm)
    };
    let pages = pages(&root).into_iter().map(follow).collect();
    libtest_mimic::run(&Arguments::from_args(), pages).exit_code()
}

/// Paths from the root of the repository.
fn pages(root: &Path) -> Vec<PathBuf> {
    let docs = root.join("docs").read_dir().expect("the folder exists");
    let mut pages: Vec<_> =
        docs.map(|page| Path::new("docs").join(page.expect("it is readable").file_name())).collect();
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.push("README.md".into());
    pages.sort();
    pages
}

fn follow(root: &Path, page: &Path, downloads: bool) -> Result<(), Failed> {
    let _network = downloads.then(|| NETWORK.lock());
    let text = std::fs::read_to_string(root.join(page))?;
    let mut reader = Reader::new(downloads);
    for block in block::all(&text) {
        reader.follow(&block).map_err(|error| format!("{}:{}: {error}", page.display(), block.line))?;
    }
    Ok(())
}
