//! The plugins that `skerry plugin new` wrote in earlier releases still compile, and keep the laws. Never adapt
//! them to a change of the SDK.

#[cfg(test)]
mod asking_resolver;
#[cfg(test)]
mod document_resolver;
#[cfg(test)]
mod merge_policy;
#[cfg(test)]
mod resolver;
#[cfg(test)]
mod write_rule;
