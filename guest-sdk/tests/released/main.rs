//! The plugins that `skerry plugin new` wrote in releases 0.1.0 and 0.2.0 still compile, and keep the laws. Never adapt
//! them to a change of the SDK.

#[cfg(test)]
mod merge_policy;
#[cfg(test)]
mod resolver;
