//! The Rust names that programs for versions 0.1 and 0.2 rely on. The test is that these files compile.
//!
//! Never rename anything here. If a public type or module gets a better name or place, keep the old one as a
//! `#[doc(hidden)]` alias. A renamed method keeps its old name in the module `legacy_api` of its crate. Fields, variants
//! and the items of traits keep their names.

mod generic_members;
#[macro_use]
mod members;
mod members_of_0_2;
mod paths;
mod paths_of_0_2;
