//! Tests that read the project's own files: its pages, its wording, and what it has promised. They need no build of the
//! product.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test reads the project's own files.

mod figures;
mod guarantees;
mod messages;
mod pages;
mod promises;
mod sleeps;
mod tree;
mod wording;
