//! One collection of a restore: what would stop it, and the steps before and after its documents.

use futures::stream::{self, StreamExt as _};
use serde_json::{Map, Value};
use skerry_api::bodies::CollectionSpec;
use skerry_api::cli::Output;
use skerry_api::client::Client;
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Consistency, Moment};
use skerry_model::{CollectionName, Nonce, PluginName};
use skerry_schema::Schema;

use super::differences::{Difference, Differences};
use super::past::Past;
use super::report::{Documents, Report};
use super::writer::Writer;
use super::{Error, Surroundings, has_kind};

/// The id of a restore begins with this if the collection still needs its old schema, indexes and rule. So the next run knows it.
const NEEDS_SETTINGS: &[u8] = b"settings";

pub(super) fn needs_settings(id: Nonce) -> bool {
    id.as_bytes().starts_with(NEEDS_SETTINGS)
}

pub(super) struct Target<'a> {
    client: &'a Client,
    output: Output,
    past: &'a Past<'a>,
    pub(super) name: &'a CollectionName,
    /// The collection that gets the documents.
    pub(super) written: &'a CollectionName,
    only_missing: bool,
    spec: CollectionSpec,
    pub(super) is_missing: bool,
    /// The plugin of a missing collection, if only the archive has it.
    missing_plugin: Option<PluginName>,
    /// The old schema, indexes and rule. `None` if the collection keeps its present ones.
    settings: Option<Settings>,
    was_open: bool,
    /// The id under which transactions are kept out.
    fence: Option<Nonce>,
}

#[derive(Default, PartialEq)]
struct Settings {
    schema: Option<Map<String, Value>>,
    indexes: Vec<IndexDefinition>,
    rule: Option<PluginName>,
}

impl Settings {
    async fn of(past: &Past<'_>, name: &CollectionName) -> Result<Self, Error> {
        Ok(Self { schema: past.schema(name).await?, indexes: past.indexes(name).await?, rule: past.rule(name).await? })
    }
}

impl<'a> Target<'a> {
    /// Fails if anything would stop the restore. Changes nothing.
    pub(super) async fn examine(
        Surroundings { client, output, random }: Surroundings<'a>,
        past: &'a Past<'a>,
        (name, into): (&'a CollectionName, Option<&'a CollectionName>),
    ) -> Result<Self, Error> {
        let (old_spec, written) = (past.spec(name).await?, into.unwrap_or(name));
        let present = match client.collection(written).await {
            Err(error) if has_kind(&error, ProblemKind::CollectionNotFound) => None,
            found => Some(found?.spec),
        };
        // A cluster has only one inbox.
        let created = CollectionSpec { inbox: old_spec.inbox.clone().filter(|_| into.is_none()), ..old_spec };
        let open = if present.is_some() { client.restore_of(written).await? } else { None };
        let mut target = Self {
            client,
            output,
            past,
            name,
            written,
            only_missing: into.is_some(),
            is_missing: present.is_none(),
            spec: present.unwrap_or_else(|| created.clone()),
            missing_plugin: None,
            settings: None,
            was_open: open.is_some(),
            fence: None,
        };
        target.missing_plugin = target.check_policy(&created.policy).await?;
        target.check_inbox().await?;
        let old = Settings::of(past, name).await?;
        if old != Settings::default()
            && (target.is_missing || open.is_some_and(needs_settings) || target.is_just_created(&created).await?)
        {
            target.settings = Some(old);
        }
        target.check_documents().await?;
        let mut id = random.id();
        if target.settings.is_some() {
            id[..NEEDS_SETTINGS.len()].copy_from_slice(NEEDS_SETTINGS);
        }
        // A restore into another collection undoes no transaction.
        target.fence = (into.is_none() || target.settings.is_some()).then(|| Nonce::from_bytes(id));
        Ok(target)
    }

    /// Checks that the documents can get their old values. Returns the plugin that must be deployed first.
    async fn check_policy(&self, old: &Policy) -> Result<Option<PluginName>, Error> {
        let policy = &self.spec.policy;
        let Policy::Plugin { name, pinned } = policy else {
            if matches!(policy, Policy::Counter | Policy::Set) && policy != old {
                return Err(Error::OtherPolicy {
                    name: self.written.clone(),
                    policy: policy.to_string(),
                    old: old.to_string(),
                });
            }
            return Ok(None);
        };
        let (plugin, is_missing) = match self.client.plugin(name).await {
            Err(error) if has_kind(&error, ProblemKind::PluginNotFound) => (self.past.client.plugin(name).await?, true),
            found => (found?, false),
        };
        if plugin.world == World::MergePolicy {
            return Err(Error::NoWayBack { policy: policy.clone() });
        }
        if pinned.is_some_and(|pinned| plugin.versions.iter().all(|version| version.digest != pinned)) {
            return Err(Error::NoVersion { name: self.written.clone(), policy: policy.clone() });
        }
        Ok(is_missing.then(|| name.clone()))
    }

    async fn check_inbox(&self) -> Result<(), Error> {
        if !self.is_missing || self.spec.inbox.is_none() {
            return Ok(());
        }
        let other = self.client.collections().await?.collections.into_iter().find(|it| it.spec.inbox.is_some());
        other.map_or(Ok(()), |other| Err(Error::Inbox { name: self.name.clone(), other: other.name }))
    }

    /// Whether the collection is empty and has only its old options. An earlier run may have stopped right after creating it.
    async fn is_just_created(&self, created: &CollectionSpec) -> Result<bool, Error> {
        let present = Past { client: self.client, moment: None };
        if self.spec != *created
            || Settings::of(&present, self.written).await? != Settings::default()
            || present.documents(self.written).boxed().next().await.transpose()?.is_some()
        {
            return Ok(false);
        }
        // That run had the right admin, which this request needs too.
        match self.client.try_schema(self.written, &Map::new(), None).await {
            Err(error) if has_kind(&error, ProblemKind::NotAllowed) => Ok(false),
            tried => Ok(tried.map(|_| true)?),
        }
    }

    /// Checks that the old documents are still there, and that a schema which stays takes them.
    async fn check_documents(&self) -> Result<(), Error> {
        let present = Past { client: self.client, moment: None };
        let is_replaced = self.is_missing || self.settings.as_ref().is_some_and(|it| it.schema.is_some());
        let schema = if is_replaced { None } else { present.schema(self.written).await? };
        let Some(schema) = schema else {
            return Ok(self.past.documents(self.name).boxed().next().await.transpose().map(drop)?);
        };
        let schema = Schema::compiled(&View::of(&schema)?)?;
        let (mut differences, mut refused, mut first) = (self.differences(true), Documents::default(), None::<Problem>);
        while let Some(difference) = differences.next().await? {
            let (old, new) = match &difference {
                Difference::Changed { old, new } if !self.only_missing => (old, Some(&new.view)),
                Difference::Missing(old) => (old, None),
                Difference::Changed { .. } | Difference::Added(_) => continue,
            };
            if let Err(problem) = schema.check_write(new, Some(&old.view)) {
                refused.add(old.key.clone());
                first.get_or_insert(problem);
            }
        }
        first.map_or(Ok(()), |first| {
            Err(Error::Invalid { name: self.written.clone(), documents: refused.to_string(), first: first.detail })
        })
    }

    fn differences(&self, exists: bool) -> Differences {
        let new = match exists {
            true => self.client.scan_all(self.written, "", Consistency::AsOf(Moment("now".to_owned()))).boxed(),
            false => stream::empty().boxed(),
        };
        Differences::between(self.past.documents(self.name).boxed(), new)
    }

    /// Keeps transactions out. The collection must exist.
    pub(super) async fn fence(&self) -> Result<(), Error> {
        let Some(id) = self.fence else { return Ok(()) };
        Ok(self.client.begin_restore(self.written, id).await?)
    }

    /// Lets transactions in again, although nothing was restored. An earlier run may still need the fence.
    pub(super) async fn give_up(&self) -> Result<(), Error> {
        if self.was_open { Ok(()) } else { self.end().await }
    }

    /// Creates a missing collection, with its plugin and indexes.
    pub(super) async fn prepare(&self) -> Result<(), Error> {
        if let (Some(name), Policy::Plugin { pinned, .. }) = (&self.missing_plugin, &self.spec.policy) {
            let digest = pinned.unwrap_or(self.past.client.plugin(name).await?.active);
            // An earlier collection of this restore may have brought it.
            let present = self.client.plugin(name).await.ok();
            if present.is_none_or(|plugin| plugin.versions.iter().all(|version| version.digest != digest)) {
                self.client.deploy(name, self.past.client.plugin_component(name, &digest).await?).await?;
            }
        }
        if self.is_missing {
            self.client.put_collection(self.written, &self.spec).await?;
            self.fence().await?;
        }
        let Some(Settings { schema, indexes, rule }) = &self.settings else { return Ok(()) };
        // An earlier run may have set it already.
        if schema.is_some() && !self.is_missing {
            self.client.remove_schema(self.written).await?;
        }
        if let Some(plugin) = rule {
            if self.client.plugin(plugin).await.is_err_and(|error| has_kind(&error, ProblemKind::PluginNotFound)) {
                let digest = self.past.client.plugin(plugin).await?.active;
                self.client.deploy(plugin, self.past.client.plugin_component(plugin, &digest).await?).await?;
            }
            self.client.remove_rule(self.written).await?;
        }
        for index in indexes {
            self.client.create_index(self.written, index).await?;
        }
        Ok(())
    }

    /// Writes the old documents, or only compares them.
    pub(super) async fn restore(&self, is_preview: bool) -> Result<Report, Error> {
        let Self { client, output, written: target, only_missing, .. } = *self;
        let (policy, has_template) = (self.spec.policy.clone(), self.spec.template.is_some());
        let writer = Writer {
            client,
            output,
            target,
            source: (self.past, self.name),
            policy,
            has_template,
            only_missing,
            is_preview,
        };
        let report = writer.undo_all(self.differences(!(self.is_missing && is_preview))).await?;
        // Rule and schema come last, because they may refuse old documents.
        if let Some(plugin) = self.settings.as_ref().and_then(|it| it.rule.as_ref()).filter(|_| !is_preview) {
            client.set_rule(target, plugin).await?;
        }
        if let Some(schema) = self.settings.as_ref().and_then(|it| it.schema.as_ref()).filter(|_| !is_preview) {
            client.set_schema(target, schema).await?;
        }
        Ok(report)
    }

    pub(super) async fn end(&self) -> Result<(), Error> {
        let Some(id) = self.fence else { return Ok(()) };
        Ok(self.client.end_restore(self.written, Some(id)).await?)
    }
}
