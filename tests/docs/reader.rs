//! A reader with a terminal: a shell in an empty folder, with process ids of its own and, if a page downloads nothing, a
//! loopback network of its own. The default ports are therefore free.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use regex::Regex;
use tempfile::TempDir;

use super::block::{Block, Task};

/// How long a block may run, or its output may take to appear. Some blocks compile a plugin.
const PATIENCE: Duration = Duration::from_secs(900);
const POLL: Duration = Duration::from_millis(20);

/// Stands for Cargo where a page installs, runs or tests the programs of this repository, which are built already.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
    "run -- "*) shift 2; exec skerry "$@" ;;
    "install --locked --path host" | "install --locked --path replicas/edge" | test) ;;
    *) exec "$REAL_CARGO" "$@" ;;
esac
"#;

pub(crate) struct Reader {
    shell: Child,
    terminal: ChildStdin,
    /// The output of the last block.
    output: PathBuf,
    /// Holds the folder `home`, in which a page begins, and the scripts and output of the blocks.
    folder: TempDir,
}

impl Reader {
    pub(crate) fn new(downloads: bool) -> Self {
        let folder = tempfile::tempdir().expect("temporary folders can be made");
        let programs = folder.path().join("bin");
        fs::create_dir_all(folder.path().join("home")).expect("the folder is writable");
        fs::create_dir_all(&programs).expect("the folder is writable");
        symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), folder.path().join("home/skerry"))
            .expect("it is new");
        symlink(env!("CARGO_BIN_EXE_skerry-under-test"), programs.join("skerry")).expect("the folder is writable");
        symlink(env!("CARGO_BIN_EXE_skerry-edge-under-test"), programs.join("skerry-edge"))
            .expect("the folder is writable");
        executable(&programs.join("cargo"), CARGO);

        let mut shell = Command::new("unshare");
        shell.args(["--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"]);
        if !downloads {
            shell.arg("--net");
        }
        shell.args(["bash", "-eu"]).current_dir(folder.path().join("home"));
        let path = std::env::var("PATH").expect("the tests have a PATH");
        shell.env("PATH", format!("{}:{path}", programs.display())).env("REAL_CARGO", env!("CARGO"));
        // For the tests this names a folder with test data, for `skerry serve` its data folder.
        shell.env_remove("SKERRY_DATA").env("XDG_STATE_HOME", folder.path().join("state"));
        // What a page compiles stays for the next run. Its packages are there, because Skerry needs them too.
        shell.env("CARGO_TARGET_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/docs"));
        // These builds are as large as those of the tests, and nobody debugs them.
        shell.env("CARGO_PROFILE_DEV_DEBUG", "none").env("CARGO_INCREMENTAL", "0");
        shell.env("CARGO_NET_OFFLINE", (!downloads).to_string());
        let mut shell = shell.stdin(Stdio::piped()).spawn().expect("unshare is installed");
        let terminal = shell.stdin.take().expect("it is piped");
        let mut reader = Self { shell, terminal, output: PathBuf::new(), folder };
        if !downloads {
            reader.type_in("ip link set lo up");
        }
        reader
    }

    /// Does what a reader does with a block. An error says what went wrong, with the output.
    pub(crate) fn follow(&mut self, block: &Block) -> Result<(), String> {
        match &block.task {
            Task::Paste => {
                let (script, ended) = (self.script(block), self.folder.path().join(format!("{}.ended", block.line)));
                let output = self.output.display().to_string();
                self.type_in(&format!(". {} > {output} 2>&1 < /dev/null; touch {}", script.display(), ended.display()));
                self.wait("it does not end", || ended.exists())
            }
            Task::PasteInNewTerminal => {
                let (script, output) = (self.script(block), self.output.display().to_string());
                let home = self.folder.path().join("home");
                self.type_in(&format!(
                    "(cd {}; exec env -i PATH=\"$PATH\" HOME=\"$HOME\" bash {}) > {output} 2>&1 < /dev/null &",
                    home.display(),
                    script.display(),
                ));
                Ok(())
            }
            Task::Compare => {
                let lines = block.text.lines().map(|line| regex::escape(line.trim()).replace('…', r"[^\n]*"));
                let pattern = format!("(?s){}", lines.collect::<Vec<_>>().join(".*"));
                let expected = Regex::new(&pattern).expect("the text is escaped");
                let output = self.output.clone();
                self.wait("the output is another", || expected.is_match(&read(&output)))
            }
            Task::Save(file) => {
                let script = self.script(block);
                self.type_in(&format!("mkdir -p \"$(dirname {file})\"; cp {} {file}", script.display()));
                Ok(())
            }
        }
    }

    /// Writes a block to a file, and begins a new output.
    fn script(&mut self, block: &Block) -> PathBuf {
        let script = self.folder.path().join(format!("{}.sh", block.line));
        fs::write(&script, &block.text).expect("the folder is writable");
        self.output = script.with_extension("out");
        script
    }

    fn type_in(&mut self, line: &str) {
        // A shell that has ended is noticed by `wait`, which also has its output.
        let _ended = writeln!(self.terminal, "{line}");
    }

    #[expect(clippy::disallowed_methods, reason = "a terminal can only be polled")]
    fn wait(&mut self, problem: &str, mut done: impl FnMut() -> bool) -> Result<(), String> {
        let deadline = Instant::now() + PATIENCE;
        while !done() {
            let failed = self.shell.try_wait().expect("it is a child").is_some();
            if failed || Instant::now() > deadline {
                let problem = if failed { "a command failed" } else { problem };
                return Err(format!("{problem}:\n{}", read(&self.output)));
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // The kernel kills every process of the shell's namespace together with the shell.
        let _ended = self.shell.kill();
        let _ended = self.shell.wait();
    }
}

fn read(output: &Path) -> String {
    fs::read(output).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

fn executable(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt;
    fs::write(path, text).expect("the folder is writable");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is our file");
}
