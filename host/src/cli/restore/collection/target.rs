//! One collection of a restore: what would stop it, and the steps before and after its documents.

use futures::stream::{self, StreamExt as _};
use serde_json::Map;
use skerry_api::cli::Output;
use skerry_api::client::Client;
use skerry_api::lifecycle::ExpiryStatus;
use skerry_api::settings::Settings;
use skerry_model::document::View;
use skerry_model::policy::{Policy, World};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Consistency, Moment};
use skerry_model::{CollectionName, Nonce, PluginDigest, PluginName};
use skerry_schema::Schema;

use super::differences::{Difference, Differences};
use super::erased::Erased;
use super::past::Past;
use super::report::{Documents, Report};
use super::writer::Writer;
use super::{Error, Surroundings, Wanted, compat, has_kind};
use crate::cli::expiry;

pub(super) struct Target<'a> {
    client: &'a Client,
    output: Output,
    past: &'a Past<'a>,
    pub(super) name: &'a CollectionName,
    /// The collection that gets the documents.
    pub(super) written: &'a CollectionName,
    only_missing: bool,
    pub(super) is_missing: bool,
    /// The settings that `written` has after the restore.
    settings: Settings,
    setup: Setup,
    /// The plugin of a missing collection, if only the archive has it.
    missing_plugin: Option<PluginName>,
    was_open: bool,
    /// The id under which transactions are kept out.
    fence: Option<Nonce>,
    erased: Erased,
}

/// How a collection gets its settings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    /// It keeps the present ones.
    Keep,
    /// It gets the old ones in the step that begins the restore with this id.
    AtOnce(Nonce),
    /// It gets the old ones as `compat.rs` describes.
    OneByOne(Nonce),
}

impl<'a> Target<'a> {
    /// Fails if anything would stop the restore. Changes nothing.
    pub(super) async fn examine(
        Surroundings { client, output, random }: Surroundings<'a>,
        past: &'a Past<'a>,
        name: &'a CollectionName,
        wanted: &'a Wanted,
    ) -> Result<Self, Error> {
        let into = wanted.into.as_ref();
        let written = into.unwrap_or(name);
        let mut old = past.settings(name).await?;
        // A cluster has only one inbox.
        old.options.inbox.take_if(|_| into.is_some());
        let present = match client.settings(written, None).await {
            Err(error) if has_kind(&error, ProblemKind::CollectionNotFound) => None,
            found => Some(found?),
        };
        let open = if present.is_some() { client.restore_of(written).await? } else { None };
        let mut target = Self {
            client,
            output,
            past,
            name,
            written,
            only_missing: into.is_some(),
            is_missing: present.is_none(),
            settings: present.unwrap_or_else(|| old.clone()),
            setup: Setup::Keep,
            missing_plugin: None,
            was_open: open.is_some(),
            fence: None,
            erased: Erased::read(client, past, name, written).await?,
        };
        target.missing_plugin = target.check_policy(&old.options.policy).await?;
        target.check_inbox().await?;
        let id = Nonce::from_bytes(random.id());
        let gets_settings =
            target.is_missing || open.is_some_and(compat::needs_settings) || target.is_just_created(&old).await?;
        // An earlier run has checked the documents, or has set this schema itself.
        let has_passed = target.was_open && target.settings.schema == old.schema;
        target.check_documents(gets_settings || has_passed).await?;
        if gets_settings {
            target.setup = match compat::is_older(client).await {
                Ok(true) => Setup::OneByOne(compat::needing_settings(id)),
                Ok(false) => Setup::AtOnce(id),
                Err(error) if !has_kind(&error, ProblemKind::NotAllowed) => return Err(error.into()),
                Err(_) if wanted.is_preview => Setup::AtOnce(id),
                Err(_) => return Err(Error::NeedsAdmin { name: written.clone() }),
            };
            target.settings = Settings { options: target.settings.options, ..old.clone() };
        }
        target.warn_about_settings(&old);
        target.fence = match target.setup {
            Setup::AtOnce(id) | Setup::OneByOne(id) => Some(id),
            // A restore into another collection undoes no transaction. But only a fence pauses an expiry.
            Setup::Keep => (into.is_none() || target.was_open || target.settings.expiry.is_some()).then_some(id),
        };
        Ok(target)
    }

    fn warn_about_settings(&self, old: &Settings) {
        let name = self.written;
        let Settings { schema, indexes, rule, expiry, reviewers, options: _ } = &self.settings;
        let lacking = [
            ("schema", old.schema.is_some() && schema.is_none()),
            ("indexes", !old.indexes.is_empty() && indexes.is_empty()),
            ("write rule", old.rule.is_some() && rule.is_none()),
            ("expiry", old.expiry.is_some() && expiry.is_none()),
            ("reviewers", old.reviewers.is_some() && reviewers.is_none()),
        ];
        let lacking = Vec::from_iter(lacking.into_iter().filter(|(_, lacks)| *lacks).map(|(setting, _)| setting));
        if !lacking.is_empty() && !self.only_missing {
            let lacking = lacking.join(", ");
            self.output.warn(&format!("{name} keeps its present settings, and lacks these old ones: {lacking}"));
        }
        if let Setup::OneByOne(_) = self.setup {
            self.output.warn(&format!(
                "not all nodes are upgraded, so {name} returns without an expiry, and takes any write until its documents are back"
            ));
        }
    }

    /// Checks that the documents can get their old values. Returns the plugin that must be deployed first.
    async fn check_policy(&self, old: &Policy) -> Result<Option<PluginName>, Error> {
        let policy = &self.settings.options.policy;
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
        if !self.is_missing || self.settings.options.inbox.is_none() {
            return Ok(());
        }
        let other = self.client.collections().await?.collections.into_iter().find(|it| it.spec.inbox.is_some());
        other.map_or(Ok(()), |other| Err(Error::Inbox { name: self.name.clone(), other: other.name }))
    }

    /// Whether an administrator restores an empty collection that has only its old options, and lacks other old settings.
    async fn is_just_created(&self, old: &Settings) -> Result<bool, Error> {
        let present = Past { client: self.client, moment: None };
        if self.settings == *old
            || self.settings != Settings::bare(old.options.clone())
            || present.documents(self.written).boxed().next().await.transpose()?.is_some()
        {
            return Ok(false);
        }
        // This request changes nothing, and needs the right admin.
        match self.client.try_schema(self.written, &Map::new(), None).await {
            Err(error) if has_kind(&error, ProblemKind::NotAllowed) => Ok(false),
            tried => Ok(tried.map(|_| true)?),
        }
    }

    /// Checks that the old documents are still there, and that a schema which stays takes them.
    async fn check_documents(&self, skips_schema: bool) -> Result<(), Error> {
        let Some(schema) = self.settings.schema.as_ref().filter(|_| !skips_schema) else {
            return Ok(self.past.documents(self.name).boxed().next().await.transpose().map(drop)?);
        };
        let schema = Schema::compiled(&View::of(schema)?)?;
        let (mut differences, mut refused, mut first) = (self.differences(true), Documents::default(), None::<Problem>);
        while let Some(difference) = differences.next().await? {
            let (old, new) = match &difference {
                _ if self.erased.covers(&difference) => continue,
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

    /// Gives the collection its old settings, with their plugins. Creates it if it is missing.
    pub(super) async fn prepare(&self) -> Result<(), Error> {
        if let (Some(name), Policy::Plugin { pinned, .. }) = (&self.missing_plugin, &self.settings.options.policy) {
            let digest = pinned.unwrap_or(self.past.client.plugin(name).await?.active);
            // An earlier collection of this restore may have brought it.
            let present = self.client.plugin(name).await.ok();
            if present.is_none_or(|plugin| plugin.versions.iter().all(|version| version.digest != digest)) {
                self.deploy(name, digest).await?;
            }
        }
        if let Some(plugin) = self.settings.rule.as_ref().filter(|_| self.setup != Setup::Keep)
            && self.client.plugin(plugin).await.is_err_and(|error| has_kind(&error, ProblemKind::PluginNotFound))
        {
            self.deploy(plugin, self.past.client.plugin(plugin).await?.active).await?;
        }
        match self.setup {
            Setup::Keep => Ok(()),
            Setup::AtOnce(id) if self.only_missing => {
                Ok(self.client.restore_settings(self.written, &self.settings, id, None).await?)
            }
            Setup::AtOnce(id) => {
                self.client.restore_settings(self.written, &self.settings, id, self.erased.born()).await?;
                Ok(self.erased.repeat_foreign(self.client, self.written).await?)
            }
            Setup::OneByOne(id) => compat::begin(self.client, self.written, &self.settings, id).await,
        }
    }

    async fn deploy(&self, name: &PluginName, digest: PluginDigest) -> Result<(), Error> {
        let component = self.past.client.plugin_component(name, &digest).await?;
        Ok(self.client.deploy(name, component).await.map(drop)?)
    }

    /// Writes the old documents, or only compares them.
    pub(super) async fn restore(&self, is_preview: bool) -> Result<Report, Error> {
        let client = self.fence.into_iter().fold(self.client.clone(), Client::restoring);
        let writer = Writer {
            client: &client,
            output: self.output,
            target: self.written,
            source: (self.past, self.name),
            policy: self.settings.options.policy.clone(),
            has_template: self.settings.options.template.is_some(),
            only_missing: self.only_missing,
            erased: &self.erased,
            is_preview,
        };
        writer.undo_all(self.differences(!(self.is_missing && is_preview))).await
    }

    /// Lets transactions in again.
    pub(super) async fn end(&self) -> Result<(), Error> {
        let Some(id) = self.fence else { return Ok(()) };
        Ok(self.client.end_restore(self.written, Some(id)).await?)
    }

    /// Completes the settings once all documents are back, and warns of an expiry that does not run.
    pub(super) async fn finish(&self) -> Result<(), Error> {
        let name = self.written;
        if let Setup::OneByOne(_) = self.setup {
            compat::finish(self.client, name, &self.settings).await?;
        }
        self.end().await?;
        if let Some(rule) = &self.settings.expiry {
            let described = expiry::describe(rule);
            let state = match self.client.expiry(name).await {
                Ok(ExpiryStatus { expiry: Some(_), paused: None, .. }) => return Ok(()),
                Ok(ExpiryStatus { expiry: None, .. }) => "was not restored",
                Ok(_) | Err(_) => "is paused, because it could delete the restored documents at once",
            };
            self.output.warn(&format!(
                "the expiry of {name} ({described}) {state}: check the documents, and then run skerry collection set-expiry"
            ));
        }
        Ok(())
    }
}
