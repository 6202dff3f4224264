//! What the server, the command, the libraries and the bindings of BlockDB need in addition to the public API. It can change in
//! any release.
//!
//! The other modules of the engine are private, so this module lists everything that those crates can name. Prefer the
//! public API. Before you add an item, check whether the code that needs it belongs in the engine.
//!
//! An open [`Database`] does not show its shard. [`Hosted`] returns what a host needs to know about it, as values.

mod hosted;
mod metrics;
#[cfg(all(feature = "cluster", feature = "client"))]
pub mod node;
mod protections;
mod removals;
#[cfg(all(feature = "cluster", feature = "client"))]
mod replica;
mod sampling;
mod snapshot;

pub use blockdb_verifier::text;
pub use hosted::{CommitSignal, FolderVersion, Hosted, HostedStatus};
pub use metrics::largest_collections;
pub use protections::record_protections;
pub use removals::removals_of;
pub use sampling::{OldestCheck, Passes, Sample, Sampling};
pub use snapshot::CollectionSnapshot;

pub use crate::collection::CollectionId;
pub use crate::database::Database;
pub use crate::database::memory::{IN_MEMORY, is_in_memory};
pub use crate::database::opening::{clock_doubt, span, times_apart};
pub use crate::disk::damage::Damage;
pub use crate::shard::erasure::unremoved::WaitingRemovals;
pub use crate::shard::operations::EffortStats;
pub use crate::shard::repair::rebuild::Lost;
pub use crate::shard::signing::signed::Signed;

/// Tokens, roles, tenants and the audit log.
pub mod access {
    pub use crate::access::{
        AUDIT_NAME, AccessRequest, Answer, AuditLog, BUILT_IN, Event, Grant, Guard, Needs,
        NewTenant, NewToken, Outcome, Part, Pattern, Permission, Principal, Registry, RoleInfo,
        Room, Table, Tenant, TenantInfo, TokenInfo, Usage, ensure_administrator, is_token,
    };
}

/// Backups and archives in buckets, their schedule, and the copy that a monitor keeps.
pub mod backups {
    pub use crate::database::backup::direct::{Attempt, Bucket, Head, Sent};
    pub use crate::database::backup::mirror::{CopiedLog, Kept, Mirror};
    pub use crate::database::backup::partial::group_names;
    pub use crate::database::backup::schedule::BackupSchedule;
    pub use crate::database::backup::scrub::{ScrubCursor, ScrubSlice, Scrubbed, Scrubber};
    pub use crate::database::backup::succession::{behind_original, taken_over};
    pub use crate::disk::archive::{
        ObjectStore, Place, SETTINGS_FILE, Stores, is_object, test_store,
    };
    pub use crate::maps::audit::Finding;
}

/// Names, settings and schemas of collections, and the parts of queries. None of them reads a database.
pub mod collections {
    pub use crate::collection::descriptor::{HOLDS, Hold, ImportProfile};
    pub use crate::collection::name::{is_reserved, validate_name};
    pub use crate::collection::owner::accepts_all;
    pub use crate::collection::query::network::Network;
    pub use crate::collection::query::words::{Phrase, QUOTES, WORDS};
    pub use crate::collection::query::{
        Cursor, Encoded, EventTime, FieldPath, Filter, Reached, Reading, Sort, Source, Target,
        is_near, query_hash,
    };
    pub use crate::collection::schema::{Schema, SubjectMarks};
    pub use crate::collection::settings::{CONFIRM, Settings, parse_change};
    pub use crate::collection::{Descriptor, SYSTEM_NAME, Status};
    pub use crate::transaction::erasure_fence_key;
}

/// The checker of signed logs that serves `verify` and the monitor, and its rules for erasures, drops and restores.
pub mod checker {
    pub use crate::api::checker::{Checker, LogMemory, Resumed, SignedLog};
    pub use crate::database::verify::judge::{
        Event, Judge, Judged, ReadLeaves, Rules, Sources, Tally, Waiting, Watch, Watches,
        judge_time, kept,
    };
}

/// Serving the other processes that share a folder.
pub mod guests {
    pub use crate::database::guests::connections::Listener;
    pub use crate::database::guests::{GuestServer, Participant, Proof};
}

/// The limits that hosts check before they call the engine.
pub mod limits {
    pub use crate::limits::{
        ANSWER_BYTES_MAX, BATCH_BYTES_MAX, BATCH_RECORDS_MAX, COLLECTION_NAME_BYTES_MAX,
        DECIMAL_TEXT_BYTES_MAX, DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, ERASURE_WAIT_S_DEFAULT,
        KEY_BYTES_MAX, MESSAGE_BYTES_MAX, NOTE_BYTES_MAX, PAGE_BYTES_MAX, PAGE_RECORDS_MAX,
        PROPOSAL_MS_MAX, SORT_FIELDS_MAX, TRANSACTION_MS_MAX,
    };
}

/// Control over the call that runs on this thread: its deadline, its share of the machine, and whether it may wait.
pub mod supervision {
    pub use crate::host::arrivals::gather;
    pub use crate::host::patience::within;
    pub use crate::host::quick::{QUICK_BYTES_MAX, QUICK_RECORDS_MAX, attempt};
    pub use crate::host::supervision::{
        LargeMemory, MemoryPermit, SpareTurn, Supervisor, begin_conversion, begin_long_work, check,
        check_caller, check_now, rest, under,
    };
    pub use crate::host::suspension::{Patience, Resumable};
}

/// Files, clocks, random numbers and threads, which tests can simulate.
pub mod system {
    pub use crate::disk::descriptors::check_intact;
    pub use crate::disk::fields::Field;
    pub use crate::disk::found::{found, list_found, read_found};
    pub use crate::disk::real::{RealVfs, close_inherited_locks};
    pub use crate::disk::replace::{Readers, Replacement, replace_file};
    #[cfg(unix)]
    pub use crate::disk::socket::{inherited, register};
    pub use crate::disk::{Access, Vfs, VfsLock};
    pub use crate::host::backoff::Backoff;
    pub use crate::host::command::SigningCommand;
    pub use crate::host::keys::KeySource;
    pub use crate::host::parallel::{Pipeline, Workers};
    pub use crate::host::real::{RealClock, set_temporary_folder};
    pub use crate::host::sync::Mutex;
    pub use crate::host::threads::not_started;
    pub use crate::host::{Background, Clock, Host, Random, Threads};
}
