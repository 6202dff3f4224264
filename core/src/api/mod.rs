//! The public API, used by the SDKs, the command line and the server: a [`Db`], its [`Collection`]s, and the
//! types of their arguments and results. Language bindings only translate these types; they contain no logic
//! of their own. The root of the crate exports what programs need, and the documentation shows only that.
//!
//! [`Db`], [`Collection`] and [`Transaction`] call an [`engine::Engine`], which is either the embedded
//! database or a connection to a server. [`operation`] describes each operation once, and [`catalogue`] lists them all.

pub mod access;
#[cfg(not(schedule_exploration))]
pub mod aio;
pub mod answers;
pub(crate) mod bounded_list;
pub mod bulk_input;
pub mod calls;
pub mod catalogue;
mod changes;
pub mod collection;
pub mod db;
pub mod diff;
pub mod engine;
mod erasure;
pub mod feed;
pub mod feed_position;
pub mod find;
pub mod info;
pub mod leaves;
pub mod operation;
pub mod operation_list;
#[doc(hidden)]
pub mod position;
pub mod proofs;
pub mod range;
pub mod record;
pub mod request;
pub mod results;
pub mod retries;
pub(crate) mod server_engine;
pub mod transaction;
pub mod trust;
pub mod watch;
pub mod witness;
pub mod witnessed;

pub use bulk_input::BulkInput;
pub use changes::{FieldChanges, ModelChange};
pub use collection::Collection;
pub use db::Db;
pub use db::subjects::SubjectOptions;
pub use diff::{Change, ChangeKind, Diff, FieldChange};
pub use engine::{Events, Records};
pub use feed::{Commit, Event, FeedItem, FeedQuery, FeedScope, Removal, RemovalKind, commits};
pub use find::{Explain, Find, FindQuery, IntoFilter, Page};
pub use info::{BlockInfo, CollectionInfo, DeclaredCollection, IndexInfo, SchemaInfo};
pub use leaves::{VerifiedLeaf, VerifiedLeaves};
// Programs use the module under this name too.
#[doc(hidden)]
pub use operation_list as operations;
pub use operation_list::{OperationList, OperationResult, OperationResults};
pub use position::{LogBound, LogPosition};
pub use proofs::{Checked, check, check_with, unpack};
pub use range::{IntoItem, KeyBounds, KeyedDocument, Model};
pub use record::{Record, RecordRef};
pub use request::RequestId;
pub use results::{BulkCause, BulkError, BulkResult, InsertMany, Scan};
pub use transaction::{
    CommitInfo, Transaction, TransactionCollection, TransactionFind, WrittenInfo,
};
pub use trust::external_checkpoint::AgainstReport;
pub use trust::{ObservedCheckpoint, Trust, verifier_keys_from_file};
pub use watch::{Stopper, Watch};
pub use witness::{Cosigned, Witness, WitnessReply};

#[cfg(feature = "client")]
pub use crate::client::ConnectOptions;
#[cfg(feature = "client")]
pub use crate::client::reads::Reads;
#[doc(hidden)]
pub use crate::embedded::{group_insert, pagination, version};

/// The public items of the private module `client`, under the path that programs use.
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod remote {
    pub use crate::client::*;
}
