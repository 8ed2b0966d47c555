//! Clusters that other machines can reach: who may do what, and how certificates are used. Real processes on loopback.

#[cfg(test)]
#[path = "../peers/automerge_repo/client.rs"]
#[expect(dead_code, reason = "shared with the tests of peers")]
mod automerge_client;
#[cfg(test)]
mod certificates;
#[cfg(test)]
mod clocks;
#[cfg(test)]
mod conditions;
#[cfg(test)]
mod downloads;
#[cfg(test)]
mod enrolment;
#[cfg(test)]
mod environment;
#[cfg(test)]
mod folders;
#[cfg(test)]
mod guarded;
#[cfg(test)]
mod issuers;
#[cfg(test)]
mod journals;
#[cfg(test)]
mod links;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod logs;
#[cfg(test)]
mod machines;
#[cfg(test)]
mod manifests;
#[cfg(test)]
mod monitoring;
#[cfg(test)]
mod nginx;
#[cfg(test)]
mod openapi;
#[cfg(test)]
mod profiles;
#[cfg(test)]
mod queries;
#[cfg(test)]
mod released;
#[cfg(test)]
mod revocation;
#[cfg(test)]
mod rights;
#[cfg(test)]
mod s3;
#[cfg(test)]
mod service;
#[cfg(test)]
mod silent;
#[cfg(test)]
mod streams;
// Release builds cannot imitate the next release.
#[cfg(test)]
#[cfg(debug_assertions)]
mod upgrade;
#[cfg(test)]
mod web_proxy;
