//! The requests of the packages for JavaScript, Python and Kotlin. A request names an operation, and its body is that of the same
//! route in HTTP. Requests, bodies and responses are JSON text.

use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_api::bodies::{Settle, StrandedAction, SubscriptionBody, SyncStatus};
use skerry_api::queries::Queries as _;
use skerry_api::tasks::sleep;
use skerry_api::transactions::{CommittedBody, TransactionBody};
use skerry_model::transaction::Committed;

use crate::limits::{STRANDED_PAGE_DEFAULT, STRANDED_WATCH_PAUSE};
use crate::replica::Answer;
use crate::{
    Action, Address, CollectionName, Conditions, Consistency, CoreError, ETag, Edge, Found, GroupedFind, Groups, Match,
    Problem, ProblemKind, Query, Read, Transaction, WriteRequest,
};

/// The values of a watch. They end when the edge stops.
pub type Values = BoxStream<'static, Answer<String>>;

/// One flat struct makes a much smaller WebAssembly module than an enum with a tag.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    pub op: RequestKind,
    #[serde(default)]
    collection: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    prefix: String,
    /// The idempotency key of a write, or the id of a stranded change.
    id: Option<String>,
    etag: Option<ETag>,
    #[serde(default)]
    pub online: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RequestKind {
    Get,
    Transact,
    Query,
    Indexes,
    Collections,
    Conflicts,
    /// Makes the write for `Settle`. Two steps, so that a repeated request has the same body.
    Settlement,
    Settle,
    Stranded,
    Retry,
    Discard,
    Subscribe,
    Subscription,
    Status,
    Sync,
    Online,
    Token,
    Attachments,
}

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    sync: SyncStatus,
    needs_token: bool,
    /// Whether the subscription is copied, or an earlier copy has to do because the core is out of reach.
    ready: bool,
}

impl Request {
    /// # Errors
    /// `malformed`.
    pub fn parse(text: &str) -> Answer<Self> {
        parse("the request", text)
    }

    /// # Errors
    /// The problem that the HTTP API would send.
    pub async fn call(&self, edge: &Edge, body: &str) -> Answer<String> {
        let id = || self.id.clone().unwrap_or_default();
        Ok(match self.op {
            RequestKind::Get => get(edge, self.address()?).await?,
            RequestKind::Transact => {
                self.transact(edge, TransactionBody::from_json(body.as_bytes())?.try_into()?).await?
            }
            RequestKind::Query => {
                let query = self.query(body)?;
                answer_text(&query, &edge.query(query.clone(), Consistency::Local).await?)
            }
            RequestKind::Indexes => json(&edge.indexes(self.collection()?).await?),
            RequestKind::Collections => json(&edge.collections()?),
            RequestKind::Conflicts => json(&edge.conflict_report(self.address()?).await?),
            RequestKind::Settlement => {
                let open = edge.conflicts(self.address()?).await?;
                let seen =
                    Conditions { if_match: self.etag.clone().map(|etag| Match::Tags(vec![etag])), if_none_match: None };
                json(&parse::<Settle>("the choices", body)?.into_write(open, &seen)?)
            }
            RequestKind::Settle => {
                let write = Action::Write(parse::<WriteRequest>("the settlement", body)?);
                self.transact(edge, Transaction::new(vec![(self.address()?, write)])?).await?
            }
            RequestKind::Stranded => stranded(edge).await?,
            RequestKind::Retry => json(&edge.decide_stranded(StrandedAction::Retry(id())).await?),
            RequestKind::Discard => json(&edge.decide_stranded(StrandedAction::Discard(id())).await?),
            RequestKind::Subscribe => {
                edge.try_select(parse::<SubscriptionBody>("the subscription", body)?.subscription.selection()?).await?;
                json(&SubscriptionBody::of(&edge.selection()))
            }
            RequestKind::Subscription => json(&SubscriptionBody::of(&edge.selection())),
            RequestKind::Status => status(edge, edge.status()),
            RequestKind::Sync => status(edge, edge.sync_now().await?),
            RequestKind::Online => {
                edge.set_online(self.online);
                status(edge, edge.status())
            }
            RequestKind::Attachments => json(&edge.attachment_status()),
            RequestKind::Token => json(&edge.set_token(body).map_err(refused_setting)?),
        })
    }

    /// The response to this request, at once and whenever it has changed.
    ///
    /// # Errors
    /// `malformed`.
    pub fn watch(&self, edge: Edge, body: &str) -> Answer<Values> {
        Ok(match self.op {
            RequestKind::Status => edge.watch_status().map(move |sync| Ok(status(&edge, sync))).boxed(),
            RequestKind::Attachments => edge.watch_attachments().map(|status| Ok(json(&status))).boxed(),
            RequestKind::Stranded => stranded_lists(edge),
            RequestKind::Query => stream::once(pages(edge, self.query(body)?)).try_flatten().boxed(),
            _ => return Err(Problem::new(ProblemKind::Malformed, "this request cannot be watched")),
        })
    }

    fn collection(&self) -> Answer<CollectionName> {
        Ok(self.collection.parse()?)
    }

    fn address(&self) -> Answer<Address> {
        Ok(Address::new(&self.collection, &self.key)?)
    }

    fn query(&self, body: &str) -> Answer<Query> {
        let mut request = GroupedFind::parse(body.as_bytes())?;
        request.find.prefix.clone_from(&self.prefix);
        Query::grouped(&self.collection()?, &request)
    }

    async fn transact(&self, edge: &Edge, transaction: Transaction) -> Answer<String> {
        let done = edge.transact(transaction, self.id.as_deref().map(str::parse).transpose()?).await?;
        let committed = Committed { scn: String::new(), documents: done.documents };
        Ok(text(CommittedBody::json_with(&committed, done.complete)))
    }
}

async fn get(edge: &Edge, at: Address) -> Answer<String> {
    let key = at.key.clone();
    match edge.get(at).await {
        Ok(Read { view, stamp, conflicts, .. }) => {
            Ok(text(Found { key, etag: stamp.etag, conflicts, state: stamp.state, view }.to_json()))
        }
        Err(problem) if problem.kind == ProblemKind::DocumentNotFound => Ok("null".to_owned()),
        Err(problem) => Err(problem),
    }
}

fn status(edge: &Edge, sync: SyncStatus) -> String {
    // Until the first attempt has ended, there is neither a connection nor an error.
    let is_out_of_reach = !sync.connected && sync.error.is_some();
    let ready = sync.copied || (is_out_of_reach && edge.reader().known().has_first_copy);
    json(&Status { needs_token: edge.needs_token() && !sync.connected, ready, sync })
}

/// A new edge knows no collections. Until it has its first copy, the query starts again with each new status.
async fn pages(edge: Edge, query: Query) -> Answer<Values> {
    let mut statuses = edge.watch_status();
    loop {
        let is_new = statuses.next().await.is_some_and(|status| !status.copied);
        match edge.watch_query(query.clone()).await {
            Err(Problem { kind: ProblemKind::Unavailable | ProblemKind::CollectionNotFound, .. }) if is_new => {}
            pages => {
                return Ok(pages?.map_ok(move |page| answer_text(&query, &skerry_query::Answer::Page(page))).boxed());
            }
        }
    }
}

async fn stranded(edge: &Edge) -> Answer<String> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let mut page = edge.stranded_entries(after.as_deref(), STRANDED_PAGE_DEFAULT).await?;
        all.append(&mut page.stranded);
        after = page.after;
        if after.is_none() {
            return Ok(json(&all));
        }
    }
}

/// Reads the list at each new status, because it can change while its length stays the same.
fn stranded_lists(edge: Edge) -> Values {
    const EMPTY: &str = "[]";
    let lists = stream::unfold(Box::new((edge.watch_status(), edge, String::new())), |mut state| async move {
        let (statuses, edge, last) = &mut *state;
        loop {
            if last.len() > EMPTY.len() {
                sleep(STRANDED_WATCH_PAUSE).await;
            }
            let list = if statuses.next().await?.stranded == 0 { Ok(EMPTY.to_owned()) } else { stranded(edge).await };
            if list.as_ref().ok() != Some(last) {
                *last = list.as_deref().unwrap_or_default().to_owned();
                return Some((list, state));
            }
        }
    });
    lists.boxed()
}

fn answer_text(query: &Query, answer: &skerry_query::Answer) -> String {
    text(match answer {
        skerry_query::Answer::Page(page) if query.has_groups() => Groups::json_of(page).to_vec(),
        answer => answer.to_json(),
    })
}

/// The problem for a token or a URL that the edge cannot use.
#[must_use]
pub fn refused_setting(error: CoreError) -> Problem {
    match error {
        CoreError::OtherUser { own, other } => {
            let detail =
                format!("this database belongs to the user {own}, but the token to {other}: open one for each user");
            Problem::new(ProblemKind::NotAllowed, detail)
        }
        error => Problem::new(ProblemKind::Malformed, error.to_string()),
    }
}

/// # Errors
/// `malformed`, with a detail that begins with `subject`.
pub fn parse<T: DeserializeOwned>(subject: &str, text: &str) -> Answer<T> {
    serde_json::from_str(text).map_err(|error| Problem::new(ProblemKind::Malformed, format!("{subject}: {error}")))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data serializes")
}

fn text(json: Vec<u8>) -> String {
    String::from_utf8(json).expect("JSON is UTF-8")
}
