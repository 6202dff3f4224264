//! Lets all unoptimised builds share their dependencies. These packages have no code, and no product depends on them.
//!
//! Cargo enables the features of a dependency by the selected packages, and compiles it again for each set of features, with
//! all crates above it. So the tests of each crate depend on one of these packages, which asks for the features that the
//! whole workspace enables. There are three, so that small builds stay small: `base`, `engine` and `all`. Each includes the
//! one before. A test in `xtask/src/workspace.rs` names the features that are missing.
