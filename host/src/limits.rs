//! Limits of a core node. The limits that clients meet are in `skerry_model::limits`.

use std::time::Duration;

use skerry_guest::laws::Effort;

/// Bytes of a plugin's component in one log record, so that no plugin makes a record large.
pub const PLUGIN_CHUNK_BYTES: usize = 256 << 10;
/// Views of up to this many bytes are always stored whole: splices would save nothing.
pub const VIEW_WHOLE_BYTES: usize = 1 << 10;
/// Splices between a version and the last version that is stored whole. This bounds the cost of a read.
pub const SPLICES_MAX: u16 = 64;
/// States of up to this many bytes are always stored whole: patches would save nothing.
pub const STATE_WHOLE_BYTES: usize = 128;
/// Patches between a state and the last state that is stored whole.
pub const PATCHES_MAX: usize = skerry_channel::limits::STATE_PATCHES_MAX;
/// To load a state, the whole state is built again for each patch. This bounds the bytes that are built.
pub const PATCHED_BYTES_MAX: usize = 256 << 20;
/// A node that merged at least this many deltas to load a document saves it whole, so that the next load is short.
pub const FOLD_DELTAS_MIN: usize = 128;
/// Bytes of one document's deltas that are read at once: all of them together may not fit into memory.
pub const DELTAS_STEP_BYTES: usize = 16 << 20;
/// Bytes of merge documents that one node keeps in memory between evaluations.
pub const LIVE_BYTES_MAX: u64 = 256 << 20;
/// Writes that wait for one document. Above that, the answer is 429.
pub const DOCUMENT_QUEUE_MAX: usize = 256;
/// Bytes of the writes that wait for one document. Above that, the answer is 429. A single write may be larger.
pub const DOCUMENT_QUEUE_BYTES_MAX: usize = 1 << 20;
/// Bytes of records that one shard has proposed and not yet applied. Above that, the answer is 429.
pub const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Bytes of one log record. It must fit into a frame between nodes.
pub const RECORD_BYTES_MAX: usize = 20 << 20;
/// Up to this many bytes, writes to a strict document are evaluated on a tokio worker. Larger evaluations run on other
/// threads, since the worker also has to answer heartbeats.
pub const EVALUATED_INLINE_BYTES_MAX: usize = 64 << 10;
/// Changes to documents that share one log record. [`GROUP_BYTES_MAX`] bounds their bytes.
pub const GROUP_MAX: usize = 1_024;
/// Bytes of all changes that share one log record. A single change may be larger.
pub const GROUP_BYTES_MAX: usize = 1 << 20;
/// Evaluated changes of one shard that wait for the next log record. Above that, the answer is 429.
pub const GROUP_QUEUE_MAX: usize = 4_096;
/// Bytes of long frames from edges that a node holds until all their parts have arrived. It holds as many bytes of
/// answers, in case one has to be sent again.
pub const FRAMES_HELD_BYTES_MAX: u64 = 64 << 20;
/// A held frame or answer is abandoned if no edge has asked for it for this long, plus the time that the slowest line
/// needs to carry it.
pub const FRAME_UNUSED_MAX: Duration = Duration::from_mins(15);
/// The speed that is assumed for the slowest line between an edge and the core: 8 kbit/s.
pub const SLOWEST_LINE_BYTES_PER_SECOND: u64 = 1_000;
/// An unfinished frame counts as at least this many bytes, so that tiny frames cannot fill the memory with their digests.
pub const FRAME_HELD_BYTES_MIN: usize = 1 << 10;
/// About how many frames the held bytes are. The number only sets the size of tables.
pub const FRAMES_HELD_ESTIMATE: usize = 256;
/// Answers to an edge of at least this many bytes are held. If the connection breaks, the edge asks only for the rest.
pub const ANSWER_HELD_BYTES_MIN: usize = 16 << 10;
/// Milliseconds by which the clock of a core node may differ from the median of all core nodes. A node whose clock
/// differs more gives up leadership.
pub const CLOCKS_APART_MS_MAX: i64 = 500;
/// How long a node's clock must stay ahead after a jump before the node believes it. A single wrong reading must not
/// decide anything.
pub const CLOCK_JUMP_DOUBTED: Duration = Duration::from_secs(60);
/// How often a node tells each peer the time of its clock, so that all nodes can compare their clocks.
pub const CLOCK_TOLD_EVERY: Duration = Duration::from_secs(30);
/// How often a request is evaluated while other changes make its preconditions fail. After that the client is asked to
/// try again.
pub const EVALUATIONS_MAX: usize = 10;
/// How long a write waits until its record is applied. After that its outcome is reported as unknown.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request looks for the leader of a shard before it fails.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a linearizable read waits for the leader's answer, and then for this node to apply the log up to there.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a Raft leader sends heartbeats.
pub const HEARTBEAT: Duration = Duration::from_millis(100);
/// The longest time after which a follower that hears from no leader starts an election. For as long, the node votes for
/// no other candidate.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(1_000);
/// How long a node may read documents without asking their leader, counted from the last heartbeat that a quorum
/// answered (`host/src/fusion/mod.rs`).
pub const GRANT_LIFETIME: Duration = Duration::from_millis(500);
/// How often the leader extends such a grant.
pub const GRANT_UPDATED_EVERY: Duration = Duration::from_millis(100);
/// A node that has served no read under its grant for this long gives it up. Writes then need not wait for the node.
pub const GRANT_UNUSED_MAX: Duration = Duration::from_secs(1);
// No grant outlives the votes behind it, even if the clocks of two nodes differ in speed by 0.1 %.
const _: () = assert!(GRANT_LIFETIME.as_millis() * 1_002 / 1_000 < ELECTION_TIMEOUT_MAX.as_millis());
// A grant is extended before it ends, even if a round trip takes 200 ms.
const _: () = assert!(GRANT_UPDATED_EVERY.as_millis() + HEARTBEAT.as_millis() + 200 < GRANT_LIFETIME.as_millis());
/// How long a node may answer "nothing new" after it has asked the leaders of all shards how far their logs have come.
pub const IN_TOUCH: Duration = Duration::from_secs(5);
/// Evaluations that run at once outside the tokio workers.
pub const EVALUATION_THREADS: usize = 4;

/// Heavy evaluations that run at once. One thread is left for light evaluations.
pub const HEAVY_EVALUATIONS: usize = EVALUATION_THREADS - 1;
/// An evaluation is heavy if it works on at least this many bytes and operations.
pub const HEAVY_EVALUATION_MIN: usize = 128 << 10;
/// Bytes and operations of all heavy evaluations that run at once. A larger evaluation runs alone. Each operation takes
/// several hundred bytes of memory while it is evaluated.
pub const HEAVY_WEIGHT_MAX: usize = 1 << 20;
/// Large frames from edges that a node decodes at once, since they take memory. A frame counts until it is answered,
/// except for a pull that is small once it is decoded.
pub const LARGE_FRAMES_MAX: usize = 16;
/// Operations in the changes of one push. Of a larger push only the beginning is taken; the edge sends the rest again.
pub const PUSH_OPERATIONS_MAX: usize = 1 << 21;

/// Pages of documents and batches of the change feed that are read at once. They have their own threads, so that writes
/// do not wait for readers.
pub const READER_THREADS: usize = 2;

/// After an evaluation in which a plugin failed, its place stays taken for this many times the duration of the
/// evaluation. So a failing plugin slows down only the collections that use it.
pub const PLUGIN_REST_FACTOR: u32 = 8;
/// The longest time that the place of a failed plugin stays taken.
pub const PLUGIN_REST_MAX: Duration = Duration::from_secs(2);

/// Evaluations of one plugin version that run at once. So a slow plugin leaves threads to other collections.
pub const EVALUATIONS_OF_A_PLUGIN: usize = EVALUATION_THREADS * 3 / 4;

/// Bytes of one frame between nodes. The largest log record fits, and so does a snapshot chunk with a last row of that
/// size.
pub const NODE_FRAME_BYTES_MAX: usize = 24 << 20;
/// Frames that wait to be sent on one connection between nodes. Above that, senders wait.
pub const NODE_QUEUE_MAX: usize = 4_096;
/// How long a node tries to connect to a peer, including the TCP handshake and the hello.
pub const NODE_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an append waits for a peer's disk. After that the leader starts its pipeline to the peer again.
pub const NODE_APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a busy leader waits for new entries before it sends the commit index alone. The timer may add a millisecond.
pub const COMMIT_NOTICE_DELAY_MAX: Duration = Duration::from_millis(1);
/// A leader is busy once this many commit notices in a row were each followed by entries within
/// [`COMMIT_NOTICE_DELAY_MAX`].
pub const COMMIT_NOTICES_BEFORE_DELAY: u32 = 16;
/// Bytes of the first frame on a connection. The limit is small because anybody can send this frame.
pub const NODE_HELLO_BYTES_MAX: usize = 64 << 10;
/// Bytes that wait to be sent on one connection between nodes. Above that, senders wait. The largest frame must fit.
pub const NODE_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Bytes of requests from one connection that a node works on at once. Above that, it stops reading from the
/// connection.
pub const NODE_WORK_BYTES_MAX: usize = 64 << 20;
/// Bytes that even the smallest request counts for, so that the number of requests is bounded too.
pub const NODE_WORK_BYTES_MIN: usize = 16 << 10;
/// Appends of one shard and connection that wait for the disk. Above that, the node stops reading from the connection.
pub const NODE_APPENDS_MAX: usize = 16;
/// How long a peer that owes answers may send nothing before the connection is closed. TCP alone may need minutes to
/// recover after a network failure.
pub const NODE_SILENCE_MAX: Duration = Duration::from_secs(5);
/// The same limit for connections with long requests: the peer may have to install a snapshot or compile a plugin.
pub const NODE_BULK_SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a peer may send nothing on the connection for votes and heartbeats. Each node reports its progress there
/// every [`PROMISE_PAUSE`].
pub const NODE_CONTROL_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How often a node tells its peers how far it has come in each shard's log.
pub const PROMISE_PAUSE: Duration = Duration::from_secs(1);
/// Addresses that a node remembers for each peer.
pub const NODE_PLACES_MAX: usize = 4;
/// How far the term of a message may be ahead of the shard's term. Each election adds one, at most a few times a
/// second, so even a node that was offline for a century is less far behind.
pub const TERMS_AHEAD_MAX: u64 = 1 << 34;
/// How often a node checks each connection: whether the peer still answers, and whether it is still a member.
pub const NODE_CONNECTION_CHECK: Duration = Duration::from_secs(1);
/// Refused callers that the log tells apart. Further ones are only counted.
pub const REFUSALS_LOGGED_MAX: usize = 256;
/// Connections from peers that a node accepts at once.
pub const NODE_CONNECTIONS_MAX: usize = 256;
/// The HTTP connections of cache nodes, as one part in this many of those of clients. The requests of clients that cache
/// nodes pass on have that many, and the requests for copies too. Each request in progress needs a connection.
pub const CACHE_CONNECTIONS_SHARE: usize = 8;
/// Core nodes and cache nodes that can read a shard under grants at the same time.
pub const READERS_MAX: usize = 256;
/// Idle connections that a cache node keeps to each core node.
pub const CACHE_IDLE_CONNECTIONS_MAX: usize = 64;
/// Memory for copies of documents in a cache node, unless the operator chooses another size.
pub const CACHE_BYTES: u64 = 1 << 30;
/// The smallest size that the operator can choose. The copies must have room for documents of 1 MiB.
pub const CACHE_BYTES_MIN: u64 = 64 << 20;
/// A cache node that has served no read for this long gives up its copies.
pub const CACHE_UNUSED_MAX: Duration = Duration::from_secs(60);
/// The leader sends a copy of at most this size itself. Another replica sends larger ones.
pub const COPY_BYTES_OF_LEADER_MAX: usize = 64 << 10;
/// How long a cache node waits for a copy before another node answers the read.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a cache node checks that its core node still answers, and how long it waits for the answer.
pub const CORE_WATCHED_EVERY: Duration = Duration::from_secs(1);
/// How often a cache node asks for the addresses of the core nodes.
pub const CORE_LEARNED_EVERY: Duration = Duration::from_secs(3);
/// When a cache node closes an idle connection to a core node. The core node would do it after 60 s, perhaps just as the
/// next request arrives.
pub const CACHE_CONNECTION_IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a cache node that stops waits for requests in progress. Streams would never end.
pub const CACHE_STOP_PATIENCE: Duration = Duration::from_secs(2);
/// The longest answer about a copy. A document has at most 1 MiB, and its headers are short.
pub const COPY_ANSWER_BYTES_MAX: usize = skerry_model::limits::DOCUMENT_BYTES_MAX + (64 << 10);
/// Memory of a core node for documents that were read lately.
pub const RECENT_READS_BYTES_MAX: u64 = 32 << 20;
/// Documents of which a node remembers that reads or writes have waited for them.
pub const HOT_DOCUMENTS_MAX: usize = 1_000;
/// How many of them each node lists.
pub const HOT_DOCUMENTS_LISTED: usize = 20;
/// How long after its last wait a document is listed.
pub const HOT_DOCUMENTS_MEMORY: Duration = Duration::from_secs(60);
/// Log entries of a shard after which the node flushes its state and purges the log again.
pub const LOG_ENTRIES_BETWEEN_SNAPSHOTS: u64 = 5_000;
/// Log entries that a purge keeps, so that a node that was offline for a short time can catch up from the log.
pub const LOG_ENTRIES_KEPT: u64 = 10_000;
/// A purge waits until it can delete at least this many log entries.
pub const LOG_PURGE_ENTRIES_MIN: u64 = 1_000;
/// Bytes of a shard's log after which the node flushes the state and purges the log, however few entries they are.
pub const LOG_BYTES_MAX: u64 = 1 << 30;
/// Bytes of the log that such a purge keeps.
pub const LOG_BYTES_KEPT: u64 = 512 << 20;
/// Both byte limits of the log are divided by this number while the disk is nearly full.
pub const LOG_BYTES_LOW_DIVISOR: u64 = 16;
/// Bytes of keys and values in one chunk of a snapshot. The last row of a chunk may exceed the limit.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// Bytes per second that one snapshot transfer takes of the network and of the receiver's disk.
pub const SNAPSHOT_BYTES_PER_SECOND_MAX: u64 = 64 << 20;
/// How long it may take until a chunk of a snapshot is on the receiver's disk.
pub const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a receiver may take to install a complete snapshot. It flushes and deletes a keyspace.
pub const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a snapshot transfer may make no progress before the leader starts another one.
pub const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a receiver may discard the chunks that it has before the leader starts another transfer.
pub const SNAPSHOT_RESTARTS_MAX: u32 = 3;
/// How long the sender waits before it continues after a part of a snapshot was lost.
pub const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Percentage of its documents on which a plugin version may fail. Above that, the version is rolled back.
pub const FAILING_SHARE_MAX: usize = 10;
/// A version that fails on fewer documents than this is never rolled back, whatever their share.
pub const FAILING_DOCUMENTS_MIN: usize = 10;
/// A version that has run on fewer documents than this is never rolled back.
pub const TRIED_DOCUMENTS_MIN: usize = 50;
/// Documents that a node remembers for each plugin version, to compute the share of failures.
pub const HEALTH_DOCUMENTS_MAX: usize = 10_000;
/// Plugin versions for which a node remembers documents.
pub const HEALTH_VERSIONS_MAX: usize = 64;
/// How often a node checks whether a plugin version fails on too many documents.
pub const HEALTH_PAUSE: Duration = Duration::from_secs(1);
/// Documents whose views a shard's leader computes again before it rests, after a plugin has changed.
pub const REVIEW_STEP: usize = 50;
/// How long a shard's leader rests after [`REVIEW_STEP`] new views, and after [`SCAN_STEP`] documents that it has
/// looked at.
pub const REVIEW_PAUSE: Duration = Duration::from_millis(100);
/// How long the leader waits after an error before it continues the review.
pub const REVIEW_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a follower rests between two rounds of its audit.
pub const AUDIT_PAUSE: Duration = Duration::from_secs(1);
/// Plugin inputs that a node keeps because replicas computed different views from them.
pub const AUDIT_INPUTS_MAX: usize = 16;
/// A view can take many calls of a resolver. The inputs of this many are recorded: those of the last calls.
pub const RECORDED_CALLS_MAX: usize = 4;
/// How many cases the law check tries before a plugin is deployed, and how long it may take.
pub const LAW_EFFORT: Effort = Effort { cases: 100, time: Duration::from_secs(20), cases_min: LAW_CASES_MIN };
/// A plugin that completes fewer cases than this with the fuel of the check is too slow to be checked.
pub const LAW_CASES_MIN: u32 = 20;
/// Documents of the cluster from which the law check makes cases.
pub const LAW_SAMPLES_MAX: usize = 64;
/// Bytes of the conflicts or the state of such a document. Larger ones are left out.
pub const LAW_SAMPLE_BYTES_MAX: usize = 64 << 10;
/// Documents that a node looks at to find documents for the law check.
pub const LAW_SAMPLED_MAX: usize = 2_000;
/// How long a dry run may compare documents.
pub const DRY_RUN_TIME_MAX: Duration = Duration::from_secs(30);
/// Documents that a dry run looks at.
pub const DRY_RUN_DOCUMENTS_MAX: usize = 10_000;
/// Documents that a dry run shows as examples of changed views.
pub const DRY_RUN_EXAMPLES: usize = 5;
/// How long a node may take to store and compile a plugin before the plugin is activated.
pub const STAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a leader that hands over a shard waits until the other node leads it.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader counts a node as reachable if the node answered within this time.
pub const HEARD_WITHIN: Duration = Duration::from_secs(2);
/// How often a leader compares the members of its Raft group with the members that the catalog wants.
pub const STEER_PAUSE: Duration = Duration::from_millis(500);
/// How long a node waits for the answer when it checks whether another node is reachable.
pub const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node with a nearly full disk or a wrong clock lets others campaign first: as long as an election takes
/// them.
pub const LOW_CAMPAIGN_AFTER: Duration = Duration::from_secs(3);
/// A node whose disk has not finished a write to the log for this long hands over its leadership.
pub const DISK_HANGS_AFTER: Duration = Duration::from_secs(5);
/// How long a node without a cluster waits before it asks its peers again.
pub const JOIN_PAUSE: Duration = Duration::from_millis(300);
/// How long a node waits before it stops, so that its last answers reach the network.
pub const STOP_GRACE: Duration = Duration::from_millis(100);
/// How long a node that stops waits for requests in progress.
pub const REQUESTS_FINISHED_WITHIN: Duration = Duration::from_secs(30);
/// How long a node that stops waits for its shards.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Numbers of nodes with which a cluster can be founded.
pub const CLUSTER_SIZES: [usize; 4] = [1, 3, 5, 7];
/// The node port is the HTTP port plus this number, unless an option says otherwise.
pub const NODE_PORT_OFFSET: u16 = 1_000;
/// How far a node may be behind the leaders to count as ready.
pub const READY_STALENESS: Duration = Duration::from_secs(1);
/// How often the leader of shard 0 looks whether all nodes can read a newer format. It is short, because a new cluster
/// begins with the oldest format.
pub const UPGRADE_PAUSE: Duration = Duration::from_millis(100);
/// How many documents one record looks at while the index of conflicts is built after an upgrade. Apply uses this
/// number, so it is part of the format.
pub const INDEXED_HEADS_STEP: usize = 1_024;
/// Days for which an enrolment token is valid, unless an operator sets another number.
pub const ENROLMENT_DAYS: u32 = 7;
/// Tokens and JWTs that a node remembers between requests.
pub const RECENT_TOKENS_MAX: usize = 50_000;
/// Entries of the audit log. Older ones are deleted.
pub const AUDIT_ENTRIES_MAX: usize = 10_000;
/// How many entries are deleted with a new one.
pub const AUDIT_FORGET_STEP: usize = 100;
/// Entries of the audit log that are listed if the request names no limit.
pub const AUDIT_LISTED: usize = 100;
/// Edges of which a node remembers the last contact.
pub const CONTACTS_MAX: usize = 20_000;
/// Edges with metrics of their own: those that are furthest behind.
pub const EDGES_SHOWN_MAX: usize = 100;
/// After counting rows for its metrics, a node rests this many times as long as the count took.
pub const CENSUS_REST_FACTOR: u32 = 100;
/// Rows that such a count reads at once.
pub const CENSUS_STEP_ROWS: usize = 1_000;
/// The longest request for an enrolment, in bytes. It has room for a receipt with the most and the longest rights.
pub const ENROL_BYTES_MAX: usize = 80 << 10;
/// The length to which the version of an edge is cut.
pub const VERSION_CHARS_MAX: usize = 40;
/// Tokens of a cluster.
pub const TOKENS_MAX: usize = 10_000;
/// Shards of one cluster. The sync protocol has the same limit.
pub const SHARDS_MAX: u16 = 64;
/// Documents that a node looks at to tell an edge how large its copy of a shard will be.
pub const COPY_COUNTED_MAX: usize = 100_000;
/// Documents that one step of a scan reads from one shard.
pub const SCAN_STEP: usize = 256;
/// The longest body of `POST /v1/plugins/{name}/try`, in bytes: a component in Base64, and conflicts.
pub const TRIAL_BYTES_MAX: usize = 24 << 20;
/// Steps that one batch of a pull reads. If they find little, the batch tells the edge where to continue.
pub const PULL_STEPS_MAX: usize = 16;
/// If only documents of other subscriptions change, a long poll is held this long for each poll that waits at the node. So a
/// node sends about 100 answers a second that only move a cursor.
pub const HELD_FOR_EACH_POLL: Duration = Duration::from_millis(10);
/// The longest time between two positions that a client of the change feed can ask for.
pub const RESOLVED_SECONDS_MAX: u64 = 3_600;
/// Feed entries whose replaced versions one record deletes. Every node reads these versions when it applies the record.
pub const FORGET_STEP: usize = 128;
/// How often a leader looks for rows of deleted collections.
pub const DELETED_COLLECTIONS_EVERY: Duration = Duration::from_secs(60);
/// The most changes of a deleted document, in bytes, that are deleted with it when the change feed forgets the delete.
pub const DOCUMENT_BYTES_FORGOTTEN: usize = 1 << 20;
/// The same in rows. Also the number of rows of deleted documents after which a record deletes no more.
pub const DOCUMENT_ROWS_FORGOTTEN: usize = 1_024;
/// How long old versions can be read, unless an operator sets another time.
pub const HISTORY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long old versions can be read if the disk has less free space than [`HISTORY_FREE_PERCENT`].
pub const HISTORY_LOW_DISK: Duration = Duration::from_secs(60 * 60);
/// Share of the disk below which old versions are deleted sooner.
pub const HISTORY_FREE_PERCENT: u64 = 15;
/// How long a read of the oldest readable moment may take, for example all pages of a scan. Longer times cost disk space
/// where one document is written all the time: about 250 bytes for each write.
pub const HISTORY_READ: Duration = Duration::from_secs(10 * 60);
/// The largest number of versions on a page of a document's history.
pub const HISTORY_LIMIT_MAX: usize = 1_000;
/// The same number if the request names no limit.
pub const HISTORY_LIMIT_DEFAULT: usize = 100;
/// How long an edge can be offline and still catch up from the change feed, unless an operator sets another time: 90
/// days.
pub const REJOIN_WINDOW: Duration = Duration::from_secs(90 * 24 * 60 * 60);
/// The number of replicas that have written to a document of the state engine from which the core leaves out those that are
/// gone.
pub const GONE_WRITERS_MIN: usize = 64;
/// Feed entries that one step of a pull reads, and that one record deletes.
pub const FEED_STEP: usize = 1_024;
/// Bytes of log entries in one segment of the archive, before compression. The last entry may exceed the limit.
pub const SEGMENT_BYTES: usize = 16 << 20;
/// Bytes to which a segment can be decompressed.
pub const SEGMENT_CONTENT_BYTES_MAX: usize = 2 * SEGMENT_BYTES + RECORD_BYTES_MAX;
/// How long a write waits at most until a smaller segment with it is archived.
pub const ARCHIVE_EVERY: Duration = Duration::from_secs(10);
/// How often a leader checks whether there is something to archive.
pub const ARCHIVE_PAUSE: Duration = Duration::from_secs(1);
/// How long a leader waits before it tries to archive again after an error.
pub const ARCHIVE_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a request waits until all shards are archived up to a moment.
pub const ARCHIVE_PATIENCE: Duration = Duration::from_secs(150);
/// How long the last writes may take to be archived, before the archive ends or moves, or a node stops.
pub const ARCHIVE_FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the leader of a shard is asked again to archive it, since another node may lead it by then.
pub const ARCHIVE_ASKED_EVERY: Duration = Duration::from_secs(5);
/// After this many answers in a row that the store fails, a request for the archive gives up and says why.
pub const ARCHIVE_FAILURES_MAX: u32 = 4;
/// How long a leader waits for nodes that do not answer, before it gives up log entries that only they can have.
pub const ARCHIVE_GAP_AFTER: Duration = Duration::from_secs(60 * 60);
/// Bytes of log entries that wait for the archive. If a node has more, it purges entries that are not archived, or
/// refuses writes, as the operator chose.
pub const ARCHIVE_WAITING_BYTES_MAX: u64 = 10 << 30;
/// How long a request to the archive's store may take.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(50);
/// Requests to the archive's store that a node has open.
pub const STORE_REQUESTS_MAX: usize = 16;
/// How often a request to the archive's store is repeated before the node reports the error.
pub const STORE_RETRIES: usize = 3;
/// Bytes of rows in one object of a base backup, before compression. The last row may exceed the limit.
pub const BASE_CHUNK_BYTES: usize = 16 << 20;
/// Bytes of an object that is read from the archive, and of a chunk of a base backup after decompression.
pub const ARCHIVE_OBJECT_BYTES_MAX: usize = 64 << 20;
/// Another base backup is made after this time, if anything was written.
pub const BASE_EVERY: Duration = Duration::from_secs(24 * 60 * 60);
/// Another base backup is made when the archived log is larger than the last one, but not before it has this many bytes.
pub const BASE_LOG_BYTES_MIN: u64 = 64 << 20;
/// How often a node looks when the archive was last proven, and whether somebody has found damage.
pub const PROOF_LOOK_EVERY: Duration = Duration::from_secs(60);
/// How often a node lists the whole archive to find lost objects. A month of a busy shard has 260,000 segments, and stores
/// charge for listings.
pub const INVENTORY_EVERY: Duration = Duration::from_secs(60 * 60);
/// Objects of an archive that a restore reads at once.
pub const RESTORE_READS: usize = 4;
/// Event streams that clients have open at one node. Above that, the answer is 429.
pub const EVENT_STREAMS_MAX: usize = 4_096;
/// The shortest time between two events on one stream.
pub const EVENT_INTERVAL: Duration = Duration::from_millis(100);
/// How long an event stream may be silent. After that the node sends a comment, so that the client knows that the
/// stream works.
pub const EVENT_SILENCE_MAX: Duration = Duration::from_secs(15);

/// How long after its first intent an attempt of a transaction can still commit.
pub const ATTEMPT_DEADLINE: Duration = Duration::from_secs(3);
/// How long after its deadline a decision is kept at least. Apply uses this time, so it is part of the format.
pub const DECISION_KEPT: Duration = Duration::from_secs(10);
/// Decisions that one record deletes.
pub const DECISIONS_FORGOTTEN: usize = 1_024;
/// How long a request waits for intents: their deadline, an election, and some time to spare.
pub const INTENT_WAIT_MAX: Duration = Duration::from_secs(6);
/// How long a leader lets a transaction wait for its documents. After that the transaction begins a new attempt.
pub const VISIT_PATIENCE: Duration = Duration::from_secs(6);
/// How long a node begins new attempts of a transaction, and how long a request waits for a lock.
pub const TRANSACTION_PATIENCE: Duration = Duration::from_secs(20);
/// The pause before a new attempt.
pub const ATTEMPT_PAUSE: Duration = Duration::from_millis(20);
/// Bytes of the transactions over several shards that one node commits at once. Above that, the answer is 429.
pub const ATTEMPTS_BYTES_MAX: usize = 256 << 20;
/// Bytes that even the smallest of them counts for, so that their number is bounded too.
pub const ATTEMPT_BYTES_MIN: usize = 64 << 10;
/// Bytes of the new versions of a transaction in one shard. They can be longer than the writes that make them.
pub const PART_BYTES_MAX: usize = 14 << 20;
/// Bytes that even the smallest document of a transaction counts for.
pub const DOCUMENT_WEIGHT_MIN: usize = 1 << 10;
/// A transaction reads this many documents of a shard on the tokio worker, and more on another thread.
pub const DOCUMENTS_READ_INLINE_MAX: usize = 16;
/// How often writers may spoil what a transaction reads, before it makes them wait.
pub const UNQUEUED_READS_MAX: usize = 3;
/// How often a node looks at standing intents while nothing else happens.
pub const SETTLE_PAUSE: Duration = Duration::from_millis(100);
/// How long the answer to a repeatable request is kept.
pub const ANSWER_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// Old answers that one record deletes. Apply uses this number, so it is part of the format.
pub const ANSWERS_FORGOTTEN: usize = 1_024;
/// Idempotency keys that one shard keeps. Above that, a request with a new key is answered with 429.
pub const KEYS_MAX: u64 = 1_000_000;
/// A key with a longer answer counts as several keys. It is part of the format, because `apply` uses it.
pub const KEY_ANSWER_BYTES: usize = 1 << 10;
/// Transactions of several requests that are open at one node. Above that, the answer is 429.
pub const OPEN_TRANSACTIONS_MAX: usize = 1_000;
/// Memory of all these transactions, in bytes. Above that, the answer is 429.
pub const OPEN_BYTES_MAX: usize = 256 << 20;
/// Requests that are queued for one such transaction. Further ones wait to be queued.
pub const OPEN_REQUESTS_MAX: usize = 8;
/// How long such a transaction waits for its next request.
pub const OPEN_IDLE_MAX: Duration = Duration::from_secs(60);
/// How long such a transaction can be open.
pub const OPEN_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// How long a node waits for the answer of the node that keeps a transaction.
pub const OPEN_FORWARD_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a transaction keeps its locks without a request.
pub const LOCK_IDLE_MAX: Duration = Duration::from_secs(10);
/// How long a leader keeps the locks of a node that no longer renews them.
pub const LOCK_LEASE: Duration = Duration::from_secs(3);
pub const LOCK_RENEWED_EVERY: Duration = Duration::from_secs(1);
/// How long a leader lets a request wait for a lock before it answers. The node that sent the request then asks again.
pub const LOCK_WAIT_STEP: Duration = Duration::from_secs(2);
/// Waits for a lock that last this long are searched for deadlocks.
pub const LOCK_WAIT_REPORTED: Duration = Duration::from_millis(50);
/// How often a leader reports these waits.
pub const WAITS_REPORTED_EVERY: Duration = Duration::from_millis(25);
/// How long such a report is believed.
pub const WAITS_VALID: Duration = Duration::from_secs(1);
/// Owners of locks in one search for deadlocks. The search is recursive.
pub const DEADLOCK_OWNERS_MAX: usize = 2_048;

const _: () = assert!(PART_BYTES_MAX + skerry_model::limits::TRANSACTION_BYTES_MAX < RECORD_BYTES_MAX);
const _: () = assert!(VISIT_PATIENCE.as_secs() < PROPOSAL_TIMEOUT.as_secs());
const _: () = assert!(LOCK_WAIT_STEP.as_secs() < LOCK_LEASE.as_secs());
const _: () = assert!(OPEN_FORWARD_TIMEOUT.as_secs() > TRANSACTION_PATIENCE.as_secs() + LOCK_WAIT_STEP.as_secs());
const _: () = assert!(NODE_FRAME_BYTES_MAX > RECORD_BYTES_MAX);
const _: () = assert!(ARCHIVE_OBJECT_BYTES_MAX > SEGMENT_CONTENT_BYTES_MAX);
// A chunk also has the lengths of its keys and values.
const _: () = assert!(ARCHIVE_OBJECT_BYTES_MAX > 2 * BASE_CHUNK_BYTES + RECORD_BYTES_MAX);
const _: () = assert!(ARCHIVE_PATIENCE.as_secs() > STORE_TIMEOUT.as_secs());
const _: () = assert!(NODE_BULK_SILENCE_MAX.as_secs() > STORE_TIMEOUT.as_secs());
const _: () = assert!(NODE_QUEUE_BYTES_MAX >= NODE_FRAME_BYTES_MAX);
const _: () = assert!(NODE_WORK_BYTES_MAX >= NODE_FRAME_BYTES_MAX);
const _: () = assert!(NODE_BULK_SILENCE_MAX.as_secs() > SNAPSHOT_INSTALL_TIMEOUT.as_secs());
const _: () = assert!(NODE_BULK_SILENCE_MAX.as_secs() > STAGE_TIMEOUT.as_secs());
// No row is larger than the record that made it.
const _: () = assert!(NODE_FRAME_BYTES_MAX > SNAPSHOT_CHUNK_BYTES + RECORD_BYTES_MAX);
const _: () = assert!(SNAPSHOT_STALL_TIMEOUT.as_secs() > SNAPSHOT_INSTALL_TIMEOUT.as_secs());
const _: () = assert!(RECORD_BYTES_MAX > skerry_model::limits::STATE_BYTES_MAX);
const _: () = assert!(SHARDS_MAX as usize == skerry_channel::limits::SHARDS_MAX);
/// A push is judged on several threads only in parts of at least this many documents. The last part may be smaller.
pub const PUSH_PART_DOCUMENTS_MIN: usize = 64;
/// Connections of Automerge clients that a node has open.
pub const CLIENTS_MAX: usize = 1_024;
/// Bytes of one message from an Automerge client.
pub const CLIENT_MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Documents that one connection of an Automerge client has open.
pub const CLIENT_DOCUMENTS_MAX: usize = 4_096;
/// Missing documents for which one such connection waits. The client is told once they exist.
pub const CLIENT_AWAITED_MAX: usize = 64;
/// How long an Automerge client may take to send its first message.
pub const CLIENT_JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long sending a message to an Automerge client may take before its connection ends.
pub const CLIENT_SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a node checks that an Automerge client still answers, and that the node itself still hears from the
/// cluster.
pub const CLIENT_PING_EVERY: Duration = Duration::from_secs(15);
/// How long an Automerge client may send nothing before its connection ends.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(45);
/// The shortest time between two checks for changes to the documents that an Automerge client has open.
pub const CLIENT_NEWS_INTERVAL: Duration = Duration::from_millis(5);
/// How long a write of an Automerge client is tried again while the cluster cannot take it.
pub const CLIENT_WRITE_PATIENCE: Duration = Duration::from_secs(30);
/// Messages between Automerge clients that a slow client may be behind. After that it misses some of them.
pub const EPHEMERAL_QUEUE_MAX: usize = 256;
/// Bytes of one message between Automerge clients.
pub const EPHEMERAL_BYTES_MAX: usize = 64 << 10;
/// How long a ticket is valid.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(30);
/// How long the link that `skerry console` prints can be used.
pub const SIGN_IN_LIFETIME: Duration = Duration::from_secs(2 * 60);
/// How long a browser stays signed in to the console.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);

/// Clusters that are linked with each other.
pub const LINKED_CLUSTERS_MAX: usize = 16;
/// Clusters that a catalog lists, including those that were removed.
pub const LISTED_CLUSTERS_MAX: usize = 256;
/// Shared collections that have ever existed. The catalog remembers each deleted one.
pub const ENDED_COLLECTIONS_MAX: usize = 50_000;
/// URLs of one linked cluster.
pub const LINK_URLS_MAX: usize = 16;
/// Bytes of one such URL.
pub const LINK_URL_BYTES_MAX: usize = 256;
/// Bytes of the PEM text of a linked cluster's authority.
pub const AUTHORITY_BYTES_MAX: usize = 16 << 10;
/// Bytes of one version that comes from a linked cluster. The other documents of its record need room too.
pub const LINKED_VERSION_BYTES_MAX: usize = RECORD_BYTES_MAX - 2 * GROUP_BYTES_MAX;
/// Bytes of the changes to a held document that a linked cluster sends together.
pub const LINKED_AT_ONCE_BYTES_MAX: usize = LINKED_VERSION_BYTES_MAX / 2;
/// The highest epoch in which a document of a linked cluster can be. Deleting a document takes time for each epoch.
pub const LINKED_EPOCH_MAX: u32 = 1 << 16;
/// Edges that wait at the same time to move here from one linked cluster.
pub const ARRIVING_EDGES_MAX: usize = 64;
/// Edges with the same name whose moves to a linked cluster are remembered.
pub const MOVED_NAMESAKES_MAX: usize = 8;
/// How long the hello of an edge waits for its move to this cluster. The edge then asks again.
pub const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of documents that one answer to a linked cluster sends. Its last document can exceed this.
pub const LINK_BATCH_BYTES_MAX: usize = 1 << 20;
/// Bytes of documents that one such answer reads.
pub const LINK_READ_BYTES_MAX: usize = 32 << 20;
/// Bytes of one message between linked clusters.
pub const LINK_FRAME_BYTES_MAX: usize = 24 << 20;
/// A cluster passes changes of a third cluster on up to this size. It only names larger ones.
pub const RELAYED_BYTES_MAX: usize = 256;
/// How long a cluster waits for a named change to arrive from its own cluster, before it asks for it.
pub const RELAY_PATIENCE: Duration = Duration::from_secs(1);
/// The first pause in that wait. Each further one is twice as long.
pub const RELAY_POLL_FIRST: Duration = Duration::from_millis(5);
/// How long a question of a linked cluster waits for news.
pub const LINK_POLL: Duration = Duration::from_secs(2);
/// A linked cluster is in contact if it has asked a question within this time.
pub const LINK_CONTACT: Duration = Duration::from_secs(5);
/// How long a write with `wait=clusters` waits for a majority.
pub const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a linked cluster may send nothing before the request counts as failed.
pub const LINK_SILENCE_MAX: Duration = Duration::from_secs(15);
/// A request to a linked cluster gets the time to be sent at this speed.
pub const SLOWEST_LINK_BYTES_PER_SECOND: u64 = 4_000;
/// The first pause after a failed request to a linked cluster.
pub const LINK_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest such pause.
pub const LINK_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Linked clusters whose clocks are this far apart get a warning.
pub const LINK_CLOCKS_APART_WARNED: Duration = Duration::from_secs(1);
/// Linked clusters whose clocks are this far apart do not replicate.
pub const LINK_CLOCKS_APART_MAX: Duration = Duration::from_secs(60);
/// Parts of one answer of a linked cluster that are merged at the same time.
pub const LINK_MERGES_AT_ONCE: usize = 4;
/// Documents in one such part.
pub const LINK_PART_DOCUMENTS_MAX: usize = 256;
/// Bytes of memory that the merge documents of one such part take.
pub const PART_MEMORY_BYTES_MAX: usize = 64 << 20;
/// Held documents that one question lists. For the others, their whole collection counts as not confirmed.
pub const HELD_LISTED_MAX: usize = 4_096;
/// Held documents of one collection that a question lists.
pub const HELD_LISTED_OF_A_COLLECTION: usize = 64;
/// How often a cluster asks for its held documents again.
pub const HELD_RETRIED_EVERY: Duration = Duration::from_secs(60);
/// Held documents of one shard for which it asks sooner, as soon as they change here.
pub const HELD_WATCHED_MAX: usize = 64;
/// Held documents that one such question asks for.
pub const HELD_RETRY_STEP: usize = 1_000;
/// Held documents that the list of replicas shows for one cluster.
pub const HELD_SHOWN_MAX: usize = 20;
/// Entries of a linked cluster's catalog for which this cluster notes why it cannot take them.
pub const CLASHES_MAX: usize = 16;
/// Changes of one shard that are counted for the lag of a linked cluster.
pub const LAG_COUNTED_MAX: usize = 10_000;
/// An edge or a linked cluster is listed as behind if it lacks a change that is older than this.
pub const BEHIND_AFTER: Duration = Duration::from_secs(10);
/// How often a node tries to copy one shard anew.
pub const RECOPY_ATTEMPTS_MAX: usize = 20;
/// A node is listed as behind if it lacks more log entries than this.
pub const BEHIND_ENTRIES: u64 = 1_000;
/// An edge is listed as silent if it has not asked for changes for this long.
pub const EDGE_SILENT_AFTER: Duration = Duration::from_secs(120);
