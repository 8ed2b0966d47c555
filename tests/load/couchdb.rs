//! A single CouchDB server with its default settings, and the database `load`.

use std::path::PathBuf;

use serde_json::{Value, json};
use skerry_tests::processes::{Process, free_port, http, http_client, until};
use tokio::runtime::Builder;

/// The start script that SKERRY_COUCHDB names, or `couchdb` on the PATH. conda-forge has a package, for example.
fn script() -> PathBuf {
    let on_path = || {
        let folders = std::env::var_os("PATH")?;
        std::env::split_paths(&folders).map(|folder| folder.join("couchdb")).find(|script| script.is_file())
    };
    let script = std::env::var_os("SKERRY_COUCHDB").map(PathBuf::from).or_else(on_path);
    script.and_then(|script| script.canonicalize().ok()).expect("couchdb is on the PATH, or --couchdb names it")
}

pub(super) struct CouchDb {
    pub(super) process: Process,
    /// With the name and the password of the administrator.
    pub(super) url: String,
    folder: tempfile::TempDir,
}

impl CouchDb {
    pub(super) fn start() -> Self {
        let (script, folder, port) = (script(), tempfile::tempdir().unwrap(), free_port());
        let defaults = script.parent().unwrap().with_file_name("etc");
        let home = folder.path().display().to_string();
        let settings = format!(
            "[couchdb]\nsingle_node=true\ndatabase_dir={home}/data\nview_index_dir={home}/data\n\
             [chttpd]\nbind_address=127.0.0.1\nport={port}\nserver_options=[{{max, 60000}}]\n[admins]\nload=load\n[log]\nlevel=error\n\
             [fabric]\nrequest_timeout=3600000\n"
        );
        std::fs::write(format!("{home}/local.ini"), settings).unwrap();
        // Without a name, Erlang opens no port for other nodes, and several servers can run on one machine.
        let options = std::fs::read_to_string(defaults.join("vm.args")).unwrap();
        let options: String = options.split_inclusive('\n').filter(|line| !line.starts_with("-name")).collect();
        std::fs::write(format!("{home}/vm.args"), options).unwrap();
        let command = [
            format!("HOME={home}"),
            format!("COUCHDB_ARGS_FILE={home}/vm.args"),
            format!("COUCHDB_INI_FILES={}/default.ini {home}/local.ini", defaults.display()),
            script.display().to_string(),
        ];
        let (process, url) = (Process::start("env", &command), format!("http://load:load@127.0.0.1:{port}"));
        until(std::fmt::from_fn(|f| write!(f, "CouchDB, which says:\n{}", process.said())), || {
            http(&format!("{url}/load"), "PUT", None).ok().filter(|(status, _)| matches!(status, 201 | 202 | 412))
        });
        Self { process, url, folder }
    }

    pub(super) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Posts JSON, and returns the response unparsed. It has no timeout, because a replication takes minutes.
    pub(super) fn post(&self, path: &str, body: String) -> String {
        Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let request = http_client().build().unwrap().post(format!("{}{path}", self.url));
            let response = request.header("content-type", "application/json").body(body).send().await.unwrap();
            response.error_for_status().unwrap().text().await.unwrap()
        })
    }

    /// Runs a replication on this server, which must write this many documents.
    pub(super) fn replicate(&self, source: &Self, target: &Self, documents: usize) {
        let job = json!({ "source": format!("{}/load", source.url), "target": format!("{}/load", target.url) });
        let done: Value = serde_json::from_str(&self.post("/_replicate", job.to_string())).unwrap();
        assert_eq!(done["history"][0]["docs_written"], documents);
    }
}
