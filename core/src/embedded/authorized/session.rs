//! A transaction of an authenticated caller. Each call within it is checked like a call outside of a
//! transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::required_permission;
use crate::access::{AUDIT_COLLECTION_NAME, AccessGuard, PlannedWrites};
use crate::api::catalogue::{self, OperationTarget};
use crate::api::engine::{Records, TransactionSession};
use crate::api::find::FindQuery;
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::retries::RetryTimer;
use crate::api::transaction::CommitInfo;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::query::{Aggregate, EventTime};
use crate::shard::read::KeyRange;
use crate::transaction::TransactionState;

/// A transaction with the rights of its caller.
#[derive(Debug)]
pub struct AuthorizedSession {
    /// Executes the calls that have passed the checks.
    session: Box<dyn TransactionSession>,
    /// Checks each call against the rights of the caller.
    guard: Arc<AccessGuard>,
    /// Used to look up the usage of tenants.
    database: Arc<Database>,
    /// Whether the transaction only reads. It then takes no locks, so it may read the audit log.
    is_read_only: bool,
    /// Updated after each successful write, and locked during the commit.
    staged: Mutex<StagedWrites>,
}

/// The writes of a transaction so far.
#[derive(Debug, Default)]
struct StagedWrites {
    /// The writes that count against the limits of tenants.
    planned: PlannedWrites,
    /// The collections that were written. The error of a commit must not reveal their data to a
    /// caller that may not read it.
    collections: BTreeSet<String>,
}

macro_rules! check_permission {
    ($self:ident, $operation:literal, $name:expr) => {
        $self.guard.check($operation, required_permission!(Transaction, $operation), Some($name))?
    };
}

impl AuthorizedSession {
    /// Runs `commit` if the caller still has the same rights, and the writes fit into the limits of their tenants.
    fn commit_if_allowed<T>(&self, commit: impl FnOnce() -> Result<T>) -> Result<T> {
        let principal = self.guard.current_principal().inspect_err(|_| self.session.rollback())?;
        if principal.rights != self.guard.principal.rights {
            self.session.rollback();
            let detail =
                "the rights of the caller have changed during the transaction; it was rolled back";
            return Err(Error::new(Code::PermissionDenied, detail));
        }
        let staged = self.staged.lock();
        // Other calls may have filled a tenant since.
        staged.planned.check(&self.database).inspect_err(|_| self.session.rollback())?;
        let collection_names = &staged.collections;
        commit().map_err(|error| {
            collection_names.iter().fold(error, |error, name| self.guard.redact_error(name, error))
        })
    }

    /// Adds the checks of `guard` to `session`.
    pub fn new(
        session: Box<dyn TransactionSession>,
        guard: Arc<AccessGuard>,
        database: Arc<Database>,
        is_read_only: bool,
    ) -> Self {
        AuthorizedSession { session, guard, database, is_read_only, staged: Mutex::default() }
    }

    /// Refuses to read the audit log in a transaction that takes locks. Its locks would block new entries of
    /// the audit log until the transaction ends, and without these entries no user could log in.
    fn check_audit_read(&self, name: &str) -> Result<()> {
        match name == AUDIT_COLLECTION_NAME && !self.is_read_only {
            true => Err(Error::invalid(format!(
                "{AUDIT_COLLECTION_NAME} can be read in read-only transactions, and outside of transactions"
            ))),
            false => Ok(()),
        }
    }

    /// Runs `write`, which writes a document of `bytes` to the collection `name`, unless the transaction would exceed the
    /// limits of its tenant.
    fn stage_write<T>(
        &self,
        name: &str,
        bytes: usize,
        write: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let mut planned = self.staged.lock().planned.clone();
        planned.add(&self.guard, name, bytes)?;
        planned.check(&self.database)?;
        let output = write().map_err(|error| self.guard.redact_error(name, error))?;
        let mut staged = self.staged.lock();
        staged.planned.add(&self.guard, name, bytes)?;
        if !staged.collections.contains(name) {
            staged.collections.insert(name.to_owned());
        }
        Ok(output)
    }
}

impl TransactionSession for AuthorizedSession {
    fn id(&self) -> String {
        self.session.id()
    }

    fn state(&self) -> TransactionState {
        self.session.state()
    }

    fn started_at(&self) -> Timestamp {
        self.session.started_at()
    }

    fn insert(&self, name: &str, item: KeyedDocument) -> Result<String> {
        check_permission!(self, "insert", name);
        self.stage_write(name, item.document.len_bytes(), || self.session.insert(name, item))
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
    ) -> Result<String> {
        check_permission!(self, "put", name);
        let bytes = document.len_bytes();
        self.stage_write(name, bytes, || self.session.put(name, key, document, expected_revision))
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        check_permission!(self, "get", name);
        if for_update {
            // The lock also keeps out other readers, so only users who may write get it.
            check_permission!(self, "put", name);
        }
        self.check_audit_read(name)?;
        self.session.get(name, key, for_update)
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        check_permission!(self, "scan", name);
        self.check_audit_read(name)?;
        self.session.scan(name, range, limit)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        check_permission!(self, "find", name);
        self.check_audit_read(name)?;
        self.session.find(name, query)
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        check_permission!(self, "count", name);
        self.check_audit_read(name)?;
        self.session.count(name, query)
    }

    fn aggregate(
        &self,
        name: &str,
        request: &Aggregate,
        event_time: Option<&Arc<EventTime>>,
    ) -> Result<Vec<Document>> {
        check_permission!(self, "aggregate", name);
        self.check_audit_read(name)?;
        self.session.aggregate(name, request, event_time)
    }

    fn commit(&self, wants_info: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>> {
        self.commit_if_allowed(|| self.session.commit(wants_info, request))
    }

    // Like `commit`, but the result may lack the list of records.
    fn commit_briefly(&self, request: &RequestId) -> Result<CommitInfo> {
        self.commit_if_allowed(|| self.session.commit_briefly(request))
    }

    fn rollback(&self) {
        self.session.rollback();
    }

    fn was_aborted(&self) -> bool {
        self.session.was_aborted()
    }

    // Begins a new attempt after an abort, which keeps the age of this transaction.
    fn again(&self) -> Result<Box<dyn TransactionSession>> {
        let session = self.session.again()?;
        let guard = self.guard.clone();
        let database = self.database.clone();
        Ok(Box::new(AuthorizedSession::new(session, guard, database, self.is_read_only)))
    }

    // Returns the clock and the random source for the pauses between attempts.
    fn pace(&self) -> RetryTimer {
        self.session.pace()
    }

    fn enter(&self) {
        self.session.enter();
    }

    fn leave(&self) {
        self.session.leave();
    }
}
