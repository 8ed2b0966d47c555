//! The compiled plugins of a process, by runtime profile and digest. Core and edge both use this cache.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use skerry_model::PluginDigest;

use crate::component::CompiledPlugin;
use crate::engine::Runtime;
use crate::error::Error;
use crate::limits::PLUGINS_COMPILED_MAX;
use crate::profile::RuntimeProfile;

/// At most [`PLUGINS_COMPILED_MAX`] compiled plugins. A plugin that is dropped from the cache still works where it is
/// in use.
#[derive(Debug)]
pub struct Plugins {
    runtime: Runtime,
    /// By the name of the profile. A runtime starts when a plugin needs it.
    runtimes: Mutex<BTreeMap<String, Runtime>>,
    compiled: Cache<(String, PluginDigest), CompiledPlugin>,
}

impl Plugins {
    #[must_use]
    pub fn new(runtime: Runtime) -> Self {
        let runtimes = Mutex::new([(runtime.profile.name.clone(), runtime.clone())].into());
        Self { runtime, runtimes, compiled: Cache::new(PLUGINS_COMPILED_MAX) }
    }

    #[must_use]
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// The runtime for a profile. It has the back end and the counters of [`Self::runtime`].
    ///
    /// # Errors
    /// [`Error::UnknownProfile`], or as [`Runtime::new`].
    pub fn runtime_under(&self, profile: &str) -> Result<Runtime, Error> {
        let mut runtimes = self.runtimes.lock();
        if !runtimes.contains_key(profile) {
            let known =
                RuntimeProfile::named(profile).ok_or_else(|| Error::UnknownProfile { profile: profile.to_owned() })?;
            runtimes.insert(profile.to_owned(), self.runtime.under(known)?);
        }
        Ok(runtimes[profile].clone())
    }

    /// A version, if it is already compiled under the profile of [`Self::runtime`].
    #[must_use]
    pub fn compiled(&self, digest: PluginDigest) -> Option<CompiledPlugin> {
        self.compiled_under(&self.runtime.profile.name, digest)
    }

    /// Like [`Self::compiled`], under any profile.
    #[must_use]
    pub fn compiled_under(&self, profile: &str, digest: PluginDigest) -> Option<CompiledPlugin> {
        self.compiled.get(&(profile.to_owned(), digest))
    }

    /// A version, compiled now if necessary. `load` returns its component, or `None` if that is not stored here.
    /// Compiling blocks for tens of milliseconds up to seconds. Threads that need the same version wait until one of
    /// them has compiled it.
    ///
    /// # Errors
    /// [`Error`]. Errors are not cached, so the next caller tries again.
    pub fn get(&self, digest: PluginDigest, load: impl FnOnce() -> Option<Bytes>) -> Result<CompiledPlugin, Error> {
        self.get_under(&self.runtime.profile.name, digest, load)
    }

    /// Like [`Self::get`], under the profile with which the version was deployed.
    ///
    /// # Errors
    /// [`Error`].
    pub fn get_under(
        &self,
        profile: &str,
        digest: PluginDigest,
        load: impl FnOnce() -> Option<Bytes>,
    ) -> Result<CompiledPlugin, Error> {
        self.compiled.get_or_insert_with(&(profile.to_owned(), digest), || {
            let component = load().ok_or(Error::NotStored { digest })?;
            let found = PluginDigest::of(&component);
            if found != digest {
                return Err(Error::Digest { expected: digest, found });
            }
            self.runtime_under(profile)?.compile(&component)
        })
    }
}
