//! The runs of maps as files: building them from a ledger, proving windows of them, and auditing statements.
//! `proof/answer` has the terms and the hashes, and `shard/maps` decides when a database builds which run.
//!
//! ```text
//!   ledger ──▶ sorted pieces ──┬─merge─▶ run ──▶ pages of an answer
//!            smaller runs ─────┘          └────▶ root of the map ──▶ statement, or its audit
//! ```
//!
//! A run follows from the log, its definition and its leaves. So no manifest names the files, each replica builds its own, and
//! deleting one is always safe. A file never changes. Its name counts the erased records that it leaves out.

pub mod audit;
mod build;
mod entries;
mod evaluate;
mod folder;
mod pages;
mod prove;
mod reader;
mod run;
mod writer;

pub use build::{Builder, stated};
pub use entries::{Batch, Facts};
pub use evaluate::{Comparison, Expected};
pub use folder::{FOLDER, Folder};
pub use prove::{MapProver, show, types_line};
pub use reader::Scan;
pub use run::{Footer, Run};
pub use writer::Writer;
