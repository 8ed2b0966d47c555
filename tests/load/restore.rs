//! Measures how long a restore takes, beside PostgreSQL with pgBackRest, and how many bytes are written for each byte of a
//! document.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_tests::processes::{Binaries, Cluster, Process, free_port, http, run, until};

/// The sizes of documents, in bytes.
const SIZES: [usize; 2] = [200, 2_000];

/// The same documents in two files: one for `skerry import`, and one for `COPY` of PostgreSQL.
struct Documents {
    lines: PathBuf,
    table: PathBuf,
    count: usize,
}

/// Writes about `mebibytes` of documents, whose sizes alternate. Another seed gives other values for the same keys.
fn documents(folder: &Path, seed: u64, mebibytes: usize, sizes: &[usize]) -> Documents {
    let (lines, table) = (folder.join(format!("{seed}.ndjson")), folder.join(format!("{seed}.copy")));
    let mut to_lines = BufWriter::new(File::create(&lines).unwrap());
    let mut to_table = BufWriter::new(File::create(&table).unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let count = (mebibytes << 20) / sizes.iter().sum::<usize>() * sizes.len();
    for number in 0..count {
        let text = Alphanumeric.sample_string(&mut random, sizes[number % sizes.len()] - 30);
        let value = format!(r#"{{"n":{},"text":"{text}"}}"#, random.random_range(0..1_000_000));
        writeln!(to_lines, r#"{{"key":"key-{number}","value":{value}}}"#).unwrap();
        writeln!(to_table, "key-{number}\t{value}").unwrap();
    }
    to_lines.flush().unwrap();
    to_table.flush().unwrap();
    Documents { lines, table, count }
}

/// The size of a folder, in bytes.
fn size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => size(&entry.path()),
        meta => meta.map_or(0, |meta| meta.len()),
    };
    entries.map(of).sum()
}

fn import(cluster: &Cluster, documents: &Documents) {
    cluster.cli(&["import", "items", documents.lines.to_str().unwrap()]).unwrap();
}

/// The time until the restored node answers a read, and the time of `skerry restore` alone.
fn restore_skerry(folder: &Path, mebibytes: usize) -> (Duration, Duration) {
    let (first, second) = (documents(folder, 1, mebibytes, &SIZES), documents(folder, 2, mebibytes, &SIZES));
    let mut cluster = Cluster::start(Binaries::release(), 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "strict"]).unwrap();
    import(&cluster, &first);
    let store = format!("file://{}", cluster.folder().join("archive").display());
    cluster.cli(&["backup", "archive", &store]).unwrap();
    import(&cluster, &second);
    cluster.cli(&["restore-point", "create", "point"]).unwrap();
    cluster.kill(0);
    let data = cluster.folder().join("restored").display().to_string();
    let (http_address, node_address) = (format!("127.0.0.1:{}", free_port()), format!("127.0.0.1:{}", free_port()));
    let places = ["--data", &data, "--http", &http_address, "--node-addr", &node_address];
    let began = Instant::now();
    let url = format!("http://{http_address}");
    run(Binaries::release().skerry, &url, &[&["restore", "--from", &store, "--at", "point"][..], &places].concat())
        .unwrap();
    let restored = began.elapsed();
    let serve: Vec<_> = ["serve"].iter().chain(&places).map(ToString::to_string).collect();
    let _node = Process::start(Binaries::release().skerry, &serve);
    let last = format!("{url}/v1/collections/items/documents/key-{}", second.count - 1);
    until("the restored node to answer", || http(&last, "GET", None).ok().filter(|(status, _)| *status == 200));
    (began.elapsed(), restored)
}

/// A PostgreSQL server that archives with pgBackRest. Both come from Debian: postgresql-15 and pgbackrest.
struct Postgres {
    folder: PathBuf,
    port: String,
}

impl Postgres {
    fn start(folder: &Path) -> Self {
        let folder = folder.join("postgres");
        std::fs::create_dir(&folder).unwrap();
        let server = Self { port: free_port().to_string(), folder };
        let place = server.folder.display();
        let settings = format!(
            "[global]\nrepo1-path={place}/repo\nlog-path={place}\nlock-path={place}/lock\ncompress-type=zst\n\
             process-max=2\nstart-fast=y\narchive-timeout=600\n[main]\npg1-path={place}/data\npg1-port={}\n\
             pg1-socket-path={place}\n",
            server.port
        );
        std::fs::write(server.folder.join("pgbackrest.conf"), settings).unwrap();
        if is_root() {
            let owned = Command::new("chown").args(["-R", "postgres", server.folder.to_str().unwrap()]).status();
            assert!(owned.unwrap().success());
        }
        server.program("initdb", &["-D", &server.at("data"), "-A", "trust", "-E", "UTF8"]);
        let options = format!(
            "port={}\nlisten_addresses=''\nunix_socket_directories='{place}'\narchive_mode=on\nmax_wal_size=4GB\n\
             shared_buffers=512MB\narchive_command='pgbackrest --config={place}/pgbackrest.conf --stanza=main archive-push %p'\n",
            server.port
        );
        let file = server.folder.join("data/postgresql.auto.conf");
        server.program_at("/bin/sh", &["-c", &format!("cat > {} <<'END'\n{options}END", file.display())]);
        server.control("data", "start");
        server
    }

    fn at(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    /// Runs a program as the user postgres, because the server refuses to run as root.
    fn program_at(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = if is_root() { Command::new("runuser") } else { Command::new(program) };
        if is_root() {
            command.args(["-u", "postgres", "--", program]);
        }
        // Files instead of pipes: the server keeps them open.
        let said = self.folder.with_extension("said");
        let output = File::create(&said).unwrap();
        command.current_dir("/").stdout(output.try_clone().unwrap()).stderr(output);
        let ended = command.args(arguments).status().unwrap();
        let said = std::fs::read_to_string(said).unwrap();
        assert!(ended.success(), "{program} {arguments:?}: {said}");
        said
    }

    fn program(&self, name: &str, arguments: &[&str]) -> String {
        let folder = std::env::var("SKERRY_POSTGRES").unwrap_or_else(|_| "/usr/lib/postgresql/15/bin".to_owned());
        self.program_at(&format!("{folder}/{name}"), arguments)
    }

    fn control(&self, data: &str, what: &str) {
        self.program("pg_ctl", &[what, "-D", &self.at(data), "-w", "-t", "3600", "-l", &self.at("server.log")]);
    }

    fn sql(&self, sql: &str) -> String {
        let place = self.folder.display().to_string();
        self.program("psql", &["-h", &place, "-p", &self.port, "-d", "postgres", "-v", "ON_ERROR_STOP=1", "-tAc", sql])
    }

    fn backrest(&self, arguments: &[&str]) {
        let config = format!("--config={}", self.at("pgbackrest.conf"));
        self.program_at("pgbackrest", &[&[&*config, "--stanza=main"], arguments].concat());
    }
}

fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// The same times for PostgreSQL: until the restored server answers a read, and of pgBackRest alone.
fn restore_postgres(folder: &Path, mebibytes: usize) -> (Duration, Duration) {
    let (first, second) = (documents(folder, 1, mebibytes, &SIZES), documents(folder, 2, mebibytes, &SIZES));
    let server = Postgres::start(folder);
    server.sql("CREATE TABLE items (key text PRIMARY KEY, value jsonb)");
    server.sql(&format!("COPY items FROM '{}'", first.table.display()));
    server.backrest(&["stanza-create"]);
    server.backrest(&["backup", "--type=full"]);
    server.sql("CREATE UNLOGGED TABLE new (key text, value jsonb)");
    server.sql(&format!("COPY new FROM '{}'", second.table.display()));
    server.sql("UPDATE items SET value = new.value FROM new WHERE items.key = new.key");
    server.sql("SELECT pg_create_restore_point('point')");
    server.backrest(&["check"]);
    server.control("data", "stop");
    let began = Instant::now();
    let to = format!("--pg1-path={}", server.at("restored"));
    server.backrest(&["restore", &to, "--type=name", "--target=point", "--target-action=promote"]);
    let restored = began.elapsed();
    server.control("restored", "start");
    until("the restored server to reach the point", || {
        (server.sql("SELECT pg_is_in_recovery()") == "f\n").then_some(())
    });
    assert_eq!(server.sql(&format!("SELECT count(*) FROM items WHERE key = 'key-{}'", second.count - 1)), "1\n");
    let took = began.elapsed();
    server.control("restored", "stop");
    (took, restored)
}

#[test]
#[ignore = "needs postgresql-15, pgbackrest, a release build and an idle machine: cargo xtask load time"]
fn measure_time_of_a_restore() {
    let mebibytes = std::env::var("SKERRY_RESTORE_MIB").map_or(1_024, |text| text.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    // The server runs as another user.
    std::fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let seconds = |time: Duration| time.as_secs_f64();
    let (skerry, skerry_copied) = restore_skerry(folder.path(), mebibytes);
    let (postgres, postgres_copied) = restore_postgres(folder.path(), mebibytes);
    println!(
        "restore of {mebibytes} MiB of documents, each overwritten once since the first backup, until a read is answered: \
         Skerry {:.1} s ({:.1} s before the start), PostgreSQL with pgBackRest {:.1} s ({:.1} s), ratio {:.2}",
        seconds(skerry),
        seconds(skerry_copied),
        seconds(postgres),
        seconds(postgres_copied),
        seconds(skerry) / seconds(postgres)
    );
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load time"]
fn measure_time_bytes_written_for_a_document() {
    const MEBIBYTES: usize = 64;
    for bytes in SIZES {
        let folder = tempfile::tempdir().unwrap();
        let documents = documents(folder.path(), 1, MEBIBYTES, &[bytes]);
        let mut written = [false, true].map(|is_archived| {
            let cluster = Cluster::start(Binaries::release(), 1, 1);
            cluster.cli(&["collection", "create", "items", "--policy", "strict"]).unwrap();
            let archive = cluster.folder().join("archive");
            if is_archived {
                cluster.cli(&["backup", "archive", &format!("file://{}", archive.display())]).unwrap();
            }
            import(&cluster, &documents);
            if is_archived {
                cluster.cli(&["restore-point", "create", "all"]).unwrap();
            }
            let process = std::fs::read_to_string(format!("/proc/{}/io", cluster.process_id(0))).unwrap();
            let line = process.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
            [line.parse::<u64>().unwrap(), size(&archive)]
        });
        written.iter_mut().flatten().for_each(|count| *count = *count * 100 / (documents.count * bytes) as u64);
        let [[alone, _], [all, archived]] = written;
        println!(
            "documents of {bytes} bytes: for each 100 bytes, a node writes {alone} without an archive and {all} with one, \
             of which {archived} are in the archive"
        );
    }
}
