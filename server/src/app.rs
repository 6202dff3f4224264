//! The state that all requests share, and their access to the database. `requests/calls.rs` runs their calls.

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use axum::http::Extensions;
use blockdb::api::catalogue::{On, needs};
use blockdb::api::operation::{Control, Offer};
use blockdb::api::parts::{self, Revisions};
use blockdb::hosting::Database;
use blockdb::hosting::access::{self, AccessRequest, Needs, Permission, Room};
use blockdb::hosting::node::groups::{Hub, PrefixFeed};
use blockdb::proof::{Receipt, decode_leaf};
use blockdb::{
    Code, Db, Document, Error, OperationResult, ProveOptions, Record, Result, Timestamp,
};

use crate::config::{AuthSettings, Limits};
use crate::jobs::attesting::Attesting;
use crate::jobs::backups::Backups;
use crate::node::cluster::Contact;
use crate::requests::access::{Access, Caller, FeedPlace};
use crate::requests::commits::Commits;
use crate::requests::front::Presence;
use crate::requests::given_up::Refused;
use crate::requests::inserts::Inserts;
use crate::requests::sharing::Shares;
use crate::requests::traffic::Traffic;
use crate::requests::transactions::Transactions;

/// The state of a server for one caller; cheap to clone.
#[derive(Clone, Debug, blockdb_derive::ThreadSafe)]
pub struct App {
    /// The database, with the rights of the caller.
    pub db: Db,
    /// The caller; `None` if the server does not authenticate, or for the server itself.
    pub caller: Option<Caller>,
    /// Open transactions of the caller.
    pub transactions: Transactions,
    /// The ids of the transactions inside whose functions the client makes the current call, separated by commas.
    pub inside: Option<Arc<str>>,
    /// The client of the current request.
    pub(crate) presence: Option<Arc<Presence>>,
    state: Arc<ServerState>,
}

/// The part of the state that is the same for all callers. Each request clones [`App`], so this part has one reference
/// count.
#[derive(Debug)]
pub struct ServerState {
    /// The engine without any checks. Operations of a caller get it from [`App::reach`].
    pub engine: Arc<Database>,
    /// Authentication.
    pub access: Arc<Access>,
    /// Wakes feeds.
    pub commits: Commits,
    /// Single inserts that wait to be committed together.
    pub inserts: Inserts,
    /// The contact of this node with its cluster, if it belongs to one.
    pub contact: Option<Contact>,
    /// Scheduled backups.
    pub backups: Arc<Backups>,
    /// The jobs that get the logs of `engine` cosigned, published and time-stamped. The server sets this once.
    attesting: OnceLock<Weak<Attesting>>,
    /// The last complete verification of each collection on this node.
    #[cfg(feature = "console")]
    pub(crate) verifications: Arc<blockdb_console::trust::Verifications>,
    /// Number of requests that ended in a panic.
    pub panics: Arc<AtomicU64>,
    /// The requests of each token and collection.
    pub(crate) traffic: Arc<Traffic>,
    /// The writes that clients have cancelled.
    pub(crate) refused: Arc<Refused>,
    /// The permits to run calls. A reload of the configuration can replace the pools atomically.
    pub(crate) shares: Arc<ArcSwap<Shares>>,
    /// The groups of the cluster, if [`App::db`] is the whole database and `engine` only its group 0.
    hub: Option<Arc<Hub>>,
}

/// A request extension with the [`App`] that serves the request: that of a group other than 0, or of all groups.
#[derive(Clone, Debug)]
pub(crate) struct Chosen(pub App);

impl Deref for App {
    type Target = ServerState;

    fn deref(&self) -> &ServerState {
        &self.state
    }
}

impl App {
    /// Serves `db` without authentication, with up to `calls_max` concurrent calls and `queue_max` waiting ones.
    pub fn new(db: Db, calls_max: usize, queue_max: usize) -> Self {
        let access = Access::new(&db, &AuthSettings::default());
        let access = access.expect("the default settings name no files");
        let [calls_max, queue_max] =
            [calls_max, queue_max].map(|max| u32::try_from(max).unwrap_or(u32::MAX));
        let limits = Limits { calls_max, queue_max, ..Limits::default() };
        App::with_access(db, Arc::new(access), None, &limits)
    }

    /// Serves `db` as `access` allows it. A node of a cluster has a `contact` with the others.
    pub fn with_access(
        db: Db,
        access: Arc<Access>,
        contact: Option<Contact>,
        limits: &Limits,
    ) -> Self {
        let state = ServerState {
            engine: db.database().clone(),
            access,
            commits: Commits::new(db.database().commits()),
            inserts: Inserts::default(),
            contact,
            backups: Arc::default(),
            attesting: OnceLock::new(),
            #[cfg(feature = "console")]
            verifications: Arc::default(),
            panics: Arc::default(),
            traffic: Arc::default(),
            refused: Arc::default(),
            shares: Arc::new(ArcSwap::from_pointee(Shares::new(limits))),
            hub: None,
        };
        App::with_state(db, state)
    }

    /// Serves another group of the same node, with the same users and limits.
    pub(crate) fn of_group(&self, db: Db, contact: Contact) -> Self {
        let state = self.state_for(&db, Some(contact));
        App::with_state(db, state)
    }

    /// Serves the whole database of a cluster with several groups, with the same users and limits.
    pub(crate) fn of_whole(&self, hub: &Arc<Hub>, contact: Contact) -> Result<Self> {
        let db = hub.whole()?;
        let state = ServerState {
            hub: Some(hub.clone()),
            commits: Commits::of_other_nodes(),
            ..self.state_for(&db, Some(contact))
        };
        Ok(App::with_state(db, state))
    }

    /// Serves a folder that was opened read-only, with the same limits.
    #[cfg(feature = "console")]
    pub(crate) fn of_snapshot(&self, db: Db) -> Self {
        let state = self.state_for(&db, None);
        App::with_state(db, state)
    }

    /// Registers the jobs that attest the logs of this group. Only the first call has an effect.
    pub(crate) fn set_attesting(&self, attesting: &Arc<Attesting>) {
        self.attesting.get_or_init(|| Arc::downgrade(attesting));
    }

    /// The jobs that attest the logs of this group, if a server runs them.
    pub fn attesting(&self) -> Option<Arc<Attesting>> {
        self.attesting.get()?.upgrade()
    }

    fn state_for(&self, db: &Db, contact: Option<Contact>) -> ServerState {
        ServerState {
            engine: db.database().clone(),
            access: self.access.clone(),
            commits: Commits::new(db.database().commits()),
            inserts: Inserts::default(),
            contact,
            backups: self.backups.clone(),
            attesting: OnceLock::new(),
            #[cfg(feature = "console")]
            verifications: self.verifications.clone(),
            panics: self.panics.clone(),
            traffic: self.traffic.clone(),
            refused: self.refused.clone(),
            shares: self.shares.clone(),
            hub: None,
        }
    }

    fn with_state(db: Db, state: ServerState) -> Self {
        App {
            transactions: Transactions::new(db.clone()).over_groups(state.hub.is_some()),
            caller: None,
            inside: None,
            presence: None,
            db,
            state: Arc::new(state),
        }
    }

    /// Returns the same state for the caller of a request with these extensions. Its calls are checked against the
    /// caller's rights, and its records store the caller's name.
    pub fn of(&self, extensions: &Extensions) -> Result<App> {
        extensions.get::<Chosen>().map_or(self, |chosen| &chosen.0).of_caller(extensions)
    }

    fn of_caller(&self, extensions: &Extensions) -> Result<App> {
        let presence = extensions.get::<Arc<Presence>>().cloned();
        if !self.access.is_required() {
            return Ok(App { presence, ..self.clone() });
        }
        let caller = extensions.get::<Caller>().cloned();
        let caller = caller.ok_or_else(|| {
            Error::new(Code::Unauthenticated, "the request has not been authenticated")
        })?;
        Ok(App {
            db: self.db.guarded(&caller.guard),
            transactions: self.transactions.of(&caller.guard),
            caller: Some(caller),
            presence,
            ..self.clone()
        })
    }

    /// Counts the current request for `collection`.
    pub(crate) fn count_for(&self, collection: &str) {
        self.presence.iter().for_each(|it| it.account.set_collection(&self.traffic, collection));
    }

    /// The name of the caller; empty if the server does not authenticate.
    pub fn caller_name(&self) -> &str {
        self.caller.as_ref().map_or("", |caller| &caller.guard.principal.name)
    }

    /// Returns the engine, for an operation on one collection that [`Db`] does not offer. Fails if the caller lacks
    /// the permission.
    pub fn reach(&self, operation: &str, collection: &str) -> Result<&Arc<Database>> {
        self.check(operation, needs(On::Collection, operation), collection, None)?;
        Ok(&self.engine)
    }

    /// Fails if the caller may not execute an operation on a collection, or on the record with the key `key`.
    pub fn check(
        &self,
        operation: &str,
        needs: Needs,
        collection: &str,
        key: Option<&str>,
    ) -> Result<()> {
        match &self.caller {
            Some(caller) => caller.guard.check_key(operation, needs, Some(collection), key),
            None => Ok(()),
        }
    }

    /// [`App::reach`] for a write. Fails also if the caller's tenant has reached its limits.
    pub fn reach_to_write(
        &self,
        operation: &str,
        needs: Needs,
        collection: &str,
    ) -> Result<&Arc<Database>> {
        self.check(operation, needs, collection, None)?;
        self.tenant().map_or(Ok(Room::ALL), |tenant| tenant.room(&self.engine))?;
        Ok(&self.engine)
    }

    /// Removes keys and values of stored records from the error of a write, unless the caller may read them.
    pub fn without_data(&self, collection: &str, error: Error) -> Error {
        match &self.caller {
            Some(caller) => caller.guard.without_data(collection, error),
            None => error,
        }
    }

    /// Returns the revisions of a key, the oldest first, or those after `cursor`. Fails if the caller may not read
    /// them.
    pub fn revisions(&self, name: &str, key: &str, cursor: Option<&str>) -> Result<Revisions> {
        self.check("history", needs(On::Collection, "history"), name, Some(key))?;
        Revisions::of_key(&self.engine, name, key, cursor)
    }

    /// Fails if this node has lost contact with its cluster, because its feeds would get no new records. With
    /// `accepts_stale`, the reader is not refused.
    pub fn check_feed(&self, accepts_old: bool) -> Result<()> {
        match &self.contact {
            Some(contact) if !accepts_old => contact.check(),
            _ => Ok(()),
        }
    }

    /// Counts `count` more requests of the caller's tenant, for a call that contains several. Fails with
    /// `rate_limited` if the tenant sends too many.
    pub fn count_requests(&self, count: u32) -> Result<()> {
        self.tenant().map_or(Ok(()), |tenant| self.access.limits.take_requests(tenant, count))
    }

    /// Counts a feed of the caller's tenant until the returned value is dropped. Fails with `rate_limited` if the
    /// tenant has too many.
    pub fn place_for_feed(&self) -> Result<Option<FeedPlace>> {
        self.tenant().map(|tenant| self.access.limits.take_feed(tenant)).transpose()
    }

    /// Changes the limits for new calls. Running and waiting calls keep their permits.
    pub fn set_limits(&self, limits: &Limits) {
        if !self.shares.load().follow(limits) {
            self.shares.store(Arc::new(Shares::new(limits)));
        }
    }

    /// The commit time of the latest visible commit. Later commits get later times.
    pub fn now(&self) -> Timestamp {
        Timestamp::from_micros(self.engine.status().last_time_us)
    }

    /// Like [`App::now`], for the collections whose names begin with `prefix`. They can be in several groups.
    pub async fn present(&self, prefix: &str) -> Result<Timestamp> {
        let Some(hub) = self.hub.clone() else { return Ok(self.now()) };
        let prefix = prefix.to_owned();
        self.call(move |_| PrefixFeed::new(&hub, &prefix).present()).await
    }

    /// Whether [`App::db`] has the collections of several groups.
    pub fn is_whole(&self) -> bool {
        self.hub.is_some()
    }

    /// Reads the document of a result again if it was released to save memory.
    pub fn complete(&self, result: OperationResult) -> Result<OperationResult> {
        match &self.hub {
            Some(hub) => parts::complete_in(&hub.whole()?, result),
            None => parts::complete(&self.engine, result),
        }
    }

    /// The receipt of exactly the revision in `record`. In a feed this is not always the newest one. `None` if the
    /// record was erased since, together with its personal key.
    pub fn receipt(&self, record: &Record) -> Result<Option<Vec<u8>>> {
        let options = ProveOptions { revision: Some(record.revision), ..ProveOptions::default() };
        let collection = self.db.collection(&record.collection);
        let receipt = match collection.prove_with(&record.key, &options) {
            Err(error) if error.code() == Code::NotFound => return Ok(None),
            receipt => receipt?,
        };
        let view = || self.engine.collection(&record.collection);
        if self.is_whole() || view().is_ok_and(|view| view.has_personal_keys) {
            // Another record can have the key and the revision by now.
            let seq = decode_leaf(&Receipt::decode(&receipt)?.leaf)?.seq;
            return Ok((seq == record.seq).then_some(receipt));
        }
        Ok(Some(receipt))
    }

    /// Counts a call that ended in a panic, and returns the error for its client.
    pub fn ended_early(&self) -> Error {
        self.panics.fetch_add(1, Ordering::Relaxed);
        Error::new(Code::Internal, "the call ended early; see the log")
    }

    /// Whether reading from `collection` records nothing in the audit log.
    pub fn reads_quietly(&self, collection: &str) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.uses_quietly(Permission::Read, collection))
    }

    /// Like [`App::reads_quietly`], for receipts.
    pub fn proves_quietly(&self, collection: &str) -> bool {
        self.caller.as_ref().is_none_or(|caller| caller.uses_quietly(Permission::Prove, collection))
    }

    /// Executes an operation that a client has requested. Returns the result as JSON.
    pub fn perform(
        &self,
        offer: &Offer,
        arguments: &Document,
        control: &Control<'_>,
    ) -> Result<String> {
        if offer.facts.needs == Needs::One(Permission::Grant) {
            self.check_authentication()?;
        }
        offer.perform(&self.db, arguments, control)
    }

    /// Fails if the server does not authenticate, because otherwise every client could create an administrator. Local
    /// clients of a shared folder pass, because they can do that with its files anyway.
    fn check_authentication(&self) -> Result<()> {
        match self.access.is_required() || self.access.has_files {
            true => Ok(()),
            false => Err(Error::new(
                Code::PermissionDenied,
                "this server does not authenticate; start it with --auth to manage tokens, roles and tenants",
            )),
        }
    }

    /// Manages tokens, roles and tenants. A server without authentication refuses this.
    pub fn manage_access(&self, act: &AccessRequest) -> Result<access::Answer> {
        self.check_authentication()?;
        self.db.manage_access(act)
    }
}
