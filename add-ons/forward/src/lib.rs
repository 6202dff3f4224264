//! Sends the records of collections to a URL, as OTLP logs or as JSON lines. This crate is experimental.
//!
//! An *event* is a record, or a notice about an erasure or a refused record. Each event is delivered at least once and
//! in the order of the commit times, or [`Progress`] logs and counts that it was not.
//!
//! ```text
//!   the feed of each collection ─▶ Batch ─▶ Destination
//!                      ▲                    │ accepted
//!                      └───── cursors ◀─────┘
//!                                │ every few seconds
//!                                ▼
//!                   the collection `blockdb-forward`
//! ```
//!
//! The log of a collection is the only queue. Each attempt reads its batch again, so a destination that is away needs
//! no memory, and never gets a document that was erased while it was away.
//!
//! The cursors are records of an ordinary collection. So all nodes of a cluster and all backups have them, and earlier
//! versions can read them.
//!
//! The crate starts no thread. Its host calls [`Forwarder::step`], and waits as long as the result says.

mod batch;
mod catalog;
mod delivery;
mod destination;
mod erasures;
mod event;
mod forwarder;
mod http;
mod progress;
mod settings;
mod source;
mod state;
mod streams;
#[cfg(test)]
mod tests;

pub use destination::{Destination, Outcome};
pub use forwarder::{Forwarder, oldest_overdue_event};
pub use http::{HttpDestination, HttpSettings};
pub use progress::{Counts, NoteLevel, Problem, Progress, Status};
pub use settings::{Format, Selection, Settings};
pub use source::Source;
pub use state::{Recipient, STATE_COLLECTION, recipients};
