//! A transaction of an authenticated caller. Each call within it is checked like a call outside of a
//! transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::needs;
use crate::access::{AUDIT_NAME, Guard};
use crate::api::catalogue::{self, On};
use crate::api::engine::{Records, Session};
use crate::api::find::FindQuery;
use crate::api::range::Keyed;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::retries::Pace;
use crate::api::transaction::CommitInfo;
use crate::database::Database;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::query::Aggregate;
use crate::shard::read::KeyRange;
use crate::transaction::TransactionState;

/// A transaction with the rights of its caller.
#[derive(Debug)]
pub struct GuardedSession {
    /// Executes the calls that have passed the checks.
    session: Box<dyn Session>,
    /// Checks each call against the rights of the caller.
    guard: Arc<Guard>,
    /// Used to look up the remaining quota of the caller's tenant.
    database: Arc<Database>,
    /// Whether the transaction only reads. It then takes no locks, so it may read the audit log.
    is_read_only: bool,
    /// Updated after each successful write, and locked during the commit.
    staged: Mutex<Staged>,
}

/// The writes of a transaction so far.
#[derive(Debug, Default)]
struct Staged {
    /// The number of writes, which counts against the quota of the tenant.
    records: u64,
    /// The total size of their documents.
    bytes: u64,
    /// The collections that were written. The error of a commit must not reveal their data to a
    /// caller that may not read it.
    collections: BTreeSet<String>,
}

macro_rules! check {
    ($self:ident, $operation:literal, $name:expr) => {
        $self.guard.check($operation, needs!(Transaction, $operation), Some($name))?
    };
}

impl GuardedSession {
    /// Runs `commit` if the caller still has the same rights, and the writes fit into the quota of its tenant.
    fn checked<T>(&self, commit: impl FnOnce() -> Result<T>) -> Result<T> {
        let now = self.guard.now().inspect_err(|_| self.session.rollback())?;
        if now.rights != self.guard.principal.rights {
            self.session.rollback();
            let detail =
                "the rights of the caller have changed during the transaction; it was rolled back";
            return Err(Error::new(Code::PermissionDenied, detail));
        }
        let staged = self.staged.lock();
        if staged.records > 0 {
            // Other calls of the tenant may have written since.
            let checked = self.check_room(staged.records, staged.bytes);
            checked.inspect_err(|_| self.session.rollback())?;
        }
        let names = &staged.collections;
        commit().map_err(|error| {
            names.iter().fold(error, |error, name| self.guard.without_data(name, error))
        })
    }

    /// Adds the checks of `guard` to `session`.
    pub fn new(
        session: Box<dyn Session>,
        guard: Arc<Guard>,
        database: Arc<Database>,
        is_read_only: bool,
    ) -> Self {
        GuardedSession { session, guard, database, is_read_only, staged: Mutex::default() }
    }

    /// Refuses to read the audit log in a transaction that takes locks. Its locks would block new entries of
    /// the audit log until the transaction ends, and without these entries no user could log in.
    fn check_locks(&self, name: &str) -> Result<()> {
        match name == AUDIT_NAME && !self.is_read_only {
            true => Err(Error::invalid(format!(
                "{AUDIT_NAME} can be read in read-only transactions, and outside of transactions"
            ))),
            false => Ok(()),
        }
    }

    /// Refuses writes beyond the limits of the caller's tenant.
    fn check_room(&self, records: u64, bytes: u64) -> Result<()> {
        match &self.guard.principal.tenant {
            Some(tenant) => tenant.room(&self.database)?.check(records, bytes),
            None => Ok(()),
        }
    }

    /// Runs `write`, which writes a document of `bytes` to the collection `name`, unless the transaction would exceed the
    /// limits of the caller's tenant.
    fn stage<T>(&self, name: &str, bytes: usize, write: impl FnOnce() -> Result<T>) -> Result<T> {
        let bytes = bytes as u64;
        let (staged_records, staged_bytes) = {
            let staged = self.staged.lock();
            (staged.records, staged.bytes)
        };
        self.check_room(staged_records + 1, staged_bytes + bytes)?;
        let written = write().map_err(|error| self.guard.without_data(name, error))?;
        let mut staged = self.staged.lock();
        staged.records += 1;
        staged.bytes += bytes;
        if !staged.collections.contains(name) {
            staged.collections.insert(name.to_owned());
        }
        Ok(written)
    }
}

impl Session for GuardedSession {
    fn id(&self) -> String {
        self.session.id()
    }

    fn state(&self) -> TransactionState {
        self.session.state()
    }

    fn started_at(&self) -> Timestamp {
        self.session.started_at()
    }

    fn insert(&self, name: &str, item: Keyed) -> Result<String> {
        check!(self, "insert", name);
        self.stage(name, item.document.len_bytes(), || self.session.insert(name, item))
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expect: Option<u64>,
    ) -> Result<String> {
        check!(self, "put", name);
        let bytes = document.len_bytes();
        self.stage(name, bytes, || self.session.put(name, key, document, expect))
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        check!(self, "get", name);
        if for_update {
            // The lock also keeps out other readers, so only users who may write get it.
            check!(self, "put", name);
        }
        self.check_locks(name)?;
        self.session.get(name, key, for_update)
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        check!(self, "scan", name);
        self.check_locks(name)?;
        self.session.scan(name, range, limit)
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        check!(self, "find", name);
        self.check_locks(name)?;
        self.session.find(name, query)
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        check!(self, "count", name);
        self.check_locks(name)?;
        self.session.count(name, query)
    }

    fn aggregate(&self, name: &str, given: &Aggregate) -> Result<Vec<Document>> {
        check!(self, "aggregate", name);
        self.check_locks(name)?;
        self.session.aggregate(name, given)
    }

    fn commit(&self, told: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>> {
        self.checked(|| self.session.commit(told, request))
    }

    fn commit_briefly(&self, request: &RequestId) -> Result<CommitInfo> {
        self.checked(|| self.session.commit_briefly(request))
    }

    fn rollback(&self) {
        self.session.rollback();
    }

    fn was_aborted(&self) -> bool {
        self.session.was_aborted()
    }

    fn again(&self) -> Result<Box<dyn Session>> {
        let session = self.session.again()?;
        let guard = self.guard.clone();
        let database = self.database.clone();
        Ok(Box::new(GuardedSession::new(session, guard, database, self.is_read_only)))
    }

    fn pace(&self) -> Pace {
        self.session.pace()
    }

    fn enter(&self) {
        self.session.enter();
    }

    fn leave(&self) {
        self.session.leave();
    }
}
