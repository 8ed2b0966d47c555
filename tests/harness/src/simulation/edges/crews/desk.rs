//! One task of somebody who uses the core: its clients, and the fourth oracle. After an acknowledgement, a read at another node
//! must see the write, the file or the decision.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use bytes::Bytes;
use futures::TryStreamExt as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::Value;
use skerry_api::client::{self, Carrier as _, Client};
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Consistency, ETag};

use super::super::super::terminal::TerminalLine;
use super::company::{Company, JOBS, address, json_in};
use crate::checkers::excuse::Excuse;
use crate::checkers::jobs::rights::OFFICE;
use crate::checkers::jobs::{Mark, marks_in};
use crate::checkers::ledger::Witness;

/// How long a person waits for a response.
const PATIENCE: Duration = Duration::from_secs(8);

pub(super) struct Desk {
    pub(super) company: Company,
    /// The number of the cluster.
    pub(super) city: usize,
    line: Arc<TerminalLine>,
    urls: Rc<[String]>,
    random: RefCell<StdRng>,
    /// How many losses came before this task.
    losses: u32,
}

impl Desk {
    pub(super) fn new(company: Company, city: usize, line: Arc<TerminalLine>, urls: Rc<[String]>, seed: u64) -> Self {
        let losses = company.books().ledger.losses;
        Self { company, city, line, urls, random: RefCell::new(StdRng::seed_from_u64(seed)), losses }
    }

    pub(super) fn random(&self) -> RefMut<'_, StdRng> {
        self.random.borrow_mut()
    }

    /// A client that tries the nodes in a random order.
    pub(super) fn client(&self, token: &str) -> Client {
        self.client_without(token, None)
    }

    /// A client of the other nodes than the one that has answered `client`, if there are any.
    pub(super) fn elsewhere(&self, client: &Client, token: &str) -> Client {
        self.client_without(token, (self.urls.len() > 1).then(|| client.preferred()))
    }

    fn client_without(&self, token: &str, avoided: Option<&String>) -> Client {
        let mut urls = Vec::from_iter(self.urls.iter().filter(|url| Some(*url) != avoided).cloned());
        urls.shuffle(&mut *self.random());
        self.line.client(&urls, token).with_timeout(PATIENCE)
    }

    /// Whether a core has lost data since this task began. Then the checks at rest judge its requests, with the evidence of the loss.
    pub(super) fn has_met_loss(&self) -> bool {
        let books = self.company.books();
        books.ledger.losses != self.losses || books.is_losing
    }

    pub(super) async fn read(&self, client: &Client, key: &str) -> Option<(Value, ETag)> {
        let read = client.get(&address(JOBS, key), Consistency::Linearizable).await.ok()?;
        Some((json_in(Some(&read.view)), read.stamp.etag))
    }

    /// Notes that the core has acknowledged a write to `client`, and looks for it at another node.
    pub(super) async fn confirm_write(&self, client: &Client, key: &str, mark: Mark) {
        self.company.books().ledger.write(mark).witness = Some(Witness::Cluster(self.city));
        let other = self.elsewhere(client, OFFICE);
        let is_missing = match other.get(&address(JOBS, key), Consistency::Linearizable).await {
            Ok(read) => read.conflicts == 0 && !marks_in(read.view.bytes()).contains(&mark),
            Err(error) => {
                has_kind(&error, ProblemKind::DocumentNotFound)
                    && !self.company.books().ledger.write(mark).has_met_delete
            }
        };
        if is_missing && !self.has_met_loss() {
            let when = format!("at {}, after {} has acknowledged it", other.preferred(), client.preferred());
            self.company.books().ledger.judge_absence(mark, &when);
        }
    }

    /// Uploads a file in one request, as a browser does. Returns a client of the node that has acknowledged it.
    pub(super) async fn upload(&self, key: &str, content: Bytes) -> Option<Client> {
        let name = self.company.begin_file(key, content.clone());
        let client = self.client(OFFICE);
        let url = format!("{}/v1/collections/{JOBS}/documents/{key}/attachments", client.preferred());
        let request = Request::post(url).header("authorization", format!("Bearer {OFFICE}")).body(content);
        let response =
            tokio::time::timeout(PATIENCE, self.line.exchange(request.expect("it is a valid request"))).await;
        let is_stored = response.is_ok_and(|response| response.status().is_success());
        tracing::info!(key, name, is_stored, "the office uploads");
        self.company.books().ledger.file(key, &name).witness = is_stored.then_some(Witness::Cluster(self.city));
        is_stored.then_some(client)
    }

    /// Reads a file, and checks its bytes.
    pub(super) async fn download(&self, client: &Client, key: &str, name: &str) -> Result<(), Problem> {
        let attachment: Attachment = name.parse().expect("it is the name of a file");
        let file = client.file(&address(JOBS, key), attachment, None);
        let parts: Vec<_> = skerry_api::attachments::read(file, attachment.whole()).try_collect().await?;
        if parts.concat() != self.company.books().ledger.file(key, name).content {
            self.company.findings.fail(format!("{name} of job {key} has other bytes"));
        }
        Ok(())
    }

    /// Looks at another node for a file that the write `mark` has named, and whose upload the core has acknowledged to `client`.
    pub(super) async fn confirm_file(&self, client: &Client, key: &str, name: &str, mark: Mark) {
        let other = self.elsewhere(client, OFFICE);
        let Err(problem) = self.download(&other, key, name).await else { return };
        let subject = format!("{name} of job {key}");
        let evidence =
            format!("{} has acknowledged it, but {} calls it pending", client.preferred(), other.preferred());
        if !problem.is_attachment_pending() || self.has_met_loss() {
            return;
        }
        // A node that only lags behind has the file a moment later.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let again = self.download(&self.client(OFFICE), key, name).await;
        if self.has_met_loss() {
            return;
        }
        let ledger = &mut self.company.books().ledger;
        if ledger.job(key).was_erased {
            ledger.findings.excuse(Excuse::FileOfErasedJob, subject, evidence);
        } else if ledger.is_of_deleted_collection(key, &[mark]) {
            ledger.findings.excuse(Excuse::DeletedWithCollection, subject, evidence);
        } else if again.is_err_and(|problem| problem.is_attachment_pending()) {
            ledger.judge_unreadable(key, name, &evidence);
        } else {
            ledger.findings.fail(format!("{subject}: {evidence}"));
        }
    }

    /// Looks at another node for refused work about which the core has acknowledged a decision to `client`.
    pub(super) async fn confirm_decision(&self, client: &Client, id: &str) {
        let other = self.elsewhere(client, OFFICE);
        if other.stranded_with_claim(id).await.is_ok() && !self.has_met_loss() {
            let evidence = format!("{} has decided about it, but {} lists it", client.preferred(), other.preferred());
            self.company.findings.fail(format!("the refused work {id}: {evidence}"));
        }
    }
}

pub(super) fn has_kind(error: &client::Error, kind: ProblemKind) -> bool {
    error.problem().is_some_and(|problem| problem.kind == kind)
}
