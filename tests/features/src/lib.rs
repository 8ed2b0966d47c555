//! Has no code. As a dev-dependency it gives `cargo test -p CRATE` the features that the dependencies have under
//! `cargo test --workspace`, so that Cargo compiles them once. `cargo xtask check` compares the features.
