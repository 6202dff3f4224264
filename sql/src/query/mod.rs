//! Statements: from text to rows.
//!
//! ```text
//!   text ──parse──▶ Command ──session──▶ plan of DataFusion ──rows──▶ batches
//!                     └─ dialect: adapts the syntax tree      └─ watch: time limit and cancel requests
//! ```
//!
//! `request` and `system` replace lists and the functions of drivers. `tools` and `vacant` adapt catalogue queries.
//!
//! `typed` plans all other queries by the rules of PostgreSQL, with the functions of `builtin`.
//!
//! Only queries reach DataFusion. It has no file formats, no table factories and no temporary files.

mod builtin;
mod copy;
mod dialect;
mod engine;
mod functions;
mod interrupt;
pub mod list;
mod names;
mod parse;
mod request;
mod rows;
mod session;
mod settings;
mod system;
mod tools;
mod typed;
mod vacant;
mod watch;

pub use copy::{CopyFormat, CopyOptions};
pub use engine::Engine;
pub use parse::Command;
pub use rows::Rows;
pub use session::{Answer, Parameter, Session, Status};
pub use watch::Watch;
