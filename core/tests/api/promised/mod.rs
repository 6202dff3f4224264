//! The Rust names that programs for version 0.1 rely on. The test is that these files compile.
//!
//! Never rename anything here. If a public type or module gets a better name or place, keep the old one as a
//! `#[doc(hidden)]` alias. Fields, variants and methods keep their names.

mod members;
mod paths;
