//! The names that methods had in earlier versions. Programs for these versions still call them; new code must not.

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
use crate::api::{
    BulkInput, BulkResult, CommitInfo, Event, Find, FindQuery, InsertMany, LogBound,
    ObservedCheckpoint, Record, Transaction, TransactionCollection, TransactionFind, Trust, Watch,
};
use crate::backup::restore::RestoreReport;
use crate::backup::retention::BackupRetention;
use crate::database::local_clients::ProcessKind;
use crate::database::{Database, Options};
use crate::document::{Document, Timestamp};
use crate::embedded::pagination::Snapshot;
use crate::error::{Code, Result};
use crate::host::Host;
use crate::proof::answer::ProvenQuery;
use crate::proof::{Checkpoint, Hash, NoteSignature, VerifiedCheckpoint, VerifierKeys};
use crate::query::{Aggregate, QueryWarnings};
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
    #[cfg(feature = "cluster")]
    pub fn of_group(self, group: u32) -> Self {
        self.group_number(group)
    }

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
    pub fn rotate(&self, name: &str) -> Result<()> {
        self.rotate_memtable(name)
    }

    pub fn settle(&self) -> Result<()> {
        self.wait_until_idle()
    }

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

#[doc(hidden)]
impl Transaction {
    pub fn again(&self) -> Result<Transaction> {
        self.begin_next_attempt()
    }

    pub fn inside(&self) -> EnclosingTransactions {
        self.enclosing_transactions()
    }

    pub fn commit_now(&self) -> Result<CommitInfo> {
        self.commit_by_ref()
    }
}

#[doc(hidden)]
impl<'t> TransactionCollection<'t> {
    pub fn find_as(&self, query: FindQuery) -> TransactionFind<'t> {
        self.find_by_query(query)
    }
}

#[doc(hidden)]
impl Collection {
    pub fn find_as(&self, query: FindQuery) -> Find {
        self.find_by_query(query)
    }

    pub fn get_given(
        &self,
        key: &str,
        revision: Option<u64>,
        as_of: LogBound,
    ) -> Result<Option<Record>> {
        self.get_revision_or_as_of(key, revision, as_of)
    }

    pub fn insert_incoming(
        &self,
        items: impl Iterator<Item = BulkInput>,
        options: InsertMany,
        on_commit: &mut dyn FnMut(u64, &BulkResult),
    ) -> Result<BulkResult> {
        self.insert_bulk_input(items, options, on_commit)
    }

    pub fn aggregate_tallying(
        &self,
        query: &Aggregate,
        tally: &QueryWarnings,
    ) -> Result<Vec<Document>> {
        self.aggregate_with_warnings(query, tally)
    }

    pub fn position_at(&self, bound: LogBound) -> Result<LogBound> {
        self.resolve_source_time(bound)
    }
}

#[doc(hidden)]
impl Find {
    pub fn tallying(self, tally: &QueryWarnings) -> Self {
        self.with_warnings(tally)
    }
}

#[doc(hidden)]
impl FindQuery {
    pub fn tallying(self, tally: &QueryWarnings) -> Self {
        self.with_warnings(tally)
    }
}

#[doc(hidden)]
impl Watch {
    pub fn page(&mut self, timeout: Duration) -> Result<Vec<Event>> {
        self.next_batch(timeout)
    }
}

#[doc(hidden)]
impl LogBound {
    pub fn parse_given(text: Option<&str>) -> Result<LogBound> {
        Self::parse_optional(text)
    }
}

#[doc(hidden)]
impl Trust {
    pub fn observe(
        &self,
        origin: &str,
        note: &str,
        fetch_proof: impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<ObservedCheckpoint> {
        self.verify_and_remember(origin, note, fetch_proof)
    }

    pub fn held(&self, origin: &str) -> Option<Arc<VerifiedCheckpoint>> {
        self.remembered_checkpoint(origin)
    }
}
