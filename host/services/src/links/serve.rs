//! The side of a link that accepts the connections.

use skerry_api::access::{Principal, Proof};
use skerry_model::ClusterId;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::time::timeout;

use super::message::{Call, Exchange, PROTOCOL, Question, Reply, ReplyBody, Request};
use super::{LinkService, malformed};
use crate::links::limits::LINK_SILENCE_MAX;
use crate::shard::keys::link::RemoteShard;

impl LinkService {
    /// Answers a request of another cluster. Its sender has the right `peer`.
    ///
    /// # Errors
    /// A problem if the sender is not linked, the link is paused, or the request is malformed.
    pub async fn serve(&self, Request { protocol, from, call }: Request, sender: &Principal) -> Result<Reply, Problem> {
        let received_ms = self.node.clock().now_ms();
        if protocol != PROTOCOL {
            let detail =
                format!("the clusters speak the link protocols {PROTOCOL} and {protocol}: upgrade the older one");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        let may_send = match sender.proof {
            Proof::Cluster(cluster) => cluster == from,
            Proof::Operator | Proof::Nothing => true,
            // A token only links a cluster.
            Proof::Token(_) | Proof::User(_) | Proof::Edge(_) | Proof::Session { .. } => {
                !matches!(call, Call::Linked { .. })
            }
        };
        if !may_send {
            return Err(Problem::new(
                ProblemKind::NotAllowed,
                format!("{sender} cannot send requests for cluster {from}"),
            ));
        }
        let body = match call {
            Call::Join { to, .. } | Call::Linked { to, .. } if to != self.own_id() => {
                let detail = format!("this is cluster {}, not cluster {to}: check the URL", self.own_id());
                return Err(Problem::new(ProblemKind::Refused, detail));
            }
            Call::Introduce => ReplyBody::Introduction(Box::new(self.introduce().await?.1)),
            Call::Join { members, .. } => ReplyBody::Introduction(Box::new(self.admit(from, members).await?)),
            Call::Linked { clock_ahead_ms, exchange, .. } => {
                self.check_linked(from).await?;
                if let Some(ahead_ms) = clock_ahead_ms {
                    self.report(from, |report| report.clock = Some((received_ms, ahead_ms.saturating_neg())));
                }
                self.exchange(from, exchange).await.inspect_err(|problem| self.report_failure(from, problem))?
            }
        };
        Ok(Reply { received_ms, sent_ms: self.node.clock().now_ms(), body })
    }

    async fn check_linked(&self, cluster: ClusterId) -> Result<(), Problem> {
        // It may have just been linked at another node.
        if self.catalog().links.other(cluster).is_err()
            && self.node.newest_catalog().await?.links.other(cluster).is_err()
        {
            return Err(Problem::new(ProblemKind::Refused, crate::access::clusters::NOT_LINKED));
        }
        self.round(cluster).map(drop)
    }

    async fn exchange(&self, cluster: ClusterId, exchange: Exchange) -> Result<ReplyBody, Problem> {
        let question = match exchange {
            Exchange::Pull(question, bytes) => {
                return Ok(ReplyBody::Answer(Box::new(self.answer(cluster, &question, bytes as usize).await?)));
            }
            Exchange::Bring(shard, None) => self.first_question(RemoteShard { cluster, shard }).await?,
            Exchange::Bring(shard, Some(answered)) if answered.0.shard == shard => {
                let (question, answer) = *answered;
                self.take_apart(cluster, question, answer).await?
            }
            Exchange::Bring(..) => return Err(malformed("the question is about another shard")),
        };
        Ok(ReplyBody::Question(Box::new(question)))
    }

    /// Takes an answer in a task of its own. So long work, such as compiling a plugin, ends even if the caller gives up.
    async fn take_apart(
        &self,
        cluster: ClusterId,
        question: Question,
        answer: super::message::Answer,
    ) -> Result<Question, Problem> {
        let remote = RemoteShard { cluster, shard: question.shard };
        self.check_shard(remote)?;
        let busy = |_elapsed| Problem::new(ProblemKind::Overloaded, "this node still merges the last batch: try again");
        let (turn, service) =
            (timeout(LINK_SILENCE_MAX / 2, self.taking.hold(remote)).await.map_err(busy)?, self.clone());
        let taking = tokio::spawn(async move {
            let _turn = turn;
            service.take(cluster, question, answer).await
        });
        taking.await.unwrap_or_else(|_panic| {
            Err(Problem::new(ProblemKind::Internal, "merging a batch failed because of a bug"))
        })
    }
}
