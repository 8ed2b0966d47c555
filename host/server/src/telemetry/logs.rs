//! The log filter of the `skerry` program.

/// Environment variable with the log filter, for example `info,skerry_host::node=debug`.
pub const FILTER_VARIABLE: &str = "SKERRY_LOG";

/// The crates whose modules `skerry_host` re-exports. The target of an event begins with the name of its crate.
const CRATES: [&str; 4] = ["skerry_host_shard", "skerry_host_node", "skerry_host_services", "skerry_host_server"];

/// Starts logging, with the filter `default` if the variable is not set. Does nothing if logging has already started.
pub fn begin(default: &str, json: bool) {
    let chosen = std::env::var(FILTER_VARIABLE).ok().map(|chosen| for_all_crates(&chosen));
    skerry_api::cli::logs::begin_with(chosen.as_deref(), &for_all_crates(default), json);
}

/// Lets a directive for `skerry_host::MODULE` apply to that module, whichever crate has it.
fn for_all_crates(filter: &str) -> String {
    let mut filters = CRATES.map(|name| filter.replace("skerry_host::", &format!("{name}::"))).to_vec();
    filters.push(filter.to_owned());
    filters.join(",")
}
