//! The names that methods had in version 0.1. Programs for that version still call them; new code must not.

#[cfg(feature = "client")]
mod client;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::access::{AccessGuard, AccessRequest, AccessResult, Permission};
use crate::api::bulk_input::BatchTimer;
use crate::api::collection::Collection;
use crate::api::db::Db;
use crate::api::operation::answers::ProveFind;
use crate::api::operation::{Operation, OperationRegistration, OperationSpec};
use crate::api::retries::{RetryState, RetryTimer};
use crate::api::witness::{CosignExchange, WitnessReply};
use crate::api::witnessed::{WitnessWait, WitnessWaitOutcome};
use crate::backup::restore::RestoreReport;
use crate::backup::retention::BackupRetention;
use crate::database::local_clients::ProcessKind;
use crate::database::{Database, Options};
use crate::document::Timestamp;
use crate::embedded::pagination::Snapshot;
use crate::error::{Code, Result};
use crate::host::Host;
use crate::proof::answer::ProvenQuery;
use crate::proof::{Checkpoint, NoteSignature, VerifierKeys};
use crate::transaction::locks::EnclosingTransactions;

#[doc(hidden)]
impl EnclosingTransactions {
    pub fn here() -> EnclosingTransactions {
        Self::current()
    }

    pub fn remote() -> Vec<String> {
        Self::current_remote_ids()
    }
}

#[doc(hidden)]
impl BatchTimer {
    pub fn note_pause(&mut self) {
        self.record_pause()
    }

    pub fn note_item(&mut self) {
        self.record_item()
    }

    pub fn patience(&self) -> Option<Duration> {
        self.time_until_pause()
    }
}

#[doc(hidden)]
impl ProveFind {
    pub fn question(&self) -> Result<ProvenQuery> {
        self.proven_query()
    }
}

#[doc(hidden)]
impl OperationRegistration {
    pub const fn generic<O: Operation>() -> OperationRegistration {
        Self::dispatched_by_name::<O>()
    }

    pub const fn typed_all<const COUNT: usize>(
        specs: [OperationSpec; COUNT],
    ) -> [OperationRegistration; COUNT] {
        Self::engine_methods(specs)
    }

    pub const fn typed(spec: OperationSpec) -> OperationRegistration {
        Self::implemented_by_engine(spec)
    }
}

#[doc(hidden)]
impl OperationSpec {
    pub const fn route_id(self, id: &'static str) -> OperationSpec {
        self.openapi_operation_id(id)
    }

    pub const fn needs_anywhere(self, permission: Permission) -> OperationSpec {
        self.needs_in_any_collection(permission)
    }

    pub const fn unlisted(self) -> OperationSpec {
        self.hidden_from_api_docs()
    }

    pub const fn urgent(self) -> OperationSpec {
        self.bypasses_admission_queue()
    }

    pub const fn body(self, name: &'static str) -> OperationSpec {
        self.http_body_argument(name)
    }

    pub const fn command(self, name: &'static str) -> OperationSpec {
        self.cli_command(name)
    }

    pub const fn feed(self) -> OperationSpec {
        self.endless_feed()
    }

    pub const fn creates(self, path: &'static str) -> OperationSpec {
        self.http_created_path(path)
    }

    pub const fn writes_once(self) -> OperationSpec {
        self.writes_idempotently()
    }

    pub const fn of_node(self) -> OperationSpec {
        self.node_local()
    }

    pub const fn fails(self, errors: &'static [Code]) -> OperationSpec {
        self.error_codes(errors)
    }
}

#[doc(hidden)]
impl RetryTimer {
    pub fn of(host: &Host) -> Self {
        Self::from_host(host)
    }
}

#[doc(hidden)]
impl RetryState {
    pub fn next(&self, code: Code) -> Option<RetryState> {
        self.after_failure(code)
    }
}

#[doc(hidden)]
impl CosignExchange {
    pub fn request(&mut self) -> Result<String> {
        self.next_request_body()
    }

    pub fn take(&mut self, reply: &WitnessReply) -> Result<Option<NoteSignature>> {
        self.handle_reply(reply)
    }
}

#[doc(hidden)]
impl WitnessWait {
    pub fn require(
        &self,
        collection: &Collection,
        keys: &VerifierKeys,
        checkpoint: &Checkpoint,
    ) -> Result<()> {
        self.wait_until_cosigned(collection, keys, checkpoint)
    }

    pub fn for_proof(&self, collection: &Collection, note: &str) -> Result<WitnessWaitOutcome> {
        self.wait_for_proof_cosignatures(collection, note)
    }
}

#[doc(hidden)]
impl BackupRetention {
    pub fn kept(&self, times_us: &BTreeSet<i64>) -> BTreeSet<i64> {
        self.retained_times(times_us)
    }

    pub fn kept_with_partial(
        &self,
        complete_us: &BTreeSet<i64>,
        partial_us: &BTreeSet<i64>,
    ) -> BTreeSet<i64> {
        self.retained_times_with_partial(complete_us, partial_us)
    }
}

#[doc(hidden)]
impl Options {
    pub fn restore_given(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        last_blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        self.restore_to_blocks_or_time(backup, dir, last_blocks, time)
    }

    pub fn participant(self, process_kind: ProcessKind) -> Self {
        self.process_kind(process_kind)
    }
}

#[doc(hidden)]
impl Db {
    pub fn guarded(&self, guard: &Arc<AccessGuard>) -> Db {
        self.with_access_guard(guard)
    }
}

#[doc(hidden)]
impl AccessResult {
    pub fn list(&self) -> Option<AccessRequest> {
        self.list_request()
    }

    pub fn after(self, last_name: &str) -> AccessResult {
        self.skip_past_name(last_name)
    }

    pub fn shorten(&mut self, items_max: usize, bytes_max: usize) -> Option<String> {
        self.truncate_to_page(items_max, bytes_max)
    }
}

#[doc(hidden)]
impl Snapshot {
    pub fn of_keys(
        database: &Arc<Database>,
        name: &str,
        keys: &[&str],
        cursor: Option<&str>,
    ) -> Result<Self> {
        Self::for_keys(database, name, keys, cursor)
    }

    pub fn counted<T>(&self, read: impl FnOnce() -> Result<T>) -> Result<T> {
        self.run_as_one_read_in_stats(read)
    }
}

#[doc(hidden)]
impl AccessRequest {
    pub fn words(&self) -> (&'static str, Option<&str>) {
        self.audit_operation_and_object()
    }
}
