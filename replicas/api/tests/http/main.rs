//! Tests of the HTTP contract with documents in memory.

#[cfg(test)]
mod bulk;
#[cfg(test)]
mod client;
#[cfg(test)]
mod dispatch;
#[cfg(test)]
mod guard;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod routes;
