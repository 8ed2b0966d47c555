//! Errors: why a runtime cannot start, why a component is refused, and why a call has no result.

use skerry_model::PluginDigest;
use skerry_model::policy::PluginError;

use crate::limits::{FUNCTION_VALUES_MAX, REASON_BYTES_MAX};

/// A plugin's error that begins with this text reports a bug in the plugin, and is no refusal. The rest is the reason.
pub const FAILURE_MARK: &str = "\0failed:";

/// Why a runtime cannot start, or why a component is refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("runtime profile {profile} is for wasmtime {expected}, this is wasmtime {found}")]
    Wasmtime { profile: String, expected: u32, found: u32 },
    #[error("it needs runtime profile {profile}, which this release does not know: upgrade this program")]
    UnknownProfile { profile: String },
    #[error("the cost table of runtime profile {profile} has unknown, repeated or missing operators: {operators}")]
    OperatorCosts { profile: String, operators: String },
    /// Wasmtime refused the settings of the profile.
    #[error("runtime profile {profile} does not work here: {reason}")]
    Profile { profile: String, reason: String },
    #[error("cannot start the thread that stops plugin calls after their time limit")]
    Thread(#[source] std::io::Error),
    #[error("the component is {bytes} bytes, the limit is {max}")]
    TooLarge { bytes: usize, max: usize },
    /// Not a component, or one with WebAssembly features that the profile does not allow.
    #[error("not a WebAssembly component that may run here: {reason}")]
    Invalid { reason: String },
    #[error("the component has more than {max} core modules or core instances")]
    Modules { max: usize },
    #[error("a nested component may have only one instance: instantiate it once, in the component that defines it")]
    Reused,
    /// Compiling the component would take too much time.
    #[error("the component is too costly to compile: it has too many functions, or too many branches in them")]
    Code,
    /// Compiling a function would take too much memory.
    #[error(
        "function {function} of the component makes it too costly to compile: at branches and joins, it passes on more \
         than {FUNCTION_VALUES_MAX} locals and operands in total; split the function, or use fewer locals"
    )]
    Function {
        /// The index of the function in its module.
        function: u32,
    },
    #[error("the component imports {import}: a plugin may import nothing but types")]
    Import { import: String },
    #[error("the component does not export one of the worlds of skerry:plugin@1: {reason}")]
    World { reason: String },
    /// A function that describes the plugin failed.
    #[error("{function}() gave no answer: {reason}")]
    Describe { function: &'static str, reason: String },
    #[error("state-version() returns 0, but versions start at 1")]
    StateVersion,
    #[error("describe() asks for {found} paths, the limit is {max}")]
    Paths { found: usize, max: usize },
    #[error("describe() asks for {path:?}, which is not a JSON Pointer of at most {max} bytes")]
    Path {
        /// The first bytes of the path.
        path: String,
        max: usize,
    },
    /// The host lacks something, for example memory. The component itself may be fine.
    #[error("the component cannot run here now: {reason}")]
    Host { reason: String },
    #[error("plugin {digest} is not stored here")]
    NotStored { digest: PluginDigest },
    #[error("the component that is stored as plugin {expected} has another digest, {found}")]
    Digest { expected: PluginDigest, found: PluginDigest },
}

/// Why a call has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The plugin returned this error. Its text is cut at [`REASON_BYTES_MAX`].
    Refused(String),
    /// The plugin trapped, passed a limit or broke the contract. The same on every replica.
    Plugin(String),
    /// This host could not run the call.
    Host(String),
}

impl Failure {
    /// The failure that a plugin's error reports, if it begins with [`FAILURE_MARK`].
    pub(crate) fn reported(words: &str) -> Option<Self> {
        let reason = words.strip_prefix(FAILURE_MARK)?.trim_start();
        Some(Self::Plugin(beginning(reason, REASON_BYTES_MAX).to_owned()))
    }

    /// The error for a failed call of `function`, which describes the plugin.
    pub(crate) fn of(self, function: &'static str) -> Error {
        match self {
            Self::Refused(reason) | Self::Plugin(reason) => Error::Describe { function, reason },
            Self::Host(reason) => Error::Host { reason },
        }
    }

    /// The error for a failed call to the plugin `digest`.
    pub(crate) fn by(self, digest: PluginDigest) -> PluginError {
        match self {
            Self::Refused(reason) => PluginError::Refused { reason },
            Self::Plugin(reason) => PluginError::Plugin { digest, reason },
            Self::Host(reason) => PluginError::Host { digest, reason },
        }
    }
}

/// The first `bytes` bytes of a text, or fewer, so that no character is cut.
pub(crate) fn beginning(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
