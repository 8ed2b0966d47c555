//! Compares Skerry's edges with automerge-repo, in one run on this machine, and tries them with real data. The tests
//! check no times. Queries are compared with MongoDB and SQLite.

#[cfg(test)]
mod automerge_repo;
#[cfg(test)]
mod crowd;
#[cfg(test)]
mod figures;
#[cfg(test)]
mod flood;
#[cfg(test)]
mod friends;
#[cfg(test)]
mod long_lived;
#[cfg(test)]
mod mongodb;
#[cfg(test)]
mod sqlite;
