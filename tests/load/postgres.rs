//! One PostgreSQL server with its default settings, and its load generator pgbench.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::Command;
use std::time::Duration;

use skerry_tests::processes::{Process, free_port, until};

/// Where Debian's package postgresql-15 has its programs. `SKERRY_POSTGRES` names another folder.
const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";

fn program(name: &str) -> String {
    format!("{}/{name}", std::env::var("SKERRY_POSTGRES").unwrap_or_else(|_| PROGRAMS.to_owned()))
}

pub(super) struct Postgres {
    _server: Process,
    _folder: tempfile::TempDir,
    url: String,
    pub(super) port: String,
}

impl Postgres {
    pub(super) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Whether the installed release has a setting.
    pub(super) fn knows(setting: &str) -> bool {
        let described = Command::new(program("postgres")).arg("--describe-config").output().unwrap();
        String::from_utf8_lossy(&described.stdout).contains(setting)
    }

    /// Starts a server with settings such as `--wal-level=logical`.
    pub(super) fn start_with(settings: &[&str]) -> Self {
        let (folder, port) = (tempfile::tempdir().unwrap(), free_port().to_string());
        std::fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).unwrap();
        let data = folder.path().join("data").display().to_string();
        // PostgreSQL refuses to run as root.
        let is_root = folder.path().metadata().unwrap().uid() == 0;
        let user: &[&str] = if is_root { &["--reuid=nobody", "--regid=nogroup", "--clear-groups"] } else { &[] };
        let start = |arguments: &[&str]| {
            Process::start("setpriv", &user.iter().chain(arguments).map(ToString::to_string).collect::<Vec<_>>())
        };
        let mut made = start(&[&program("initdb"), "-D", &data, "-U", "load", "-A", "trust"]);
        assert!(made.ended(), "{}", made.said());
        // Without this setting, the server would log every transfer that it refuses.
        let quiet = "--log-min-messages=fatal";
        let server = start(&[&[&program("postgres"), "-D", &data, "-p", &port, "-k", "", quiet], settings].concat());
        Self { _server: server, _folder: folder, url: format!("postgresql://load@127.0.0.1:{port}/postgres"), port }
    }

    /// Runs statements as soon as they succeed, and returns what the last one prints.
    pub(super) fn sql(&self, statements: &str) -> String {
        let run = || Command::new(program("psql")).args([&self.url, "-Atc", statements]).output().unwrap();
        let what = std::fmt::from_fn(|f| write!(f, "{statements} to succeed: {:?}", run()));
        let output = until(what, || Some(run()).filter(|output| output.status.success()));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Runs `transfer.sql`, with as many tries as each transfer needs. Returns the transfers per second.
    pub(super) fn transfers(&self, accounts: usize, clients: u32, time: Duration) -> f64 {
        let fill = format!(
            "DROP TABLE IF EXISTS accounts; CREATE TABLE accounts (id int PRIMARY KEY, balance int); \
             INSERT INTO accounts SELECT id, id FROM generate_series(0, {accounts} - 1) id"
        );
        self.sql(&fill);
        let mut pgbench = Command::new(program("pgbench"));
        pgbench.args([
            "-n",
            "-M",
            "prepared",
            "--max-tries=0",
            "-f",
            concat!(env!("CARGO_MANIFEST_DIR"), "/load/transfer.sql"),
        ]);
        pgbench.args([format!("-Daccounts={accounts}"), format!("-c{clients}"), format!("-T{}", time.as_secs())]);
        let out = pgbench.arg(&self.url).output().unwrap();
        let text = String::from_utf8_lossy(&out.stdout);
        let rate = text.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.unwrap_or_else(|| panic!("pgbench: {out:?}"))
    }
}
