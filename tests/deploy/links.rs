//! Linked clusters that use TLS and ask for tokens, each with an authority of its own.

use skerry_tests::processes::until;

use super::certificates::Certificates;
use super::guarded::Guarded;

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
