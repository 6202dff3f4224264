//! Follows the tables of a PostgreSQL database, and compares them with their history.
//!
//! [`follow`] stores each row as a record and each change as a revision, by logical replication. [`compare`] finds rows that
//! were changed without the stream. `docs/guides/postgres.md` describes both, and `docs/internals/decisions/sources.md` gives
//! the reasons.
//!
//! | module | purpose |
//! |---|---|
//! | [`client`], [`values`], `pgoutput` | the protocol, the values of columns, and the messages of the stream |
//! | `source` | PostgreSQL's settings, tables, publication, slot and snapshots |
//! | `history` | keys and documents of rows, and the journal: the collection with the follower's state |
//! | `follow`, `compare` | the two operations |
//!
//! ```no_run
//! use std::sync::atomic::AtomicBool;
//! use blockdb_postgres::{FollowerProgress, Settings, client::Address, follow};
//!
//! let db = blockdb::Db::open("history")?;
//! let settings = Settings::new(Address::parse("postgres://audit@localhost/shop")?, vec!["orders".into()]);
//! follow(&db, &settings, &FollowerProgress::new(|_, note| eprintln!("{note}")), &AtomicBool::new(false))?;
//! # Ok::<(), blockdb::Error>(())
//! ```

pub mod client;
mod compare;
mod exclusion_patterns;
mod follow;
mod history;
mod lsn;
mod pgoutput;
mod progress;
mod scoped_threads;
mod settings;
mod source;
pub mod values;

pub use compare::{Comparison, Difference, DifferenceKind, compare};
pub use follow::{RemovalReport, check, follow, followed_tables, remove};
pub use history::personal_data_marks::propagate_subject_marks;
pub use history::related_collections::related_collections;
pub use progress::{FollowerPhase, FollowerProgress, FollowerStatus, NoteLevel};
pub use settings::{Settings, split_names};
