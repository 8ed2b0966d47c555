//! Linked clusters that use TLS and ask for tokens, each with an authority of its own.

use skerry_tests::processes::until;

use super::certificates::Certificates;
use super::environment::Node;
use super::guarded::Guarded;
use super::web_proxy::{FAR_HOST, WebProxy};

#[test]
fn a_token_with_the_right_peer_links_a_cluster_once_and_a_third_one_needs_none() {
    let authorities = [(); 3].map(|()| Certificates::new());
    let [berlin, munich, hamburg] = authorities.each_ref().map(|certificates| Guarded::secured(certificates, 1, 1));
    let (url, authority) = (berlin.cluster.url(0), authorities[0].file("ca.pem"));
    let link = |city: &Guarded, token: &str| {
        let file = city.cluster.folder().join("token");
        std::fs::write(&file, token).unwrap();
        let token = format!("@{}", file.display());
        city.operator(&["replica", "link", &url, "--peer-ca", &authority, "--peer-token", &token])
    };
    let refused = link(&munich, &berlin.token("writer", "write")).unwrap_err();
    assert!(refused.contains("with the right peer"), "{refused}");
    let token = berlin.token("cities", "peer");
    link(&munich, &token).unwrap();
    link(&hamburg, &token).unwrap();
    berlin.operator(&["token", "revoke", "cities"]).unwrap();
    munich.operator(&["put", "items", "first", "{}"]).unwrap();
    for city in [&berlin, &hamburg] {
        until("the first document", || city.operator(&["get", "items", "first"]).ok());
    }
    // Munich and Hamburg know each other's keys and authorities through Berlin.
    drop(berlin);
    until("a confirmed write", || hamburg.operator(&["put", "items", "second", "{}", "--wait", "clusters"]).ok());
    munich.operator(&["get", "items", "second"]).unwrap();
}

#[test]
fn a_link_tunnels_through_the_proxy_that_the_environment_names() {
    let certificates = Certificates::made_with(&[&format!("1=127.0.0.1,{FAR_HOST}")]);
    let berlin = Guarded::secured(&certificates, 1, 1);
    let proxy = WebProxy::to(&berlin.cluster.url(0));
    let munich = Node::start(&[&format!("HTTPS_PROXY={}", proxy.url)]);
    let (url, authority) = (berlin.cluster.url(0).replace("127.0.0.1", FAR_HOST), certificates.file("ca.pem"));
    let token = certificates.file("token");
    std::fs::write(&token, berlin.token("munich", "peer")).unwrap();
    munich.cli(&format!("replica link {url} --peer-ca {authority} --peer-token @{token}")).unwrap();
    munich.cli("put items first {}").unwrap();
    until("the document", || berlin.operator(&["get", "items", "first"]).ok());
    let tunnels = proxy.take_heads().matches(&format!("CONNECT {FAR_HOST}:")).count();
    assert!(tunnels > 1, "both the command and the replication use the proxy: {tunnels}");
}
