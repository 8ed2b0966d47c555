//! The calls from the edge module to the plugin module. The two share no memory, so JavaScript carries JSON between them.
//! Both come from one build, and nothing here is stored.

#![allow(missing_docs, reason = "the names are those of the plugin traits")]

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skerry_model::policy::{ConflictSet, DocumentConflict, PluginError, Wants};
use skerry_model::rule::JudgedWrite;
use skerry_model::{PluginDigest, Writer};

/// The response to loading a plugin. The error is worded to follow the plugin's name.
pub type Loaded = Result<Description, String>;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "world", rename_all = "kebab-case")]
pub enum Description {
    Resolver { wants: Wants, has_documents: bool, asks: bool, has_rule: bool },
    MergePolicy { state_version: u32 },
}

/// A call to a plugin that is loaded.
#[derive(Serialize, Deserialize)]
pub struct Request<'a> {
    pub profile: Cow<'a, str>,
    pub digest: PluginDigest,
    pub call: Call<'a>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call<'a> {
    Resolve(Cow<'a, ConflictSet>),
    ResolveDocument(Box<DocumentConflict>),
    /// JSON has no bytes, so the documents travel as text, beside a write without them.
    CheckWrite(Box<JudgedWrite>, [Option<String>; 2]),
    Empty,
    Apply {
        state: Bytes,
        operation: Cow<'a, Value>,
        origin: Writer,
        incarnation: u32,
        sequence: u64,
        time_ms: i64,
    },
    Merge(Bytes, Bytes),
    View(Bytes),
    Migrate(u32, Bytes),
    Delta(Bytes, Bytes),
    Shares(Bytes),
}

#[derive(Serialize, Deserialize)]
pub struct Response<T> {
    pub result: Result<T, PluginError>,
    /// The fuel of the call, if it has returned a result.
    pub fuel: u64,
}
