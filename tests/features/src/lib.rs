//! Has no code. It gives dependencies the features that they have under `cargo test --workspace`, so that Cargo compiles them
//! once: as a dev-dependency for `cargo test -p CRATE`, and as a default member for `cargo run` and `cargo build`. `cargo install`
//! and the packages of a release do not have these features. `cargo xtask check` compares the features.
