//! A single MongoDB server with its default settings, and commands for its collection `load.load`.

mod bson;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::{Value, json};

use crate::processes::{Process, free_port, until};

const OP_MSG: u32 = 2013;
/// Length, request id, id of the answered request, operation, flags, and the kind of the only section.
const HEADER_BYTES: usize = 21;

pub struct MongoDb {
    pub address: SocketAddr,
    connection: TcpStream,
    _process: Process,
    _folder: tempfile::TempDir,
}

impl MongoDb {
    /// Starts the program that SKERRY_MONGOD names, or `mongod` on the PATH. conda-forge has the package `mongodb`.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    #[must_use]
    pub fn start_with(further: &[&str]) -> Self {
        let program = std::env::var("SKERRY_MONGOD").unwrap_or_else(|_| "mongod".to_owned());
        Command::new(&program).arg("--version").output().expect("mongod is on the PATH, or SKERRY_MONGOD names it");
        let (folder, port) = (tempfile::tempdir().expect("there is a temporary folder"), free_port());
        let mut options = vec![format!("--dbpath={}", folder.path().display()), format!("--port={port}")];
        options.extend(
            ["--bind_ip=127.0.0.1", "--nounixsocket", "--quiet"].iter().chain(further).map(ToString::to_string),
        );
        let (process, address) = (Process::start(&program, &options), SocketAddr::from(([127, 0, 0, 1], port)));
        let connection = until("MongoDB", || TcpStream::connect(address).ok());
        Self { address, connection, _process: process, _folder: folder }
    }

    /// Runs a command that must succeed.
    pub fn run(&self, command: &str, options: &Value) -> Value {
        let (mut connection, mut length) = (&self.connection, [0; 4]);
        connection.write_all(&message(command, options)).expect("MongoDB listens");
        connection.read_exact(&mut length).expect("MongoDB answers");
        let mut reply = vec![0; u32::from_le_bytes(length) as usize];
        connection.read_exact(&mut reply[length.len()..]).expect("MongoDB answers");
        let reply = bson::decode(&mut &reply[HEADER_BYTES..]);
        assert!(reply["ok"] == 1.0 && reply["writeErrors"].is_null(), "{command} {options}: {reply}");
        reply
    }

    /// The first batch of a `find`, as keys and documents without `_id`.
    #[must_use]
    pub fn find(&self, options: &Value) -> Vec<(String, Value)> {
        let mut reply = self.run("find", options);
        let documents = reply["cursor"]["firstBatch"].as_array_mut().expect("a find has a batch");
        let split = |document: &mut Value| {
            Some((document.as_object_mut()?.remove("_id")?.as_str()?.to_owned(), document.take()))
        };
        documents.iter_mut().map(split).collect::<Option<_>>().expect("each document has a key")
    }
}

/// A command as it is sent.
#[must_use]
pub fn message(command: &str, options: &Value) -> Vec<u8> {
    let options = options.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value.clone()));
    let mut out = vec![0; HEADER_BYTES];
    bson::encode(
        &bson::ordered([(command, json!("load")), ("$db", json!("load"))].into_iter().chain(options)),
        &mut out,
    );
    let length = bson::length(out.len());
    out[..4].copy_from_slice(&length);
    out[12..16].copy_from_slice(&OP_MSG.to_le_bytes());
    out
}

/// A sort order or the key of an index, from fields such as `-total`.
pub fn order<'f>(fields: impl IntoIterator<Item = &'f str>) -> Value {
    bson::ordered(
        fields.into_iter().map(|field| field.strip_prefix('-').map_or((field, json!(1)), |name| (name, json!(-1)))),
    )
}
