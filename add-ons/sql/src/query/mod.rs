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

pub mod array_literal;
mod builtin;
mod column_names;
mod copy;
mod dialect;
mod empty_pruning;
mod engine;
mod functions;
mod interrupt;
mod parse;
mod request;
mod request_control;
mod rows;
mod session;
mod settings;
mod system_functions;
mod tool_queries;
mod typed;

pub use copy::{CopyFormat, CopyOptions};
pub use engine::QueryEngine;
pub use parse::SqlCommand;
pub use request_control::RequestControl;
pub use rows::RowStream;
pub use session::{BoundParameter, Session, StatementResult, TransactionState};
