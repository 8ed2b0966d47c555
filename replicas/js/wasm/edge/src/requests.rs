//! The requests of the TypeScript package. A request names an operation, and its body is that of the same route in HTTP.

use std::sync::Arc;

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_api::bodies::{Settle, StrandedAction, SubscriptionBody, SyncStatus};
use skerry_api::queries::Queries as _;
use skerry_api::transactions::{CommittedBody, TransactionBody};
use skerry_edge::limits::STRANDED_PAGE_DEFAULT;
use skerry_edge::replica::Answer;
use skerry_edge::{
    Action, Address, CollectionName, Conditions, Consistency, CoreError, ETag, Edge, Found, GroupedFind, Groups, Match,
    Problem, ProblemKind, Query, Read, Transaction, WriteRequest,
};
use skerry_model::transaction::Committed;

use crate::modules::Modules;
use crate::network::Tokens;
use crate::storage::Storage;
use crate::watch::Values;

/// One flat struct makes a much smaller module than an enum with a tag.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    op: Operation,
    #[serde(default)]
    collection: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    prefix: String,
    /// The idempotency key of a write, or the id of a stranded change.
    #[serde(default)]
    id: String,
    etag: Option<ETag>,
    after: Option<String>,
    #[serde(default)]
    online: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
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

impl Request {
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
}

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    sync: SyncStatus,
    needs_token: bool,
}

#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) edge: Edge,
    pub(crate) storage: Arc<Storage>,
    pub(crate) modules: Modules,
    pub(crate) tokens: Arc<Tokens>,
}

impl Service {
    pub(crate) async fn call(&self, request: &str, body: &str) -> Answer<String> {
        let (edge, request): (_, Request) = (&self.edge, parse("the request", request)?);
        Ok(match request.op {
            Operation::Get => json(&self.get(request.address()?).await?),
            Operation::Transact => {
                self.transact(TransactionBody::from_json(body.as_bytes())?.try_into()?, &request.id).await?
            }
            Operation::Query => {
                let query = request.query(body)?;
                answer_text(&query, &edge.query(query.clone(), Consistency::Local).await?)
            }
            Operation::Indexes => json(&edge.indexes(request.collection()?).await?),
            Operation::Collections => json(&edge.collections()?),
            Operation::Conflicts => json(&edge.conflict_report(request.address()?).await?),
            Operation::Settlement => {
                let open = edge.conflicts(request.address()?).await?;
                let seen =
                    Conditions { if_match: request.etag.map(|etag| Match::Tags(vec![etag])), if_none_match: None };
                json(&parse::<Settle>("the choices", body)?.into_write(open, &seen)?)
            }
            Operation::Settle => {
                let write = Action::Write(parse::<WriteRequest>("the settlement", body)?);
                self.transact(Transaction::new(vec![(request.address()?, write)])?, &request.id).await?
            }
            Operation::Stranded => json(&edge.stranded_entries(request.after.as_deref(), STRANDED_PAGE_DEFAULT).await?),
            Operation::Retry => {
                self.check_space()?;
                self.modules.wait_for_validator(edge).await;
                json(&edge.decide_stranded(StrandedAction::Retry(request.id)).await?)
            }
            Operation::Discard => json(&edge.decide_stranded(StrandedAction::Discard(request.id)).await?),
            Operation::Subscribe => {
                edge.select(parse::<SubscriptionBody>("the subscription", body)?.subscription.selection()?).await?;
                json(&SubscriptionBody::of(&edge.selection()))
            }
            Operation::Subscription => json(&SubscriptionBody::of(&edge.selection())),
            Operation::Status => self.status(edge.status()),
            Operation::Sync => {
                self.check_space()?;
                self.status(edge.sync_now().await?)
            }
            Operation::Online => {
                edge.set_online(request.online);
                if !request.online {
                    self.tokens.forget();
                }
                self.status(edge.status())
            }
            Operation::Attachments => json(&edge.attachment_status()),
            Operation::Token => json(&edge.set_token(body).map_err(refused_token)?),
        })
    }

    pub(crate) fn watch(self, request: String, body: String) -> Values {
        let opening = async move {
            let request: Request = parse("the request", &request)?;
            if matches!(request.op, Operation::Status) {
                return Ok(self.edge.watch_status().map(move |status| Ok(self.status(status))).boxed_local());
            }
            if matches!(request.op, Operation::Attachments) {
                return Ok(self.edge.watch_attachments().map(|status| Ok(json(&status))).boxed_local());
            }
            let query = request.query(&body)?;
            let pages = self.edge.watch_query(query.clone()).await?;
            Ok::<_, Problem>(
                pages.map_ok(move |page| answer_text(&query, &skerry_query::Answer::Page(page))).boxed_local(),
            )
        };
        stream::once(opening).try_flatten().boxed_local()
    }

    async fn get(&self, at: Address) -> Answer<Option<Found>> {
        let key = at.key.clone();
        match self.edge.get(at).await {
            Ok(Read { view, stamp, conflicts, .. }) => {
                Ok(Some(Found { key, etag: stamp.etag, conflicts, state: stamp.state, view }))
            }
            Err(problem) if problem.kind == ProblemKind::DocumentNotFound => Ok(None),
            Err(problem) => Err(problem),
        }
    }

    async fn transact(&self, transaction: Transaction, key: &str) -> Answer<String> {
        self.modules.wait_for_validator(&self.edge).await;
        match self.edge.transact(transaction, Some(key.parse()?)).await {
            Ok(done) => {
                let committed = Committed { scn: String::new(), documents: done.documents };
                Ok(text(CommittedBody::json_with(&committed, done.complete)))
            }
            Err(problem) if problem.kind == ProblemKind::DiskFull => Err(storage_full()),
            Err(problem) => Err(problem),
        }
    }

    fn check_space(&self) -> Answer<()> {
        if self.storage.is_full { Err(storage_full()) } else { Ok(()) }
    }

    fn status(&self, sync: SyncStatus) -> String {
        json(&Status { needs_token: self.tokens.is_needed() && !sync.connected, sync })
    }
}

fn answer_text(query: &Query, answer: &skerry_query::Answer) -> String {
    text(match answer {
        skerry_query::Answer::Page(page) if query.has_groups() => Groups::json_of(page).to_vec(),
        answer => answer.to_json(),
    })
}

fn storage_full() -> Problem {
    let detail = "the storage is full: the edge still reads and sends its changes, but takes no new ones";
    Problem::new(ProblemKind::DiskFull, detail)
}

fn refused_token(error: CoreError) -> Problem {
    match error {
        CoreError::OtherUser { own, other } => {
            let detail =
                format!("this database belongs to the user {own}, but the token to {other}: open one for each user");
            Problem::new(ProblemKind::NotAllowed, detail)
        }
        error => Problem::new(ProblemKind::Malformed, error.to_string()),
    }
}

pub(crate) fn parse<T: DeserializeOwned>(subject: &str, text: &str) -> Answer<T> {
    serde_json::from_str(text).map_err(|error| Problem::new(ProblemKind::Malformed, format!("{subject}: {error}")))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data serializes")
}

fn text(json: Vec<u8>) -> String {
    String::from_utf8(json).expect("JSON is UTF-8")
}
