//! Tests with real data.

#[cfg(test)]
mod retail;
#[cfg(test)]
mod subdivisions;
