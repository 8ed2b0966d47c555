//! The messages of automerge-repo's WebSocket protocol, version 1, in CBOR. The README of
//! `@automerge/automerge-repo-network-websocket` describes them. The sync messages inside them are those of Automerge's
//! own sync protocol.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use skerry_model::cbor;

use crate::bounded;
use crate::limits::{CLIENT_NAME_CHARS_MAX, CLIENT_VERSIONS_MAX};

/// The protocol version. Both sides must name it.
pub const PROTOCOL: &str = "1";

/// A message from a client. Types that a core node does not need are [`FromClient::Other`], and so are types of later
/// versions.
#[derive(Debug, Clone, PartialEq)]
pub enum FromClient {
    /// The client's first message.
    Join {
        /// The client's id. It lasts as long as the client's process.
        sender: String,
        /// The protocol versions that the client supports.
        versions: Vec<String>,
    },
    /// The first sync message about a document that the client does not have.
    Request(DocumentMessage),
    /// A sync message about a document that the client has.
    Sync(DocumentMessage),
    /// A message for the clients that have a document open now. It is not stored.
    Ephemeral(Ephemeral),
    /// The client is about to disconnect.
    Leave,
    Other,
}

/// A message of Automerge's sync protocol about one document.
#[derive(Debug, Clone, PartialEq)]
pub struct DocumentMessage {
    /// The document's id, in base58check.
    pub document: String,
    pub data: Vec<u8>,
}

/// A message for the clients that have a document open now.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Ephemeral {
    /// The client that sent the message.
    pub sender_id: String,
    /// The client that receives the message.
    pub target_id: String,
    /// The number of the message in its session.
    pub count: u64,
    pub session_id: String,
    /// In base58check.
    pub document_id: String,
    /// Only the clients read it.
    pub data: ByteBuf,
}

/// A message from a core node.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum FromCore<'a> {
    /// The answer to `join`.
    Peer {
        /// The node's id. It lasts as long as the connection.
        sender_id: &'a str,
        /// The client's id.
        target_id: &'a str,
        selected_protocol_version: &'a str,
        peer_metadata: Metadata<'a>,
    },
    /// A message of Automerge's sync protocol about one document.
    Sync {
        sender_id: &'a str,
        target_id: &'a str,
        /// In base58check.
        document_id: &'a str,
        #[serde(with = "serde_bytes")]
        data: &'a [u8],
    },
    /// The document does not exist.
    DocUnavailable {
        sender_id: &'a str,
        target_id: &'a str,
        /// In base58check.
        document_id: &'a str,
    },
    /// A message that another client sent to the clients that have a document open.
    Ephemeral(Ephemeral),
    /// The node refused a message, or ends the connection.
    Error {
        sender_id: &'a str,
        target_id: &'a str,
        /// The reason, in one sentence.
        message: &'a str,
    },
}

/// What a client may remember about a node.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata<'a> {
    /// The cluster's timeline. All nodes have the same, so a client can continue with any of them where it stopped with
    /// another.
    pub storage_id: &'a str,
    /// Whether the storage is lost when the process ends.
    pub is_ephemeral: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("not a message of automerge-repo's protocol: {reason}")]
    Malformed { reason: String },
    #[error("the message has no field {field}")]
    Missing { field: &'static str },
    #[error("{field} is longer than {CLIENT_NAME_CHARS_MAX} characters")]
    TooLong { field: &'static str },
}

/// The fields of all message types together. Unknown fields are skipped.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    #[serde(rename = "type")]
    kind: String,
    sender_id: Option<String>,
    target_id: Option<String>,
    #[serde(default, deserialize_with = "bounded::optional::<CLIENT_VERSIONS_MAX, _, _>")]
    supported_protocol_versions: Option<Vec<String>>,
    document_id: Option<String>,
    session_id: Option<String>,
    count: Option<u64>,
    data: Option<ByteBuf>,
}

impl FromClient {
    /// Decodes a message from a client.
    ///
    /// # Errors
    /// [`Error`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let fields: Fields = cbor::decode(bytes).map_err(|error| Error::Malformed { reason: error.to_string() })?;
        let sender = named("senderId", fields.sender_id);
        let document = named("documentId", fields.document_id);
        let data = fields.data.map(ByteBuf::into_vec).ok_or(Error::Missing { field: "data" });
        Ok(match &*fields.kind {
            "join" => Self::Join { sender: sender?, versions: fields.supported_protocol_versions.unwrap_or_default() },
            "request" => Self::Request(DocumentMessage { document: document?, data: data? }),
            "sync" => Self::Sync(DocumentMessage { document: document?, data: data? }),
            "ephemeral" => Self::Ephemeral(Ephemeral {
                sender_id: sender?,
                target_id: named("targetId", fields.target_id)?,
                count: fields.count.ok_or(Error::Missing { field: "count" })?,
                session_id: named("sessionId", fields.session_id)?,
                document_id: document?,
                data: ByteBuf::from(data?),
            }),
            "leave" => Self::Leave,
            _ => Self::Other,
        })
    }
}

/// Checks that a field exists and is not too long.
fn named(field: &'static str, name: Option<String>) -> Result<String, Error> {
    let name = name.ok_or(Error::Missing { field })?;
    if name.chars().count() > CLIENT_NAME_CHARS_MAX { Err(Error::TooLong { field }) } else { Ok(name) }
}

impl FromCore<'_> {
    /// Encodes the message for the WebSocket.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }
}

#[cfg(test)]
mod tests {
    use ciborium::Value;

    use super::*;

    /// Messages as automerge-repo 2.5.6 encodes them, with `cbor-x`.
    const JOIN: &str = "b900046474797065646a6f696e6873656e646572496466706565722d316c706565724d65746164617461b900026973746f72616765496461736b6973457068656d6572616cf47819737570706f7274656450726f746f636f6c56657273696f6e73816131";
    const SYNC: &str = "b9000564747970656473796e6368746172676574496464636f72656a646f63756d656e744964781c32634676484567666252534568426775526e5676547a7a39487365366873656e646572496466706565722d31646461746143010203";

    #[test]
    fn messages_from_javascript_are_read() {
        let documented =
            include_str!("../../../docs/reference/sync-protocol.md").lines().map(str::trim).collect::<String>();
        assert!(
            [JOIN, SYNC].iter().all(|message| documented.contains(message)),
            "docs/reference/sync-protocol.md lacks {JOIN} or {SYNC}"
        );
        let join = FromClient::decode(&hex::decode(JOIN).unwrap()).unwrap();
        assert_eq!(join, FromClient::Join { sender: "peer-1".to_owned(), versions: vec!["1".to_owned()] });
        let sync = FromClient::decode(&hex::decode(SYNC).unwrap()).unwrap();
        let said = DocumentMessage { document: "2cFvHEgfbRSEhBguRnVvTzz9Hse6".to_owned(), data: vec![1, 2, 3] };
        assert_eq!(sync, FromClient::Sync(said));
    }

    #[test]
    fn unknown_types_are_skipped_and_malformed_messages_are_errors() {
        let encode = |value: Value| {
            let mut bytes = Vec::new();
            ciborium::into_writer(&value, &mut bytes).unwrap();
            bytes
        };
        let typed = |kind: &str| encode(Value::Map(vec![("type".into(), kind.into())]));
        assert_eq!(FromClient::decode(&typed("gossip")).unwrap(), FromClient::Other);
        assert_eq!(FromClient::decode(&typed("leave")).unwrap(), FromClient::Leave);
        for bad in [typed("sync"), encode(Value::Null), Vec::new(), vec![0xbf], encode(Value::Map(Vec::new()))] {
            assert!(FromClient::decode(&bad).is_err(), "{bad:?}");
        }
        let join = |sender: String, versions: usize| {
            encode(Value::Map(vec![
                ("type".into(), "join".into()),
                ("senderId".into(), sender.into()),
                ("supportedProtocolVersions".into(), Value::Array(vec!["1".into(); versions])),
            ]))
        };
        let long = FromClient::decode(&join("x".repeat(CLIENT_NAME_CHARS_MAX + 1), 1));
        assert_eq!(long, Err(Error::TooLong { field: "senderId" }));
        assert!(FromClient::decode(&join("x".to_owned(), CLIENT_VERSIONS_MAX + 1)).is_err());
    }
}
