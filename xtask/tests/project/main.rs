//! Tests that read the project's own files: its pages and its sources. They need no build of the product.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test reads the project's own files.

mod benchmark_figures;
mod guarantees;
// No code may decide by the text of BlockDB's own messages.
mod message_independence;
mod pages;
mod reference;
mod sleeps;
mod source_tree;
