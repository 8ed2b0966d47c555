//! The change feed in the `EventSource` of an application's own page.

use serde_json::json;
use skerry_tests::processes::{Cluster, until};

use crate::browser::Browser;
use crate::servers::{BINARIES, cluster};

/// The page has another origin than the core, which asks for tokens.
pub(crate) fn a_page_follows_the_feed_across_a_lost_quorum(browser: &Browser) {
    let (_site, origin) = cluster(1, 1);
    let mut core = Cluster::start_with(BINARIES, 3, 1, &["--http-plain", "--origin", &origin]);
    let operator = |core: &Cluster, arguments: &[&str]| {
        let socket = format!("unix:{}", core.data(1).join("admin.sock").display());
        until(arguments.join(" "), || core.cli_through(&socket, arguments).ok())
    };
    let token = operator(&core, &["token", "create", "page", "--may", "read:items"]);
    operator(&core, &["collection", "create", "items", "--policy", "lww"]);
    operator(&core, &["put", "items", "before", "{}"]);
    let page = include_str!("../../docs/develop/history.md");
    let documented = page.split("```js\n").nth(1).unwrap().split("```").next().unwrap();
    browser.open(&format!("{origin}/healthz"));
    let given = json!([core.url(0), token.trim_end()]);
    browser.evaluate(&format!(
        "(async (core, token) => {{
            const show = text => document.body.append(` ${{text}} `)
            {documented}
            feed.addEventListener('position', () => show('position'))
            feed.addEventListener('problem', () => show('waiting'))
        }})(...{given})"
    ));
    browser.sees("before position");
    (0..3).for_each(|node| core.kill(node));
    core.start_node(0);
    browser.sees("waiting");
    (1..3).for_each(|node| core.start_node(node));
    operator(&core, &["put", "items", "after", "{}"]);
    browser.sees("after");
    assert_eq!(browser.text("body").matches("before").count(), 1, "the feed continues at its cursor");
}
