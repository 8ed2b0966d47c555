//! For whom a server works: a token, an enrolled edge, a user, or all users who have the same value of their issuer's tenant claim.
//!
//! The tenant is a property of the running task, because pools lie deep below functions that know nothing of senders. The HTTP server
//! sets it for a request and its response, and a node for a request of its peer. Code that spawns a task for a request passes it on
//! with [`Tenant::carry`]. All other tasks work for the server itself, which is one more tenant.

use std::fmt;
use std::sync::{Arc, LazyLock};

#[cfg(not(target_family = "wasm"))]
tokio::task_local! {
    static CURRENT: Tenant;
}

/// Tenants with the same name share one account in each pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenant(Arc<str>);

impl Tenant {
    /// Logs show the `name`, such as `the token backend`.
    #[must_use]
    pub const fn named(name: Arc<str>) -> Self {
        Self(name)
    }

    #[must_use]
    pub const fn name(&self) -> &Arc<str> {
        &self.0
    }

    #[must_use]
    pub fn current() -> Self {
        static SERVER: LazyLock<Tenant> = LazyLock::new(|| Tenant("this server".into()));
        Self::of_request().unwrap_or_else(|| SERVER.clone())
    }
}

#[cfg(not(target_family = "wasm"))]
impl Tenant {
    /// `None` while the server works for itself.
    #[must_use]
    pub fn of_request() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    pub fn sync_scope<T>(self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, work)
    }

    /// Lets `work` keep the current tenant in another task.
    pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
        Self::current().scope(work)
    }
}

/// An edge in JavaScript serves only its own application.
#[cfg(target_family = "wasm")]
impl Tenant {
    const fn of_request() -> Option<Self> {
        None
    }

    pub const fn carry<F: Future>(work: F) -> F {
        work
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
