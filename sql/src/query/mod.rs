//! Statements: from text to rows.
//!
//! ```text
//!   text ──parse──▶ Command ──session──▶ plan of DataFusion ──rows──▶ batches
//!                     └─ dialect: adapts the syntax tree      └─ watch: time limit and cancel requests
//! ```
//!
//! Only queries reach DataFusion. It has no file formats, no table factories and no temporary files.

mod arithmetic;
mod dialect;
mod engine;
mod functions;
mod interrupt;
mod json;
mod parse;
mod rows;
mod session;
mod settings;
mod times;
mod tools;
mod watch;

pub use engine::Engine;
pub use parse::Command;
pub use rows::Rows;
pub use session::{Answer, Parameter, Session, Status};
pub use watch::Watch;
