//! Enables the feature `testing` of `holdfast-core` for the whole workspace, so that `cargo build` and `cargo test` share one
//! build of the core. This package is empty because every change of the core rebuilds it.
