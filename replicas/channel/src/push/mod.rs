//! Push: how an edge sends the changes that it wrote, perhaps offline, to the core.
//!
//! The edge keeps each change in its *outbox* on disk until the core has given a *verdict* on it: accepted, repeated or
//! refused. Requests and answers may be lost, the edge may crash, and its folder may be copied or restored from a
//! backup. In all these cases no change may be lost, and none may be applied twice.
//!
//! The protocol runs once for each shard. Its two sides are pure machines: the [`sender`] at the edge, and the
//! [`receiver`] at the shard's leader. An edge's transactions join the batches of several shards ([`joint`]).
//!
//! # The change chain
//!
//! The edge numbers its changes to a shard 1, 2, 3, … without gaps. A hash, the *chain*, covers all changes up to a
//! number:
//!
//! ```text
//! chain(0) = BLAKE3(replica, incarnation, shard)
//! chain(n) = BLAKE3(chain(n - 1), bytes of change n)
//! ```
//!
//! A sequence number and its chain are a [mark](crate::change::ChainMark). If edge and core have the same mark, they
//! have the same changes.
//!
//! An *incarnation* is one run of these numbers. It has a number that counts up and a random nonce. The edge takes a
//! new incarnation at each start and after each fork, and numbers its changes from 1 again. Unsent changes of an
//! earlier incarnation keep their numbers and are sent first.
//!
//! The core keeps one [watermark](receiver::Watermark) for each replica and shard: the latest incarnation, the mark
//! that the core has reached in it, and the verdicts of the last batch. It also remembers how far it took a few earlier
//! incarnations.
//!
//! # Messages and states
//!
//! ```text
//! edge                                                        core
//! Hello { replica, incarnation, timeline }                ->
//!                                                         <-  Welcome { timeline, shards, catalog }
//! Push { first: 4, before: chain(3), changes: [4, 5] }    ->
//!                                                         <-  Pushed::Judged { mark: (5, chain(5)), verdicts }
//! ```
//!
//! An idle sender sends the first changes of the outbox, all of one incarnation. The verdicts take these changes out of
//! the outbox.
//!
//! The receiver has no state except the watermark. It compares each batch with it:
//!
//! - The batch begins right after the mark: the core judges it and moves the mark to its end, also past refused
//!   changes.
//! - The batch repeats the last one, perhaps with more changes at the end: the core answers with the verdicts that it
//!   kept.
//! - The batch begins a newer incarnation: the core judges it if the edge knows the present mark (`after`). If not, it
//!   answers `Elsewhere`.
//! - The batch begins at another sequence number: the core answers `Elsewhere` with its mark.
//! - The chain differs at the same sequence number, or the incarnation is not the latest: the core answers `Fork`.
//!
//! # Several batches in flight
//!
//! If the core's last answer allows it, the sender sends further batches *ahead*, before it has the verdicts on earlier
//! ones. It handles the answers in the order of the batches.
//!
//! Only the last batch keeps its whole verdicts. So the receiver takes a batch that was sent ahead only if it
//! has accepted every change of the last one. An edge that lacks an older verdict therefore knows that it was `Accepted`.
//!
//! After any other answer than the acceptance of a whole batch, the sender treats the later batches as lost (go-back-N).
//!
//! # When an answer is lost
//!
//! The edge cannot know whether the core took the batch, so it sends the first changes of the outbox again. If the core
//! had taken them, it repeats its verdicts. If the second batch is longer, the verdicts cover only its beginning, and
//! the next batch sends the rest. If it is shorter, or if the core has taken later batches, the answer is `Elsewhere`:
//! the sender finds the core's mark on its own chain and takes the changes up to there out of the outbox.
//!
//! # Forks
//!
//! After a folder was copied or restored, two histories may continue from the same mark. The core takes the one that
//! arrives first. The other edge gets `Fork`, or `Elsewhere` with a mark that is not on its chain. It takes the changes
//! that the core already has out of its outbox, begins a new incarnation, and reapplies the other changes to the
//! documents that the core has published. Several copies of a folder may hold the same unsent change. So each reapplied
//! change names its [original](crate::change::Original), and the core takes it only once (see [`reapplied`]).
//! A mark also passes refused changes. So a change counts as accepted only if the core still has its [verdict](verdicts).
//!
//! A document may begin a new *epoch*, and then takes no changes of earlier ones. The core judges a batch only up to the
//! first such change. If that is the first of the batch, it answers `EpochEnded`, and the edge reapplies its unsent
//! changes in the same way as after a fork.
//! If the core refused the change instead, two copies of a folder could both reapply it.
//!
//! If the core itself was restored, it may lack changes that it had confirmed. A core that was recovered says so
//! (`OtherTimeline`), and the edge sends a new hello to learn what is left. If the core does not say so, the sender
//! notices it (`WentBack`). In both cases the outbox stays as it is.
//!
//! # Invariants
//!
//! - The sender takes a change out of the outbox only with a verdict of the core.
//! - A chain grows only by changes of one folder, and the core judges each of them once.
//! - The effects of a batch, its verdicts and the new watermark are one record in the shard's Raft log.
//! - The core takes a change once, no matter how many copies of a folder send it.

pub mod joint;
pub mod reapplied;
pub mod receiver;
pub mod sender;
#[cfg(test)]
mod tests;
pub mod verdicts;
