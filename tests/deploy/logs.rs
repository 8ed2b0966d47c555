//! Servers whose standard error nobody reads.

use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use skerry_tests::processes::{free_port, http, until};

use super::guarded::BINARIES;

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_node_and_an_edge_serve_and_stop_while_their_log_pipe_is_full() {
    let (_reader, mut pipe) = io::pipe().unwrap();
    fcntl_setfl(&pipe, OFlags::NONBLOCK).unwrap();
    while pipe.write(b"\n").is_ok() {}
    fcntl_setfl(&pipe, OFlags::empty()).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let [core, node, edge] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let start = |program: &str, data: &str, options: &[&str]| {
        let mut command = Command::new(program);
        command.args(["serve", "--data"]).arg(folder.path().join(data)).args(options).env_remove("SKERRY_DATA");
        Server(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(pipe.try_clone().unwrap()).spawn().unwrap())
    };
    let servers = [
        start(BINARIES.skerry, "core", &["--bootstrap", "--http", &core, "--node-addr", &node]),
        start(BINARIES.edge, "edge", &["--replica", "shop", "--http", &edge, "--core", &format!("http://{core}")]),
    ];
    let send = |method, url: String, body: Option<_>| {
        until(&url, || http(&url, method, body.as_ref()).ok().filter(|(status, _)| *status < 300)).1
    };
    send("PUT", format!("http://{core}/v1/collections/items"), Some(json!({ "policy": "lww" })));
    send("PUT", format!("http://{edge}/v1/collections/items/documents/rope"), Some(json!({ "left": 4 })));
    assert_eq!(send("GET", format!("http://{core}/v1/collections/items/documents/rope"), None), json!({ "left": 4 }));
    for mut server in servers {
        kill_process(Pid::from_child(&server.0), Signal::TERM).unwrap();
        assert!(until("the end of the server", || server.0.try_wait().unwrap()).success());
    }
}
