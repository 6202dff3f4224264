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
//! | to | begin with |
//! |---|---|
//! | open a database, and declare its collections | [`Db`], [`Options`], [`Db::create_collection`] |
//! | write and read records | [`Collection`], [`doc!`], [`Model`] |
//! | search | [`Find`], [`Scan`], [`Aggregate`] |
//! | change several records together | [`Db::transaction`], [`Db::try_transaction`] |
//! | follow changes | [`Collection::changes`], [`Collection::watch`] |
//! | prove a record | [`Collection::prove`], [`check`] |
//! | do all this with `await` | [`aio`] |
//!
//! The feature `client` adds `Db::connect`, for a database on a server.
//!
//! Everything on these pages stays compatible in later releases. Items that they hide are for BlockDB's own server, command
//! and bindings.

// Some items are only for the tests of other crates, or for unit tests that the build of thread schedules leaves out. The
// build with the feature reports those that nothing uses.
#![cfg_attr(
    not(feature = "tested"),
    allow(dead_code, unused_imports, rustdoc::private_intra_doc_links)
)]

mod access;
// Programs use the exports below. This hides the module from the pages, but not from the lint for missing documentation.
#[cfg_attr(doc, doc(hidden))]
pub mod api;
mod archive;
mod backup;
#[cfg(test)]
mod cases;
mod checker;
#[cfg(feature = "client")]
mod client;
mod collection;
mod database;
mod disk;
mod embedded;
mod erasure;
mod followed;
mod host;
#[cfg(feature = "internals")]
#[cfg_attr(doc, doc(hidden))]
pub mod internals;
mod ledger;
mod limits;
mod lsm;
mod maps;
#[cfg(all(feature = "cluster", feature = "client"))]
mod multi_raft;
mod named_writes;
mod query;
#[cfg(feature = "cluster")]
mod raft;
mod schema;
mod shard;
mod transaction;
#[cfg_attr(doc, doc(hidden))]
pub mod unstable;
mod verify;
mod wal;

#[cfg(all(test, schedule_exploration))]
mod schedules;
mod sorting;

use blockdb_verifier::text;
#[doc(inline)]
pub use blockdb_verifier::{doc, document, error, proof};

#[doc(inline)]
pub use api::access as access_control;
#[cfg(not(schedule_exploration))]
#[doc(inline)]
pub use api::aio;
pub use api::answers::{
    CheckedAnswer, ErasedRevision, FindVerifiedOptions, ProveFindOptions, VerifiedCount,
    check_answer, check_answer_of,
};
pub use api::diff::{Change, ChangeKind, Diff, FieldChange};
pub use api::info::{MapInfo, SettingsInfo};
pub use api::operation::erased::ErasureInfo;
pub use api::operation::erasure::{DueRecords, Erased, HoldInfo};
#[doc(inline)]
pub use api::{
    AgainstReport, BlockInfo, BulkCause, BulkError, BulkResult, Checked, Collection,
    CollectionInfo, Commit, CommitInfo, Cosigned, Db, DeclaredCollection, Event, Events, Explain,
    FeedItem, FeedQuery, FeedScope, FieldChanges, Find, FindQuery, IndexInfo, InsertMany,
    IntoFilter, IntoItem, KeyBounds, KeyedDocument, LogBound, LogPosition, Model, ModelChange,
    ObservedCheckpoint, OperationList, OperationResult, OperationResults, Page, Record, RecordRef,
    Records, Removal, RemovalKind, RequestId, Scan, SchemaInfo, Stopper, SubjectOptions,
    Transaction, TransactionCollection, TransactionFind, Trust, VerifiedLeaf, VerifiedLeaves,
    Watch, Witness, WitnessReply, WrittenInfo, check, check_with, commits, unpack,
};
#[cfg(feature = "client")]
#[doc(inline)]
pub use api::{ConnectOptions, Reads};
pub use archive::ArchiveSettings;
pub use backup::BackupReport;
pub use backup::restore::{RestoreReport, RestoredCollection, restore, restore_at};
pub use backup::retention::BackupRetention;
pub use backup::schedule::{BackupDelivery, ScheduledBackups};
pub use backup::scrub::{BackupState, VerifiedBackup};
pub use collection::CollectionOptions;
pub use collection::descriptor::Tombstone;
pub use database::archive::ArchiveInfo;
pub use database::archive::garbage_collection::{ArchiveOptions, ArchiveReport, UnusedObjects};
pub use database::definitions::indexes::IndexOptions;
pub use database::encrypt::EncryptionStatus;
pub use database::proofs::ProveOptions;
pub use database::proofs::export_tlog::TlogExport;
pub use database::proofs::keyring::{KeyPair, KeySource};
pub use database::repair::RepairReport;
pub use database::stats::{CollectionStats, DatabaseStats, GrowthStats, IndexStats};
pub use database::{Options, RecoveryReport};
pub use disk::encryption::MasterKey;
pub use document::{Document, DocumentRef, Object, Timestamp, Value};
pub use erasure::erasure_file::AppliedErasures;
pub use erasure::expire::ExpiryReport;
pub use erasure::records::EraseOptions;
pub use erasure::subjects::{
    ErasedFrom, ErasureEntry, SubjectExport, SubjectOutcome, SubjectRecord, SubjectReport,
};
pub use error::{BulkStop, Code, Error, Reason, Result, Violation};
pub use proof::answer::{AnswerOptions, Auditor};
pub use query::{Aggregate, Aggregation, LeftOut, Period, QueryWarnings, Warning};
pub use shard::environment::{Durability, Tuning};
pub use shard::read::KeyRange;
pub use transaction::{ErasedRevisions, OnError, TransactionOptions, TransactionState};
pub use verify::{
    ErasedBy, Fault, Interrupted, NotCompared, VerifiedCollection, VerifyOptions, VerifyReport,
};
