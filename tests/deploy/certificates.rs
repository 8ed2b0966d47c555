//! TLS for clients, edges and nodes.

use std::path::PathBuf;
use std::process::Command;

use skerry_tests::processes::{Cluster, Edge, Process, free_port, until};

use super::guarded::{BINARIES, Guarded};

/// Certificates for 127.0.0.1, made by `skerry cluster cert`.
pub(crate) struct Certificates(tempfile::TempDir);

impl Certificates {
    pub(crate) fn new() -> Self {
        Self::for_days("3650")
    }

    pub(crate) fn for_days(days: &str) -> Self {
        Self::made_with(&["1=127.0.0.1", "2=127.0.0.1", "3=127.0.0.1", "--days", days])
    }

    pub(crate) fn made_with(arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().join("certificates");
        let mut command = Command::new(BINARIES.skerry);
        command.args(["cluster", "cert"]).args(arguments).arg("--out").arg(out);
        assert!(command.output().unwrap().status.success());
        Self(folder)
    }

    /// Certificates of a new authority, which the old one has signed.
    pub(crate) fn renewed(&self) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(BINARIES.skerry);
        command.args(["cluster", "cert", "1=127.0.0.1", "--out"]).arg(folder.path().join("certificates"));
        command.arg("--renew-authority").arg(self.0.path().join("certificates"));
        assert!(command.output().unwrap().status.success());
        Self(folder)
    }

    pub(crate) fn file(&self, name: &str) -> String {
        self.0.path().join("certificates").join(name).display().to_string()
    }
}

/// Three nodes and an edge that only speak TLS to each other.
#[test]
fn a_cluster_with_certificates_serves_edges_and_commands() {
    let certificates = Certificates::new();
    let guarded = Guarded::secured(&certificates, 3, 2);
    let token = &guarded.token("me", "admin");
    let cluster = guarded.cluster.with_token(token);
    // The token works at every node, and every node reaches the others.
    cluster.cli_at(2, &["put", "items", "lantern", "{\"n\":1}"]).unwrap();
    let edge = Edge::start_guarded(&cluster, "shop", &["items"], Some(token));
    edge.synced();
    let status = edge.status().unwrap();
    assert!(status["core"].as_str().unwrap().starts_with("https://") && status["documents"] == 1, "{status}");
    let plain = cluster.url(0).replace("https://", "http://");
    assert!(cluster.cli_through(&plain, &["get", "items", "lantern"]).is_err());
}

/// The error of a node that does not start with these options.
fn refused(options: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut arguments = vec!["serve".to_owned(), "--bootstrap".to_owned()];
    arguments.extend(["--data".to_owned(), folder.path().display().to_string()]);
    arguments.extend(options.iter().map(|&option| option.to_owned()));
    let mut node = Process::start(BINARIES.skerry, &arguments);
    assert!(!node.ended());
    node.said()
}

#[track_caller]
fn check_refused(options: &[&str], expected: &str) {
    let said = refused(options);
    assert!(said.contains(expected), "{options:?}: {said}");
}

#[test]
fn a_node_says_what_is_wrong_with_its_certificate() {
    let certificates = Certificates::new();
    let address = format!("127.0.0.1:{}", free_port());
    let with = |certificate: &str, key: &str, expected: &str| {
        check_refused(&["--http", &address, "--http-cert", certificate, "--http-key", key], expected);
    };
    let (one, two) = (certificates.file("node-1.pem"), certificates.file("node-2-key.pem"));
    with(&one, &two, "does not belong to the certificate");
    with(&one, "missing.pem", "cannot read missing.pem");
    with("/", &two, "cannot read /");
    with(&two, &two, "contains no complete certificate");
    let port = free_port();
    let open = format!("0.0.0.0:{port}");
    check_refused(&["--http", &open], "so it needs a certificate. Use one of these:");
    check_refused(&["--http", &open, "--http-plain"], &format!("--member 1=HOST:{port}"));
    let (authority, key) = (certificates.file("ca.pem"), certificates.file("node-1-key.pem"));
    let elsewhere = ["--http", &open, "--member", "1=core-1.example:7400"];
    let files = ["--node-ca", &authority, "--node-cert", &one, "--node-key", &key];
    check_refused(&[&elsewhere[..], &files].concat(), "connect to core-1.example:8400, but it names another host");
    let other = Certificates::new();
    let files = ["--node-ca", &other.file("ca.pem"), "--node-cert", &one, "--node-key", &key];
    check_refused(&[&["--http", &address][..], &files].concat(), "other nodes would refuse it");
    check_refused(&["--member", "1=0.0.0.0:7400"], "others cannot connect to 0.0.0.0:7400");
}

/// A node takes over a renewed certificate while it runs.
#[test]
fn a_renewed_certificate_is_used_without_a_restart() {
    let (old, new) = (Certificates::new(), Certificates::new());
    let (certificate, key) = (old.file("node-1.pem"), old.file("node-1-key.pem"));
    let options = ["--http-cert", &certificate, "--http-key", &key];
    let mut cluster = Cluster::start_secured(BINARIES, 1, 1, &options, &PathBuf::from(old.file("ca.pem")));
    std::fs::copy(new.file("node-1-key.pem"), &key).unwrap();
    std::fs::copy(new.file("node-1.pem"), &certificate).unwrap();
    cluster.node(0).signal("HUP");
    let cluster = cluster.trusting(&PathBuf::from(new.file("ca.pem")));
    until("the new certificate", || {
        let answer = cluster.cli(&["get", "items", "lantern"]).unwrap_err();
        answer.contains("needs a token").then_some(())
    });
}

/// A client that knows only the first authority trusts a node whose certificate the third one has signed.
#[test]
fn clients_follow_a_new_authority() {
    let first = Certificates::new();
    let third = first.renewed().renewed();
    let (certificate, key) = (third.file("node-1.pem"), third.file("node-1-key.pem"));
    let options = ["--http-cert", &certificate, "--http-key", &key];
    let mut cluster = Cluster::start_secured(BINARIES, 1, 1, &options, &PathBuf::from(third.file("ca.pem")));
    for (known, expected) in
        [(&third, "needs a token"), (&first, "needs a token"), (&Certificates::new(), "certificate")]
    {
        cluster = cluster.trusting(&PathBuf::from(known.file("ca.pem")));
        let answer = cluster.cli(&["get", "items", "lantern"]).unwrap_err();
        assert!(answer.contains(expected), "{answer}");
        // curl uses another library for TLS.
        let url = format!("{}/v1/collections", cluster.url(0));
        let ran = Command::new("curl").args(["-sS", "--stderr", "-", "--cacert", &known.file("ca.pem"), &url]).output();
        let answer = String::from_utf8(ran.unwrap().stdout).unwrap();
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
fn a_node_keeps_its_certificate_if_the_others_would_refuse_the_new_one() {
    let (own, other) = (Certificates::new(), Certificates::new());
    let mut guarded = Guarded::secured(&own, 1, 1);
    for name in ["node-1-key.pem", "node-1.pem"] {
        std::fs::copy(other.file(name), own.file(name)).unwrap();
    }
    let node = guarded.cluster.node(0);
    node.signal("HUP");
    until("the complaint", || node.said().contains("other nodes would refuse it").then_some(()));
}

#[test]
fn the_key_of_the_authority_never_goes_into_an_enrolment_token() {
    let certificates = Certificates::new();
    let guarded = Guarded::secured(&certificates, 1, 1);
    let both = ["ca.pem", "ca-key.pem"].map(|name| std::fs::read_to_string(certificates.file(name)).unwrap());
    std::fs::write(certificates.file("both.pem"), both.concat()).unwrap();
    let create = ["token", "create", "--enrol", "shop-1", "--may", "read", "--ca", &certificates.file("both.pem")];
    let refused = guarded.operator(&create).unwrap_err();
    assert!(refused.contains("without its private key"), "{refused}");
}

/// Apple counts from the first to the last second, both included.
#[test]
fn a_default_certificate_has_the_longest_lifetime_that_apple_accepts() {
    let pem = std::fs::read(Certificates::made_with(&["1=127.0.0.1"]).file("node-1.pem")).unwrap();
    let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
    let validity = pem.parse_x509().unwrap().validity().clone();
    assert_eq!(validity.not_after.timestamp() - validity.not_before.timestamp() + 1, 825 * 86_400);
}
