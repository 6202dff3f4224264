//! The state that all requests share, and their access to the database. `requests/calls.rs` runs their calls.

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use axum::http::Extensions;
use blockdb::api::catalogue::{OperationTarget, required_permissions};
use blockdb::api::operation::{OperationControl, OperationRegistration};
use blockdb::api::pagination::{self, Revisions};
use blockdb::proof::{Receipt, decode_leaf};
use blockdb::unstable::Database;
use blockdb::unstable::access::{self, AccessRequest, AccessRequirement, Permission};
use blockdb::unstable::node::groups::GroupRouter;
use blockdb::{Code, Db, Document, Error, OperationResult, ProveOptions, Record, Result};

use crate::add_ons::AddOns;
use crate::config::{AuthSettings, Limits};
use crate::jobs::attestation::AttestationJobs;
use crate::jobs::backups::BackupScheduler;
use crate::jobs::missing_add_ons::StoredAddOnState;
use crate::node::cluster::LeaderContact;
use crate::requests::access::{Authenticator, Caller, FeedPermit};
use crate::requests::admission::PermitPools;
use crate::requests::admission::memory::{MemoryGrant, REPLICATION_BYTES};
use crate::requests::cancelled_writes::CancelledWrites;
use crate::requests::forwarded_copies::add_destinations;
use crate::requests::insert_queue::InsertQueue;
use crate::requests::middleware::RequestClient;
use crate::requests::traffic::TrafficCounters;
use crate::requests::transactions::OpenTransactions;

/// The state of a server for one caller; cheap to clone.
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct App {
    /// The database, with the rights of the caller.
    pub db: Db,
    /// The caller; `None` if the server does not authenticate, or for the server itself.
    pub caller: Option<Caller>,
    /// Open transactions of the caller.
    pub transactions: OpenTransactions,
    /// The ids of the transactions inside whose functions the client makes the current call, separated by commas.
    pub enclosing_transactions: Option<Arc<str>>,
    /// The client of the current request.
    pub(crate) client: Option<Arc<RequestClient>>,
    /// The memory of the parsed request. Its calls keep it until they end.
    pub(crate) parsing_memory: Option<Arc<MemoryGrant>>,
    state: Arc<ServerState>,
}

/// The part of the state that is the same for all callers. Each request clones [`App`], so this part has one reference
/// count.
#[derive(Debug)]
pub struct ServerState {
    /// The engine without checks of permissions. Operations of a caller get it from [`App::authorized_engine`].
    pub unrestricted_engine: Arc<Database>,
    /// The database without checks of permissions, from which that of a caller is made.
    unrestricted_db: Db,
    /// Authentication.
    pub authenticator: Arc<Authenticator>,
    /// Single inserts that wait to be committed together.
    pub insert_queue: InsertQueue,
    /// The contact of this node with its cluster, if it belongs to one.
    pub cluster_contact: Option<LeaderContact>,
    /// Scheduled backups.
    pub backups: Arc<BackupScheduler>,
    /// The add-ons with their state.
    pub add_ons: AddOns,
    /// What the add-ons that this server lacks have stored in the database.
    pub(crate) stored_add_on_state: Arc<StoredAddOnState>,
    /// The jobs that get the logs of `unrestricted_engine` cosigned, published and time-stamped. The server sets this once.
    attestation_jobs: OnceLock<Weak<AttestationJobs>>,
    /// Number of requests that ended in a panic.
    pub panic_count: Arc<AtomicU64>,
    /// Number of records that shippers have sent, and that were not stored although the status was a success.
    pub skipped_record_count: Arc<AtomicU64>,
    /// The requests of each token and collection.
    pub traffic: Arc<TrafficCounters>,
    /// The writes that clients have cancelled.
    pub(crate) cancelled_writes: Arc<CancelledWrites>,
    /// The permits to run calls. A reload of the configuration can replace the pools atomically.
    pub(crate) permit_pools: Arc<ArcSwap<PermitPools>>,
    /// The groups of the cluster, if [`App::db`] is the whole database and `unrestricted_engine` only its group 0.
    group_router: Option<Arc<GroupRouter>>,
}

/// A request extension with the [`App`] that serves the request: that of a group other than 0, or of all groups.
#[derive(Clone, Debug)]
pub struct RoutedApp(pub App);

impl Deref for App {
    type Target = ServerState;

    fn deref(&self) -> &ServerState {
        &self.state
    }
}

impl App {
    /// Serves `db` without authentication, with up to `calls_max` concurrent calls and `queue_max` waiting ones.
    pub fn new(db: Db, calls_max: usize, queue_max: usize) -> Self {
        let authenticator = Authenticator::new(&db, &AuthSettings::default());
        let authenticator = authenticator.expect("the default settings name no files");
        let [calls_max, queue_max] =
            [calls_max, queue_max].map(|max| u32::try_from(max).unwrap_or(u32::MAX));
        let limits = Limits { calls_max, queue_max, ..Limits::default() };
        App::with_authenticator(db, Arc::new(authenticator), None, &limits)
    }

    /// Serves `db` to the callers that the authenticator admits. A node of a cluster has a `cluster_contact` with
    /// the others.
    pub fn with_authenticator(
        db: Db,
        authenticator: Arc<Authenticator>,
        cluster_contact: Option<LeaderContact>,
        limits: &Limits,
    ) -> Self {
        let replication_bytes = if cluster_contact.is_some() { REPLICATION_BYTES } else { 0 };
        let state = ServerState {
            unrestricted_engine: db.database().clone(),
            unrestricted_db: db.clone(),
            authenticator,
            insert_queue: InsertQueue::default(),
            cluster_contact,
            backups: Arc::default(),
            add_ons: AddOns::of_program(),
            stored_add_on_state: Arc::default(),
            attestation_jobs: OnceLock::new(),
            panic_count: Arc::default(),
            skipped_record_count: Arc::default(),
            traffic: Arc::default(),
            cancelled_writes: Arc::default(),
            permit_pools: Arc::new(ArcSwap::from_pointee(PermitPools::new(
                limits,
                replication_bytes,
            ))),
            group_router: None,
        };
        App::with_state(db, state)
    }

    /// Serves another group of the same node, with the same users and limits.
    pub(crate) fn for_group(&self, db: Db, contact: LeaderContact) -> Self {
        let state = self.state_for(&db, Some(contact));
        App::with_state(db, state)
    }

    /// Serves the whole database of a cluster with several groups, with the same users and limits.
    pub(crate) fn for_all_groups(
        &self,
        group_router: &Arc<GroupRouter>,
        contact: LeaderContact,
    ) -> Result<Self> {
        let db = group_router.cluster_db()?;
        let state = ServerState {
            group_router: Some(group_router.clone()),
            ..self.state_for(&db, Some(contact))
        };
        Ok(App::with_state(db, state))
    }

    /// Serves a folder that was opened read-only, with the same limits.
    pub fn for_snapshot(&self, db: Db) -> Self {
        let state = self.state_for(&db, None);
        App::with_state(db, state)
    }

    /// Registers the jobs that attest the logs of this group. Only the first call has an effect.
    pub(crate) fn set_attestation_jobs(&self, jobs: &Arc<AttestationJobs>) {
        self.attestation_jobs.get_or_init(|| Arc::downgrade(jobs));
    }

    /// The jobs that attest the logs of this group, if a server runs them.
    pub fn attestation_jobs(&self) -> Option<Arc<AttestationJobs>> {
        self.attestation_jobs.get()?.upgrade()
    }

    fn state_for(&self, db: &Db, cluster_contact: Option<LeaderContact>) -> ServerState {
        ServerState {
            unrestricted_engine: db.database().clone(),
            unrestricted_db: db.clone(),
            authenticator: self.authenticator.clone(),
            insert_queue: InsertQueue::default(),
            cluster_contact,
            backups: self.backups.clone(),
            add_ons: self.add_ons.clone(),
            stored_add_on_state: self.stored_add_on_state.clone(),
            attestation_jobs: OnceLock::new(),
            panic_count: self.panic_count.clone(),
            skipped_record_count: self.skipped_record_count.clone(),
            traffic: self.traffic.clone(),
            cancelled_writes: self.cancelled_writes.clone(),
            permit_pools: self.permit_pools.clone(),
            group_router: None,
        }
    }

    fn with_state(db: Db, state: ServerState) -> Self {
        App {
            transactions: OpenTransactions::new(db.clone())
                .with_spans_groups(state.group_router.is_some()),
            caller: None,
            enclosing_transactions: None,
            client: None,
            parsing_memory: None,
            db,
            state: Arc::new(state),
        }
    }

    /// Returns the same state for the caller of a request with these extensions. Its calls are checked against the
    /// caller's rights, and its records store the caller's name.
    pub fn for_request(&self, extensions: &Extensions) -> Result<App> {
        extensions.get::<RoutedApp>().map_or(self, |routed| &routed.0).for_caller(extensions)
    }

    fn for_caller(&self, extensions: &Extensions) -> Result<App> {
        let client = extensions.get::<Arc<RequestClient>>().cloned();
        if !self.authenticator.is_required() {
            return Ok(App { client, ..self.clone() });
        }
        let caller = extensions.get::<Caller>().cloned();
        let caller = caller.ok_or_else(|| {
            Error::new(Code::Unauthenticated, "the request has not been authenticated")
        })?;
        Ok(App {
            db: self.db.with_access_guard(&caller.access_guard),
            transactions: self.transactions.for_caller(&caller.access_guard),
            caller: Some(caller),
            client,
            ..self.clone()
        })
    }

    /// The app for the many reads that make a file of `collection`. If these reads are audited, the audit log gets one
    /// event for all of them.
    pub async fn begin_download(&self, operation: &'static str, collection: &str) -> Result<App> {
        let guard = self.caller.as_ref().map(|caller| caller.access_guard.clone());
        let Some(guard) = guard.filter(|guard| guard.are_reads_audited(collection)) else {
            return Ok(self.clone());
        };
        let name = collection.to_owned();
        let access_guard =
            Arc::new(self.run_blocking(move |_| guard.begin_download(operation, &name)).await?);
        Ok(App {
            db: self.unrestricted_db.with_access_guard(&access_guard),
            caller: Some(Caller { access_guard }),
            ..self.clone()
        })
    }

    /// Counts the current request for `collection`.
    pub(crate) fn attribute_request_to(&self, collection: &str) {
        self.client
            .iter()
            .for_each(|it| it.traffic_account.set_collection(&self.traffic, collection));
    }

    /// The name of the caller; empty if the server does not authenticate.
    pub fn caller_name(&self) -> &str {
        self.caller.as_ref().map_or("", |caller| &caller.access_guard.principal.name)
    }

    /// Returns `id` as a name of the caller's tenant. A tenant does not inherit the names of a removed one.
    pub(crate) fn restrict_to_tenant(&self, id: blockdb::RequestId) -> blockdb::RequestId {
        let Some(tenant) = self.tenant() else { return id };
        let removal_us = tenant.earlier_removal_at.map_or(0, |time| time.micros());
        id.of_tenant(&format!("{}/{removal_us}", tenant.name))
    }

    /// Returns the engine, for an operation on one collection that [`Db`] does not offer. Fails if the caller lacks
    /// the permission.
    pub fn authorized_engine(&self, operation: &str, collection: &str) -> Result<&Arc<Database>> {
        self.check_permission(
            operation,
            required_permissions(OperationTarget::Collection, operation),
            collection,
            None,
        )?;
        Ok(&self.unrestricted_engine)
    }

    /// Fails if the caller may not execute an operation on a collection, or on the record with the key `key`.
    pub fn check_permission(
        &self,
        operation: &str,
        requirement: AccessRequirement,
        collection: &str,
        key: Option<&str>,
    ) -> Result<()> {
        match &self.caller {
            Some(caller) => {
                caller.access_guard.check_key_access(operation, requirement, Some(collection), key)
            }
            None => Ok(()),
        }
    }

    /// [`App::authorized_engine`] for a write. Fails also if the collection's tenant has reached its limits.
    pub fn engine_for_write(
        &self,
        operation: &str,
        requirement: AccessRequirement,
        collection: &str,
    ) -> Result<&Arc<Database>> {
        self.check_permission(operation, requirement, collection, None)?;
        if let Some(caller) = &self.caller {
            caller.access_guard.check_tenant_not_full(&self.unrestricted_engine, collection)?;
        }
        Ok(&self.unrestricted_engine)
    }

    /// Removes keys and values of stored records from the error of a write, unless the caller may read them.
    pub fn redact_error(&self, collection: &str, error: Error) -> Error {
        match &self.caller {
            Some(caller) => caller.access_guard.redact_error(collection, error),
            None => error,
        }
    }

    /// Returns the revisions of a key, the oldest first, or those after `cursor`. Fails if the caller may not read
    /// them.
    pub fn revisions(
        &self,
        collection: &str,
        key: &str,
        cursor: Option<&str>,
    ) -> Result<Revisions> {
        self.check_permission(
            "history",
            required_permissions(OperationTarget::Collection, "history"),
            collection,
            Some(key),
        )?;
        Revisions::of_key(&self.unrestricted_engine, collection, key, cursor)
    }

    /// Fails if this node has lost contact with its cluster, because its feeds would get no new records. With
    /// `accepts_stale`, the reader is not refused.
    pub fn check_feed_freshness(&self, accepts_stale: bool) -> Result<()> {
        match &self.cluster_contact {
            Some(contact) if !accepts_stale => contact.check_connected(),
            _ => Ok(()),
        }
    }

    /// Counts `count` more requests of the caller's tenant, for a call that contains several. Fails with
    /// `rate_limited` if the tenant sends too many.
    pub fn charge_requests_to_tenant(&self, count: u32) -> Result<()> {
        self.tenant().map_or(Ok(()), |tenant| {
            self.authenticator.tenant_limiter.admit_requests(tenant, count)
        })
    }

    /// Counts a feed of the caller's tenant until the returned value is dropped. Fails with `rate_limited` if the
    /// tenant has too many.
    pub fn acquire_feed_permit(&self) -> Result<Option<FeedPermit>> {
        self.tenant()
            .map(|tenant| self.authenticator.tenant_limiter.acquire_feed(tenant))
            .transpose()
    }

    /// Changes the limits for new calls. Running and waiting calls keep their permits.
    pub fn set_limits(&self, limits: &Limits) {
        let pools = self.permit_pools.load();
        if !pools.matches_limits(limits) {
            self.permit_pools.store(Arc::new(pools.apply_limits(limits)));
        }
    }

    /// Whether [`App::db`] has the collections of several groups.
    pub fn spans_groups(&self) -> bool {
        self.group_router.is_some()
    }

    /// Reads the document of a result again if it was released to save memory.
    pub fn reload_document(&self, result: OperationResult) -> Result<OperationResult> {
        match &self.group_router {
            Some(group_router) => pagination::reload_released_document_across_groups(
                &group_router.cluster_db()?,
                result,
            ),
            None => pagination::reload_released_document(&self.unrestricted_engine, result),
        }
    }

    /// The receipt of exactly the revision in `record`. In a feed this is not always the newest one. `None` if the
    /// record was erased since, together with its personal key.
    pub fn receipt_for_revision(&self, record: &Record) -> Result<Option<Vec<u8>>> {
        let options = ProveOptions { revision: Some(record.revision), ..ProveOptions::default() };
        let collection = self.db.collection(&record.collection);
        let receipt = match collection.prove_with(&record.key, &options) {
            Err(error) if error.code() == Code::NotFound => return Ok(None),
            receipt => receipt?,
        };
        let collection_view = || self.unrestricted_engine.collection(&record.collection);
        if self.spans_groups() || collection_view().is_ok_and(|view| view.has_personal_keys) {
            // Another record can have the key and the revision by now.
            let seq = decode_leaf(&Receipt::decode(&receipt)?.leaf)?.seq;
            return Ok((seq == record.seq).then_some(receipt));
        }
        Ok(Some(receipt))
    }

    /// Counts a call that ended in a panic, and returns the error for its client.
    pub fn count_panic_and_make_error(&self) -> Error {
        self.panic_count.fetch_add(1, Ordering::Relaxed);
        Error::new(Code::Internal, "the call ended early; see the log")
    }

    /// Whether reading from `collection` records nothing in the audit log.
    pub fn is_read_unaudited(&self, collection: &str) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.is_unaudited(Permission::Read, collection))
    }

    /// Like [`App::is_read_unaudited`], for receipts.
    pub fn is_proof_unaudited(&self, collection: &str) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.is_unaudited(Permission::Prove, collection))
    }

    /// Executes an operation that a client has requested. Returns the result as JSON.
    pub fn execute_operation(
        &self,
        operation: &OperationRegistration,
        arguments: &Document,
        control: &OperationControl<'_>,
    ) -> Result<String> {
        if operation.facts.needs == AccessRequirement::Single(Permission::Grant) {
            self.require_authentication_enabled()?;
        }
        let response = operation.perform(&self.db, arguments, control)?;
        Ok(add_destinations(self, operation.facts.name, arguments, response))
    }

    /// Fails if the server does not authenticate, because otherwise every client could create an administrator. Local
    /// clients of a shared folder pass, because they can do that with its files anyway.
    fn require_authentication_enabled(&self) -> Result<()> {
        if self.authenticator.is_required() || self.authenticator.clients_have_file_access {
            Ok(())
        } else {
            Err(Error::new(
                Code::PermissionDenied,
                "this server does not authenticate; start it with --auth to manage tokens, roles and tenants",
            ))
        }
    }

    /// Manages tokens, roles and tenants. A server without authentication refuses this.
    pub fn manage_access(&self, request: &AccessRequest) -> Result<access::AccessResult> {
        self.require_authentication_enabled()?;
        self.db.manage_access(request)
    }
}
