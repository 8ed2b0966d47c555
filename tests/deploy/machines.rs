//! The documented path on several machines: three core nodes and two shops, each in a network namespace of its own, with
//! host names. A switch connects them, and records what they send.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use memchr::memmem;
use skerry_tests::processes::{Process, until};

use super::guarded::BINARIES;

const HOSTS: [&str; 5] = ["core-1.example", "core-2.example", "core-3.example", "shop-1.example", "shop-2.example"];
const CORES: &str = "https://core-1.example:7400,https://core-2.example:7400,https://core-3.example:7400";
/// The beginning of a TLS record with data of the application.
const TLS_RECORD: &[u8] = &[0x17, 3, 3];

/// Runs a command to its end. Returns what it prints.
fn run(command: &mut Command) -> Result<String, String> {
    let ran = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
}

fn ip(words: &str) {
    run(Command::new("ip").args(words.split(' '))).unwrap_or_else(|error| panic!("ip {words}: {error}"));
}

/// A machine. `ip netns exec` gives its programs the file `hosts` in `/etc/netns`.
struct Machine {
    name: String,
}

impl Machine {
    fn new(name: &str) -> Self {
        let machine = Self { name: format!("skerry-{}-{name}", std::process::id()) };
        ip(&format!("netns add {}", machine.name));
        ip(&format!("-n {} link set lo up", machine.name));
        let known = (1..).zip(HOSTS).map(|(number, host)| format!("10.97.0.{number} {host}\n"));
        fs::create_dir_all(machine.files()).unwrap();
        fs::write(machine.files().join("hosts"), "127.0.0.1 localhost\n".to_owned() + &known.collect::<String>())
            .unwrap();
        machine
    }

    fn files(&self) -> PathBuf {
        Path::new("/etc/netns").join(&self.name)
    }

    /// Connects the machine with a switch.
    fn connect(&self, switch: &Self, number: usize) {
        let (own, switch) = (&self.name, &switch.name);
        ip(&format!("-n {own} link add wire type veth peer name port-{number} netns {switch}"));
        ip(&format!("-n {own} addr add 10.97.0.{number}/24 dev wire"));
        ip(&format!("-n {own} link set wire up"));
        ip(&format!("-n {switch} link set port-{number} master lan up"));
    }

    /// Starts a program, and does not wait for it.
    fn start(&self, program: &str, arguments: &[&str]) -> Process {
        let within = ["netns", "exec", &self.name, program];
        let arguments: Vec<_> = within.iter().chain(arguments).map(|&word| word.to_owned()).collect();
        Process::start("ip", &arguments)
    }

    /// Runs a command with these variables.
    fn run(&self, variables: &[(&str, &str)], program: &str, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name, program]).args(arguments).env_remove("SKERRY_DATA");
        run(command.envs(variables.iter().copied()))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // What is left over disturbs no other test.
        let _ = run(Command::new("ip").args(["netns", "del", &self.name]));
        let _ = fs::remove_dir_all(self.files());
    }
}

#[test]
#[ignore = "needs root and tcpdump"]
fn three_machines_and_two_shops_follow_the_documentation_in_namespaces() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).display().to_string();
    let switch = Machine::new("switch");
    ip(&format!("-n {} link add name lan type bridge", switch.name));
    ip(&format!("-n {} link set lan up", switch.name));
    let machines = HOSTS.map(|host| Machine::new(host.trim_end_matches(".example")));
    (1..).zip(&machines).for_each(|(number, machine)| machine.connect(&switch, number));
    let mut recorder = switch.start("tcpdump", &["-i", "any", "-Z", "root", "--immediate-mode", "-w", &at("wires")]);
    until("the recorder", || recorder.said().contains("listening").then_some(()));

    // docs/operate/deploy.md, "Several machines".
    let certificates = at("certs");
    let names = ["1=core-1.example", "2=core-2.example", "3=core-3.example"];
    run(Command::new(BINARIES.skerry).args(["cluster", "cert"]).args(names).args(["--out", &certificates])).unwrap();
    let _nodes: Vec<_> = (1..=3)
        .zip(&machines)
        .map(|(id, machine)| {
            let (id, data) = (id.to_string(), at(&format!("core-{id}")));
            let file = |name: &str| format!("{certificates}/{name}");
            let (authority, certificate) = (file("ca.pem"), file(&format!("node-{id}.pem")));
            let key = file(&format!("node-{id}-key.pem"));
            let mut arguments = vec!["serve", "--node-id", &id, "--data", &data, "--http", "0.0.0.0:7400"];
            arguments.extend(["--node-ca", &authority, "--node-cert", &certificate, "--node-key", &key]);
            let members = names.map(|name| format!("{name}:7400"));
            members.iter().for_each(|member| arguments.extend(["--member", member]));
            arguments.extend((id == "1").then_some("--bootstrap"));
            machine.start(BINARIES.skerry, &arguments)
        })
        .collect();
    let socket = format!("unix:{}/admin.sock", at("core-1"));
    let create = ["token", "create", "me", "--may", "admin", "--url", &socket];
    let token = until("the first token", || machines[0].run(&[], BINARIES.skerry, &create).ok());
    let (token, authority) = (token.trim_end(), format!("{certificates}/ca.pem"));
    let access = [("SKERRY_URL", CORES), ("SKERRY_CA", &*authority), ("SKERRY_TOKEN", token)];
    let skerry = |arguments: &[&str]| machines[2].run(&access, BINARIES.skerry, arguments);
    until("the collection", || skerry(&["collection", "create", "items", "--policy", "lww"]).ok());

    // docs/operate/security.md, "Enrol an edge".
    let shops = [("shop-1", &machines[3]), ("shop-2", &machines[4])];
    let _edges = shops.map(|(name, machine)| {
        let word = skerry(&["token", "create", "--enrol", name, "--may", "write:items"]).unwrap();
        machine.run(&[], BINARIES.edge, &["enrol", "--data", &at(name), word.trim_end()]).unwrap();
        machine.start(BINARIES.edge, &["serve", "--data", &at(name)])
    });
    let [first, second] = shops.map(|(_, machine)| machine);
    let put = ["put", "items", "lantern", "{\"note\": \"nobody-else-reads-this\"}"];
    until("a write in a shop", || first.run(&[], BINARIES.edge, &put).ok());
    let get = ["get", "items", "lantern"];
    let shown = until("it in the other shop", || second.run(&[], BINARIES.edge, &get).ok());
    assert!(shown.contains("nobody-else-reads-this"), "{shown}");
    assert!(skerry(&get).unwrap().contains("nobody-else-reads-this"));

    assert!(recorder.stop(), "{}", recorder.said());
    let wires = fs::read(at("wires")).unwrap();
    assert!(memmem::find(&wires, TLS_RECORD).is_some() && memmem::find(&wires, b"core-1.example").is_some());
    for secret in ["nobody-else-reads-this", token, "lantern", "HTTP/1.1"] {
        assert!(memmem::find(&wires, secret.as_bytes()).is_none(), "{secret}");
    }
}
