//! What the server, the command, the libraries and the bindings of BlockDB need in addition to the public API. It can change in
//! any release.
//!
//! The other modules of the engine are private, so this module lists everything that those crates can name. Prefer the
//! public API. Before you add an item, check whether the code that needs it belongs in the engine.
//!
//! An open [`Database`] does not show its shard. Its methods return what a host needs to know about it, as values.

mod metrics;
#[cfg(all(feature = "cluster", feature = "client"))]
pub mod node;
mod sampled_verification;

pub use blockdb_verifier::text;
pub use metrics::largest_collection_stats;
pub use sampled_verification::{
    OldestVerification, SampleVerifier, VerificationPasses, VerifiedSample,
};

pub use crate::access::protections::store_required_protections;
pub use crate::api::bounded_list::BoundedList;
pub use crate::collection::CollectionId;
pub use crate::database::Database;
pub use crate::database::hosted::DatabaseStatus;
pub use crate::database::hosted::snapshot::CollectionSnapshot;
pub use crate::database::in_memory::{IN_MEMORY_PATH, is_in_memory};
pub use crate::database::proofs::keyring::manager::CLUSTER_ROTATION_REFUSAL;
pub use crate::database::recovery_report::{
    clock_jump_warning, clock_skew_warning, format_duration,
};
pub use crate::disk::damage::DamagedFile;
pub use crate::erasure::removal_summary::summarize_erasures;
pub use crate::shard::entry::signed::TreeHead;
pub use crate::shard::erasure::pending_removals::PendingRemovalStats;
pub use crate::shard::metrics::EffortStats;
pub use crate::shard::repair::rebuild::LostLeaves;

/// Tokens, roles, tenants and the audit log.
pub mod access {
    pub use crate::access::{
        AUDIT_COLLECTION_NAME, AccessGuard, AccessRegistry, AccessRequest, AccessRequirement,
        AccessResult, AccessTable, AuditEvent, AuditLog, AuditOutcome, AuditTarget, BUILT_IN_ROLES,
        CollectionPattern, Grant, NewTenant, NewToken, Permission, Principal, RoleInfo, Tenant,
        TenantInfo, TenantUsage, TokenInfo, ensure_administrator, has_token_format,
    };
}

/// Backups and archives in buckets, their schedule, and the copy that a monitor keeps.
pub mod backups {
    pub use crate::archive::ownership_rules::OwnershipStatus;
    pub use crate::archive::{
        ARCHIVE_SETTINGS_FILE, ArchiveStore, MarkerFolder, ObjectStore, ObjectStoreFactory,
        OwnerMarker, SuccessorLink, WritableMarkerFolder, check_store_capabilities,
        contention_error, is_archive_object,
    };
    pub use crate::backup::direct::objects::sha256_hex;
    pub use crate::backup::direct::tail::TAIL_FOLDER;
    pub use crate::backup::direct::tail_writer::{TailStep, TailWriter};
    pub use crate::backup::direct::{
        BackupAttempt, BackupBucket, BackupHead, BackupRequest, UploadedBackup,
    };
    pub use crate::backup::lineage::behind_original_error;
    pub use crate::backup::mirror::{BackupMirror, DeferredRemovals, MirroredLogReader};
    pub use crate::backup::ownership::{MARKER_FOLDER, SUCCESSOR_LINK_FILE};
    pub use crate::backup::partial::format_group_names;
    pub use crate::backup::schedule::{BackupSchedule, BackupStarter, RunningBackups};
    pub use crate::backup::scrub::{ScrubCursor, ScrubOutcome, ScrubSlice, Scrubber};
    pub use crate::database::proofs::keyring::content_signature::ContentSignature;
    pub use crate::maps::audit::MapAuditResult;
}

/// Names, settings and schemas of collections, and the parts of queries. None of them reads a database.
pub mod collections {
    pub use crate::api::answers::expected_filter_of;
    pub use crate::collection::descriptor::{ImportProfile, LEGAL_HOLDS_FIELD, LegalHold};
    pub use crate::collection::name::{is_reserved_name, validate_collection_name};
    pub use crate::collection::settings::{
        CONFIRM_FLAG, CollectionSettings, parse_setting_assignment,
    };
    pub use crate::collection::{CollectionDescriptor, CollectionStatus, SYSTEM_COLLECTION_NAME};
    pub use crate::followed::erasure_fence::erasure_fence_key;
    pub use crate::followed::ownership::accepts_all_documents;
    pub use crate::query::cidr::IpNetwork;
    pub use crate::query::words::{Phrase, QUOTES, WORDS_OPERATOR};
    pub use crate::query::{
        Coercion, EncodedRecord, EventTime, FieldPath, Filter, PathValues, QueryCursor,
        RecordSource, Sort, Target, ZONE_OPERATOR, find_zone, query_hash,
    };
    pub use crate::schema::similar_names::is_similar_name;
    pub use crate::schema::{DataSubjectMarks, Schema};
}

/// The checker of signed logs that serves `verify` and the monitor, and its rules for erasures, drops and restores.
pub mod checker {
    pub use crate::checker::{AuditState, LogChecker, ResumePosition, SignedLog};
    pub use crate::verify::retention_audit::{
        AuditInputs, CollectionAuditState, CollectionAuditStates, DeferredRemoval, ErasureEntry,
        LeafBatchReader, LogSummary, RetentionAuditor, RetentionEvent, RetentionEventKind,
        RetentionFindings, RetentionRules, deferred_removals, reject_future_commitment,
    };
}

/// Serving the other processes that share a folder.
pub mod local_clients {
    pub use crate::database::local_clients::connections::Listener;
    pub use crate::database::local_clients::{ChallengeResponse, LocalClientServer, ProcessKind};
}

/// The limits that hosts check before they call the engine.
pub mod limits {
    pub use crate::limits::{
        ARGUMENT_VALUES_MAX, BATCH_BYTES_MAX, BATCH_RECORDS_MAX, COLLECTION_NAME_BYTES_MAX,
        DECIMAL_TEXT_BYTES_MAX, DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, DOCUMENT_VALUES_MAX,
        ERASURE_WAIT_S_DEFAULT, FIELD_PATH_BYTES_MAX, KEY_BYTES_MAX, MESSAGE_BYTES_MAX,
        NOTE_BYTES_MAX, PAGE_BYTES_MAX, PAGE_RECORDS_MAX, PROJECTION_FIELDS_MAX,
        PROPOSAL_WAIT_MS_MAX, REQUEST_NAME_BYTES_MAX, RESPONSE_BYTES_MAX, SORT_FIELDS_MAX,
        TRANSACTION_MS_MAX,
    };
}

/// Control over the call that runs on this thread: its deadline, its share of the machine, and whether it may wait.
pub mod supervision {
    pub use crate::host::batch_delay::wait_for_batch;
    pub use crate::host::call_timeout::with_lock_timeout;
    pub use crate::host::memory::{
        MEMORY_STEP_BYTES, MemoryCharge, MemoryClaim, MemoryReservation,
    };
    pub use crate::host::non_blocking::{
        NON_BLOCKING_BYTES_MAX, NON_BLOCKING_RECORDS_MAX, charge_examined_bytes, try_non_blocking,
    };
    pub use crate::host::supervision::{
        CallerCheck, HelperPermit, Supervisor, admit_long_work, begin_json_conversion,
        check_caller_connected, check_cancelled, check_cancelled_now, keeps_memory,
        release_cpu_permit, with_supervisor,
    };
    pub use crate::host::suspension::{BlockingLimit, ResumableCall};
    pub use crate::query::decoding::charge_decoding;
}

/// Files, clocks, random numbers and threads, which tests can simulate.
pub mod system {
    pub use crate::database::folder_lock::make_private_folder;
    pub use crate::disk::atomic_replace::{FileReadPermission, FileReplacement, replace_file};
    pub use crate::disk::closed_fd_detection::check_runtime_fds_not_closed;
    pub use crate::disk::fields::BinaryField;
    pub use crate::disk::if_exists::{if_exists, list_if_exists, read_if_exists};
    pub use crate::disk::real::{RealVfs, close_inherited_locks};
    #[cfg(unix)]
    pub use crate::disk::socket::{register_socket, take_inherited_sockets};
    pub use crate::disk::{FileAccess, Vfs, VfsLock};
    pub use crate::host::backoff::Backoff;
    pub use crate::host::key_generator::KeyGenerator;
    pub use crate::host::locks::{Mutex, RwLock};
    pub use crate::host::parallel::{Pipeline, Workers};
    pub use crate::host::real::{RealClock, set_temporary_folder};
    pub use crate::host::signing_command::SigningCommand;
    pub use crate::host::threads::spawn_error;
    pub use crate::host::warnings::set_warning_handler;
    pub use crate::host::{BackgroundMode, Clock, Host, Random, ThreadSpawner};
}
