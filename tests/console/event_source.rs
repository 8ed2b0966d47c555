//! The change feed and live queries in the `EventSource` of an application's own page.

use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, run, until};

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

/// The page runs the scripts of the manual. The edge restarts without its core.
pub(crate) fn a_page_writes_and_watches_at_an_edge(browser: &Browser) {
    let (core, origin) = cluster(1, 1);
    core.cli(&["collection", "create", "orders", "--policy", "json"]).unwrap();
    let mut edge = Edge::start_with(&core, "till", &["--origin", &format!("{origin}/")]);
    let url = edge.url();
    until("the first sync", || run(BINARIES.edge, &url, &["sync"]).ok());
    let scripts = include_str!("../../docs/develop/live-queries.md").split("```js\n").skip(1);
    let documented: String = scripts.map(|rest| rest.split("```").next().unwrap()).collect();
    let documented = documented.replace("http://127.0.0.1:7501", &url);
    browser.open(&format!("{origin}/healthz"));
    browser.evaluate(&format!(
        "(async () => {{
            const show = orders => document.body.append(` [${{orders.map(order => order.value.total)}}] `)
            const showOutdated = () => document.body.append(' outdated ')
            {documented}
        }})()"
    ));
    browser.sees("[45]");
    edge.process().kill();
    browser.sees("outdated");
    edge.restart_offline();
    run(BINARIES.edge, &url, &["put", "orders", "later", r#"{"status": "open", "total": 70}"#]).unwrap();
    browser.sees("[70,45]");
}
