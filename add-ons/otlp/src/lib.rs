//! Turns the logs and spans of OpenTelemetry into records. The protocol is
//! [OTLP](https://opentelemetry.io/docs/specs/otlp).
//!
//! ```text
//!   body ─▶ framing ─┬─ JSON ─▶ json ─┐
//!           (gRPC,   │                ▼
//!            zstd)   └─────────▶ Protobuf ─▶ OtlpBatch ─▶ store ─▶ IngestOutcome ─▶ response
//!                                         (keys and documents)
//! ```
//!
//! A request is converted as a whole before any record is written, so a malformed one stores nothing. Its keys depend
//! only on its content and a secret of the database, so a repeated one stores nothing new, if it has times. [`trace`]
//! reads the records of one trace back, and [`export`] writes requests for other receivers.
//!
//! Protobuf is read field by field (`wire.rs`). A generated decoder would build all messages before their number can
//! be checked, and would refuse the whole request for one deep value or one invalid character.
//!
//! ```
//! use blockdb_otlp::{Encoding, OtlpBatch, Signal};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! # let db = blockdb::Db::open(dir.path())?;
//! let body = br#"{"resourceLogs": [{"scopeLogs": [{"logRecords": [{"timeUnixNano": "1"}]}]}]}"#;
//! for _ in 0..2 {
//!     let batch = OtlpBatch::read(Signal::Logs, Encoding::Json, body)?;
//!     blockdb_otlp::prepare_collection(&db, db.database(), "logs")?;
//!     blockdb_otlp::store_batch(&db.collection("logs"), db.database(), batch)?;
//! }
//! assert_eq!(db.collection("logs").count()?, 1);
//! # Ok::<(), blockdb::Error>(())
//! ```

mod batch;
mod cow_value;
pub mod export;
mod fields;
pub mod framing;
mod ingest;
mod json;
pub mod limits;
mod protocol;
mod records;
mod schema;
pub mod trace;
mod values;
mod wire;

#[cfg(test)]
mod tests;

pub use batch::OtlpBatch;
pub use ingest::{IngestOutcome, prepare_collection, store_batch};
pub use protocol::{Encoding, Signal};
