//! The URLs of pages and forms. Everything is in the query, so all pages have the same path and can use
//! relative links.

use maud::Render;
use serde::{Deserialize, Serialize};
use skerry_model::request::{Address, ETag};
use skerry_model::{CollectionName, DocumentKey, IndexName, Origin, PluginName};

/// A view of the console. In a template it stands for its URL.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "page", rename_all = "kebab-case")]
pub(crate) enum Page {
    Overview,
    Waiting {
        cursor: Option<String>,
    },
    Refused {
        cursor: Option<String>,
    },
    Collections,
    Collection(TableLink),
    Indexes {
        collection: CollectionName,
    },
    Schema {
        collection: CollectionName,
    },
    Rule {
        collection: CollectionName,
    },
    Settings {
        collection: CollectionName,
    },
    Editor {
        collection: CollectionName,
        key: Option<DocumentKey>,
    },
    Document(DocumentLink),
    Value(ValueLink),
    Playground {
        plugin: Option<PluginName>,
        /// `None` for the kind of input that the document's resolver gets.
        input: Option<PlaygroundInput>,
        /// The document with whose conflicts the playground begins.
        #[serde(flatten)]
        at: Option<Address>,
    },
    Edges {
        prefix: Option<String>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PlaygroundInput {
    Fields,
    Documents,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DocumentLink {
    #[serde(flatten)]
    pub(crate) at: Address,
    /// The newest version in the list of versions. With it, the list stays as it is while others write.
    pub(crate) until: Option<ETag>,
    /// The selected version. `None` for the first one in the list.
    pub(crate) version: Option<ETag>,
    /// The version with which it is compared. `None` for the version before it.
    pub(crate) against: Option<ETag>,
}

/// The table of a collection. `field`, `operator` and `value` are a condition to add to the filter.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TableLink {
    pub(crate) collection: CollectionName,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) prefix: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) filter: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) sort: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) field: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) operator: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) value: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) search: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) within: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) group: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) sum: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) zone: String,
    pub(crate) cursor: Option<String>,
}

/// A value that is too large for the page of its document.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ValueLink {
    #[serde(flatten)]
    pub(crate) at: Address,
    #[serde(flatten)]
    pub(crate) source: ValueSource,
    /// The JSON Pointer of the value within the source.
    pub(crate) pointer: String,
    /// How many fields, items or characters are left out, as a decimal number.
    pub(crate) skip: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "in", rename_all = "kebab-case")]
pub(crate) enum ValueSource {
    Document,
    /// The answer of `GET …/conflicts`.
    Conflicts,
    Past {
        version: ETag,
    },
}

/// What a form does. In a template it stands for its URL.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub(crate) enum Action {
    Settle(SeenDocument),
    Preview(Address),
    Patch(SeenDocument),
    Restore(SeenDocument),
    Replace(SeenDocument),
    Undo(SeenDocument),
    Create { collection: CollectionName },
    Save(SeenDocument),
    Operate { collection: CollectionName, key: Option<DocumentKey> },
    Delete(SeenDocument),
    CreateCollection,
    DeleteCollection { collection: CollectionName, etag: ETag },
    CreateIndex { collection: CollectionName },
    DropIndex { collection: CollectionName, index: IndexName },
    CountSize { collection: CollectionName },
    SetSchema { collection: CollectionName },
    TrySchema { collection: CollectionName, cursor: Option<String> },
    SetRule { collection: CollectionName, etag: ETag },
    TryRule { collection: CollectionName },
    ApplyWork { id: String },
    ApplyFields { id: String },
    DiscardWork { id: String },
    Drain,
    Transfer,
    Block { edge: Origin },
    Unblock { edge: Origin },
    Enrol,
    Try,
    Deploy,
    Activate { plugin: PluginName },
    Sync,
    Retry { id: String },
    Discard { id: String },
}

/// A document as the visitor saw it. A form writes only if the document is still at this version.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SeenDocument {
    #[serde(flatten)]
    pub(crate) at: Address,
    /// `None` if there was no document.
    pub(crate) etag: Option<ETag>,
}

impl Page {
    pub(crate) fn document(at: &Address) -> Self {
        Self::Document(DocumentLink { at: at.clone(), until: None, version: None, against: None })
    }

    pub(crate) fn collection(name: &CollectionName) -> Self {
        Self::Collection(TableLink::new(name))
    }
}

impl TableLink {
    pub(crate) fn new(name: &CollectionName) -> Self {
        let [prefix, filter, sort, field, operator, value, search, within, group, sum, zone] =
            <[String; 11]>::default();
        Self {
            collection: name.clone(),
            prefix,
            filter,
            sort,
            field,
            operator,
            value,
            search,
            within,
            group,
            sum,
            zone,
            cursor: None,
        }
    }
}

impl ValueLink {
    pub(crate) fn new(at: &Address, source: ValueSource) -> Self {
        Self { at: at.clone(), source, pointer: String::new(), skip: None }
    }
}

impl Render for Page {
    fn render_to(&self, html: &mut String) {
        format!("?{}", query(self)).render_to(html);
    }
}

impl Render for Action {
    fn render_to(&self, html: &mut String) {
        format!("console/action?{}", query(self)).render_to(html);
    }
}

fn query(link: &impl Serialize) -> String {
    serde_urlencoded::to_string(link).expect("all fields of a link are text")
}
