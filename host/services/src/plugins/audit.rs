//! The audit of plugins: followers recompute some of the views that a leader has logged. If a result differs, the
//! follower logs an error and saves the plugin's input. The logged view stays valid on all nodes.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};
use skerry_model::policy::World;
use skerry_model::request::Address;
use skerry_model::{CollectionName, PluginDigest, Scn, VersionId};
use skerry_store::{Direction, Limit};

use super::recorder::Recorder;
use super::{PluginService, replays_since};
use crate::evaluate::{WorkingDocument, diverges};
use crate::node::shard::Shard;
use crate::plugins::limits::{AUDIT_INPUTS_MAX, AUDIT_PAUSE};
use crate::shard::keys::feed;
use crate::shard::limits::FEED_STEP;
use crate::shard::read;

#[derive(Debug, Clone)]
pub struct AuditOptions {
    /// One of this many versions is recomputed.
    pub one_in: u32,
    /// Folder for the inputs that gave different results; `None` to save none.
    pub inputs: Option<PathBuf>,
}

impl Default for AuditOptions {
    fn default() -> Self {
        Self { one_in: 100, inputs: None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Audit {
    options: AuditOptions,
    audited: AtomicU64,
    divergences: AtomicU64,
}

impl Audit {
    pub(crate) fn new(options: AuditOptions) -> Self {
        Self { options, ..Self::default() }
    }
}

impl PluginService {
    /// The number of views that this node has recomputed, and how many of them differed from the leader's.
    #[must_use]
    pub fn audited(&self) -> (u64, u64) {
        let audit = &self.audit;
        (audit.audited.load(Ordering::Relaxed), audit.divergences.load(Ordering::Relaxed))
    }

    /// Audits new versions of a shard's documents while this node is a follower. Runs until the node stops.
    pub async fn audit(self, shard: Arc<Shard>) {
        let mut progress = shard.state.watch();
        let mut after = progress.borrow().feed_end();
        let mut count = 0_u32;
        let mut replays = None;
        while progress.changed().await.is_ok() {
            let reached = *progress.borrow_and_update();
            if shard.raft.is_leader() || shard.state.catalog().plugins().next().is_none() {
                after = reached.feed_end();
                tokio::time::sleep(AUDIT_PAUSE).await;
                continue;
            }
            replays = replays.or_else(|| replays_since(&shard));
            let found = shard.state.store().scan(&feed::after(after), Limit::rows(FEED_STEP), Direction::Forward);
            let Ok(entries) = found else { continue };
            // If there are too many new versions, skips to the newest ones.
            let behind = entries.len() == FEED_STEP;
            for (key, row) in entries {
                let (Ok(version), Ok(entry)) = (feed::decode_key(&key), feed::decode(&row)) else { continue };
                if version.scn > reached.resolved {
                    break;
                }
                after = version;
                count = count.wrapping_add(1);
                if count.is_multiple_of(self.audit.options.one_in.max(1)) {
                    self.audit_version(&shard, version, entry, replays).await;
                }
            }
            if behind {
                after = reached.feed_end();
            }
            tokio::time::sleep(AUDIT_PAUSE).await;
        }
    }

    async fn audit_version(&self, shard: &Shard, version: VersionId, entry: feed::Entry, replays_since: Option<Scn>) {
        let feed::Entry { collection: id, key, .. } = entry;
        let (context, recorder) = Recorder::attach(self.documents.context(shard));
        let Some((name, collection)) = context.catalog.collection_by_id(id) else { return };
        let (name, collection, rows) = (name.clone(), collection.clone(), shard.state.store());
        let is_resolver = context.catalog.world(&collection.policy) == Some(World::Resolver);
        if is_resolver && replays_since.is_none_or(|since| version.scn <= since) {
            return;
        }
        let active = context.catalog.digest(&collection.policy);
        let is_newest =
            || matches!(read::head(&rows, id, &key), Ok(Some(head)) if head.version == version && head.live);
        let judged_by = read::version(&rows, id, &key, version).ok().and_then(|seen| seen.version.plugin);
        let Some(digest) = judged_by.filter(|_| judged_by == active && is_newest()) else { return };
        let job = {
            let (rows, key) = (shard.state.store(), key.clone());
            move || {
                let (working, _) = WorkingDocument::load(&rows, &context, &collection, &key, None).ok()?;
                let differs = diverges(&context, &collection, &working).ok()?;
                Some(differs.then(|| inputs(&working, &recorder)))
            }
        };
        let Some(Some(diverging)) = self.documents.evaluator().run([digest].into(), 0, job).await else { return };
        // If the document has changed meanwhile, the result may belong to another version.
        if !is_newest() {
            return;
        }
        self.audit.audited.fetch_add(1, Ordering::Relaxed);
        if let Some(inputs) = diverging {
            tracing::error!(collection = %name, %key, %digest, %version, "a plugin's result differs from the leader's");
            // The inputs are stored first, so that an operator who sees the alarm finds them.
            self.keep_inputs(&name, digest, version, &inputs);
            self.audit.divergences.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Raises the alarm for a document whose view differs from that of the same version in a linked cluster.
    pub(crate) async fn report_other_view(&self, at: &Address) {
        tracing::error!(document = %at, "a linked cluster has another view of the same version");
        let shard = self.node.shard_of(&at.collection, &at.key);
        let (context, recorder) = Recorder::attach(self.documents.context(shard));
        let (rows, key) = (shard.state.store(), at.key.clone());
        let Some(collection) = context.catalog.collection(&at.collection).cloned() else { return };
        let Some(digest) = context.catalog.digest(&collection.policy) else { return };
        let job = move || {
            let (working, _) = WorkingDocument::load(&rows, &context, &collection, &key, None).ok()?;
            // Only the calls matter here, also if they fail.
            let _ = diverges(&context, &collection, &working);
            Some((working.head()?.version, inputs(&working, &recorder)))
        };
        if let Some(Some((version, inputs))) = self.documents.evaluator().run([digest].into(), 0, job).await {
            self.keep_inputs(&at.collection, digest, version, &inputs);
        }
    }

    /// Saves each input of the plugin as a file for `skerry plugin try`.
    fn keep_inputs(&self, name: &CollectionName, digest: PluginDigest, version: VersionId, inputs: &[Value]) {
        let Some(folder) = &self.audit.options.inputs else { return };
        let write = |(call, input): (usize, &Value)| -> std::io::Result<()> {
            std::fs::create_dir_all(folder)?;
            if std::fs::read_dir(folder)?.count() >= AUDIT_INPUTS_MAX {
                return Ok(());
            }
            let digest = digest.to_string();
            let suffix = if call == 0 { String::new() } else { format!("-{}", call + 1) };
            let path = folder.join(format!("{name}-{}-{version}{suffix}.json", &digest[..16]));
            tracing::error!(path = %path.display(), "saved the input of the plugin: run it with skerry plugin try");
            std::fs::write(path, format!("{input:#}\n"))
        };
        if let Err(error) = inputs.iter().enumerate().try_for_each(write) {
            tracing::error!(%error, "the input of the plugin could not be saved");
        }
    }
}

/// The plugin's inputs for a document whose view was just computed, each in the format of an example file.
fn inputs(working: &WorkingDocument, recorder: &Recorder) -> Vec<Value> {
    match working.document().map(|document| document.state()) {
        Some(Ok(Some(state))) => vec![json!({ "state": hex::encode(state) })],
        _ => recorder.take().iter().map(|input| json!(input)).collect(),
    }
}
