//! BlockDB: an append-only document database that proves its records with a signed Merkle log.
//!
//! Every record is a leaf of a Merkle log. Batches of records are sealed into hash-chained blocks.
//! All stored data can be hashed again and verified at any time.
//!
//! ```
//! # let dir = tempfile::tempdir().unwrap();
//! use blockdb::{CollectionOptions, Db, doc};
//!
//! let db = Db::open(dir.path().join("data"))?;
//! let events = db.create_collection("events", CollectionOptions::new().revisions(true))?;
//! events.insert(("e-1", doc! { "user": "u1", "amount_cents": 1200 }))?;
//! events.put("e-1", doc! { "user": "u1", "amount_cents": 1300 }, Some(1))?;
//!
//! let record = events.get("e-1")?.expect("inserted above");
//! assert_eq!((record.revision, events.history("e-1")?.len()), (2, 2));
//! for record in events.scan_prefix("e-") {
//!     println!("{}", record?.to_json());
//! }
//! assert!(db.verify(&Default::default(), &|_, _| {})?.is_clean());
//! db.close()?;
//! # Ok::<(), blockdb::Error>(())
//! ```
//!
//! `docs/architecture.md` describes the modules.

pub mod access;
pub mod api;
#[cfg(test)]
#[cfg_attr(explored, allow(dead_code))]
mod cases;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod collection;
pub mod database;
pub mod disk;
pub mod document;
pub mod error;
#[cfg(all(feature = "cluster", feature = "client"))]
pub mod groups;
pub mod host;
pub mod ledger;
pub mod limits;
pub mod log;
pub mod proof;
pub mod shard;
pub mod table;
pub mod text;
pub mod transaction;

#[cfg(all(test, explored))]
mod schedules;

pub use api::operation::erasure::{DueRecords, Erased, HoldInfo};
pub use api::{
    AgainstReport, BlockInfo, BulkError, BulkResult, Checked, Collection, CollectionInfo,
    CommitInfo, Cosigned, Db, Event, Events, Explain, Find, FindQuery, IndexInfo, InsertMany,
    IntoFilter, IntoItem, KeyBounds, Keyed, LogBound, Observed, OperationList, OperationResult,
    OperationResults, Page, Place, Record, RecordRef, Records, RequestId, Scan, SchemaInfo,
    Stopper, Transaction, TransactionCollection, TransactionFind, Trust, VerifiedLeaf,
    VerifiedLeaves, Watch, Witness, WitnessReply, WrittenInfo, check, check_with, unpack,
};
#[cfg(feature = "client")]
pub use api::{ConnectOptions, Reads, aio};
pub use collection::CollectionOptions;
pub use collection::query::{Aggregate, Period};
pub use database::backup::BackupReport;
pub use database::encrypt::EncryptionStatus;
pub use database::erase::EraseOptions;
pub use database::export_tlog::TlogExport;
pub use database::keep::Keep;
pub use database::keyring::KeySource;
pub use database::model::IndexOptions;
pub use database::proofs::ProveOptions;
pub use database::repair::RepairReport;
pub use database::restore::{RestoreReport, RestoredCollection, restore, restore_at};
pub use database::schedule::ScheduledBackups;
pub use database::subjects::{ErasedFrom, ErasureEntry, SubjectReport};
pub use database::verify::{
    ErasedBy, Fault, Interrupted, VerifiedCollection, VerifyOptions, VerifyReport,
};
pub use database::{Options, RecoveryReport};
pub use disk::encryption::MasterKey;
pub use document::{Document, DocumentRef, Object, Timestamp, Value};
pub use error::{Code, Error, Result, Violation};
pub use shard::environment::{Durability, Tuning};
pub use transaction::{ErasedRevisions, OnError, TransactionOptions, TransactionState};
