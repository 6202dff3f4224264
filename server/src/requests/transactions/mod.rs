//! Transactions that clients hold open. Each has a lease: if its client sends no request for [`LEASE_DURATION`], the
//! transaction is rolled back, which frees its locks. The engine's own timeout ends a transaction even if its client
//! stays active. A client can also let its transaction end with its connection, so that a killed process blocks no other one.

mod outcomes;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use blockdb::api::transaction::already_committed_error;
use blockdb::unstable::access::AccessGuard;
use blockdb::unstable::node::raft::EpochWritePermit;
use blockdb::unstable::system::Mutex;
use blockdb::{
    Code, CommitInfo, Db, Error, Reason, RequestId, Result, Transaction, TransactionState,
};
use tokio::time::Instant;

use self::outcomes::{RecentOutcome, RecentOutcomes};
use crate::requests::admission::note_open_transaction;
use crate::transport::connections::ConnectionActivity;

/// A transaction is rolled back after this time without a call.
pub const LEASE_DURATION: Duration = Duration::from_secs(10);
/// The lease of a transaction whose connection has closed. Packages make a call twice a second, so they have a second to
/// connect again.
const LEASE_WITHOUT_CONNECTION: Duration = Duration::from_millis(1500);
/// Limit on open transactions of all callers together.
const OPEN_TRANSACTIONS_MAX: usize = 10_000;

/// The transactions of one caller. A caller cannot see or use those of others.
#[derive(Clone, Debug)]
pub struct OpenTransactions {
    /// The transactions of all callers.
    registry: Arc<TransactionRegistry>,
    /// The authenticated caller; `None` if the server does not authenticate.
    caller: Option<Arc<str>>,
    /// The rights of the caller. Its transactions are rolled back if its token is revoked.
    access_guard: Option<Arc<AccessGuard>>,
    /// Whether the transactions can use several groups. Then they do not end with the lead of this node.
    spans_groups: bool,
    /// The connection of the current gRPC call.
    pub(crate) connection: Option<Weak<ConnectionActivity>>,
}

/// The open transactions by id, and the outcomes of recent ones.
#[derive(Debug)]
struct TransactionRegistry {
    /// Looks up the stored result of a commit whose transaction is not open any more.
    db: Db,
    /// The outcomes of recent transactions. They are lost at a restart.
    outcomes: RecentOutcomes,
    /// The transactions of all callers, by id. A request clones its transaction, and releases this
    /// lock before it uses it.
    open: Mutex<HashMap<String, LeasedTransaction>>,
}

/// An open transaction with its lease. The mutex `TransactionRegistry::open` guards it.
#[derive(Debug)]
struct LeasedTransaction {
    /// The caller that has begun it. No other one can find it.
    caller: Option<Arc<str>>,
    /// The rights of the caller.
    access_guard: Option<Arc<AccessGuard>>,
    /// Each `TransactionInUse` holds another reference.
    transaction: Arc<Transaction>,
    /// Calls in progress. The lease does not run out during a call.
    active_calls: usize,
    /// When the last call ended, or when the transaction was registered.
    renewed_at: Instant,
    /// The leader's write epoch when the transaction was registered. It cannot commit in another epoch.
    write_permit: Option<EpochWritePermit>,
    /// The connection of the last call, if the transaction ends with it.
    connection: Option<Weak<ConnectionActivity>>,
}

impl LeasedTransaction {
    fn has_lost_its_client(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.strong_count() == 0)
            && self.renewed_at.elapsed() > LEASE_WITHOUT_CONNECTION
    }
}

/// An open transaction while a call uses it. Dropping this renews the lease.
#[derive(Debug)]
pub struct TransactionInUse {
    transactions: OpenTransactions,
    transaction: Arc<Transaction>,
}

impl OpenTransactions {
    /// Starts without open transactions.
    pub fn new(db: Db) -> Self {
        let registry =
            TransactionRegistry { db, outcomes: RecentOutcomes::default(), open: Mutex::default() };
        OpenTransactions {
            registry: Arc::new(registry),
            caller: None,
            access_guard: None,
            spans_groups: false,
            connection: None,
        }
    }

    /// Sets whether the database has several groups.
    pub(crate) fn with_spans_groups(self, spans_groups: bool) -> Self {
        OpenTransactions { spans_groups, ..self }
    }

    /// Whether the database has several groups.
    pub(crate) fn spans_groups(&self) -> bool {
        self.spans_groups
    }

    /// The same state for an authenticated caller.
    pub fn for_caller(&self, access_guard: &Arc<AccessGuard>) -> Self {
        let name = access_guard.principal.name.clone();
        let guard = access_guard.clone();
        OpenTransactions { caller: Some(name), access_guard: Some(guard), ..self.clone() }
    }

    /// The permit to write now, if this node leads its cluster. A single server always has the same one.
    fn write_permit(&self) -> Option<EpochWritePermit> {
        self.registry.db.database().write_permit().ok().filter(|_| !self.spans_groups)
    }

    /// The request id under which the commit is stored. It contains the caller, so that no other caller finds the
    /// commit.
    fn commit_request_id(&self, id: &str) -> RequestId {
        match &self.caller {
            // The first argument is the scope in which the id is valid.
            None => RequestId::expiring("transaction", id),
            Some(caller) => RequestId::expiring(&format!("transaction of {caller}"), id),
        }
    }

    /// Remembers that `transaction` has ended in `state`.
    fn record_outcome(
        &self,
        transaction: &Transaction,
        caller: &Option<Arc<str>>,
        state: Option<TransactionState>,
    ) {
        // The write order is the order in which the transaction wrote its collections. It sorts the records in the
        // result of a repeated commit.
        let outcome = RecentOutcome { state, write_order: transaction.write_order() };
        self.registry.outcomes.record(&outcome_key(&transaction.id(), caller), outcome);
    }

    /// How the caller's transaction `id` has ended on this server.
    fn recent_outcome(&self, id: &str) -> Option<RecentOutcome> {
        self.registry.outcomes.get(&outcome_key(id, &self.caller))
    }

    /// Registers a transaction and returns its id. `rate_limited` if too many are open.
    pub fn register(&self, transaction: Transaction) -> Result<String> {
        self.register_with(transaction, false)
    }

    /// Like [`OpenTransactions::register`], for a transaction that may end with the connection of its client.
    pub fn register_with(
        &self,
        transaction: Transaction,
        ends_with_connection: bool,
    ) -> Result<String> {
        self.roll_back_abandoned();
        let mut open = self.registry.open.lock();
        if open.len() >= OPEN_TRANSACTIONS_MAX {
            let detail = format!(
                "{OPEN_TRANSACTIONS_MAX} transactions are open; end some or try again later"
            );
            return Err(Error::new(Code::RateLimited, detail));
        }
        let id = transaction.id();
        let transaction = Arc::new(transaction);
        let caller = self.caller.clone();
        let guard = self.access_guard.clone();
        let write_permit = self.write_permit();
        let leased = LeasedTransaction {
            caller,
            access_guard: guard,
            transaction,
            active_calls: 0,
            renewed_at: Instant::now(),
            write_permit,
            connection: self.connection.clone().filter(|_| ends_with_connection),
        };
        open.insert(id.clone(), leased);
        Ok(id)
    }

    /// Returns the transaction `id` for one call. Fails with `transaction_expired` if it is not open, or with
    /// `conflict` if another server can take over, which does not know it. Fails with `invalid_argument` if it
    /// was committed, so that the client does not repeat it and write everything twice.
    pub fn acquire(&self, id: &str) -> Result<TransactionInUse> {
        note_open_transaction();
        let Some(in_use) = self.try_acquire(id) else {
            if self.outcome(id).is_ok_and(|state| state == COMMITTED) {
                return Err(Error::invalid(format!("transaction {id} was committed")));
            }
            if self.registry.db.database().can_fail_over() {
                let detail = format!(
                    "there is no open transaction {id}: another server took over, or it ended; begin a new one"
                );
                return Err(Error::new(Code::Conflict, detail));
            }
            if self.recent_outcome(id).is_none() {
                let detail = format!(
                    "there is no open transaction {id}: the server may have restarted, or lost the connection; begin again"
                );
                return Err(Error::because(Reason::TransactionLost, detail));
            }
            let detail = format!(
                "there is no open transaction {id}: it ended or its lease ran out; begin again"
            );
            return Err(Error::new(Code::TransactionExpired, detail));
        };
        Ok(in_use)
    }

    /// Returns the transaction `id` for one call, if it is open.
    fn try_acquire(&self, id: &str) -> Option<TransactionInUse> {
        let mut open = self.registry.open.lock();
        let leased = open.get_mut(id).filter(|leased| leased.caller == self.caller)?;
        leased.active_calls += 1;
        if leased.connection.is_some() {
            leased.connection.clone_from(&self.connection);
        }
        let transaction = leased.transaction.clone();
        drop(open);
        Some(TransactionInUse { transactions: self.clone(), transaction })
    }

    /// Runs `work` for a call that the client makes inside the functions of the transactions `ids`, which are
    /// separated by commas. If the call would wait for the locks of one of them, the engine refuses it, because the
    /// function cannot end before the call returns.
    pub fn run_nested<T>(&self, ids: Option<&str>, work: impl FnOnce() -> T) -> T {
        /// Leaves the functions, also after a panic.
        struct EnteredTransactions(Vec<TransactionInUse>);
        impl Drop for EnteredTransactions {
            fn drop(&mut self) {
                for transaction in &self.0 {
                    transaction.leave();
                }
            }
        }
        let ids = ids.into_iter().flat_map(|ids| ids.split(','));
        // Transactions that have ended hold no locks.
        let entered = EnteredTransactions(ids.filter_map(|id| self.try_acquire(id)).collect());
        for transaction in &entered.0 {
            transaction.enter_for_client();
        }
        work()
    }

    /// Commits a transaction. The result is stored, so that a client that got no response can repeat the call.
    pub fn commit(&self, id: &str) -> Result<CommitInfo> {
        self.commit_named(id, None, true)
    }

    /// Like [`OpenTransactions::commit`]. With a `name`, the result is stored under it, and no other transaction commits
    /// with it. Unless the caller `needs_records`, the result may lack them.
    pub fn commit_named(
        &self,
        id: &str,
        name: Option<&RequestId>,
        needs_records: bool,
    ) -> Result<CommitInfo> {
        let db = &self.registry.db;
        let request_id = name.copied().unwrap_or_else(|| self.commit_request_id(id));
        // Without a result, the transaction `id` can never commit afterwards.
        let stored_commit = |error: Error| {
            let commit = match name {
                Some(name) => db.find_commit(name, Some(id))?,
                None => db.committed(&request_id)?,
            };
            match commit {
                Some(commit) if commit.transaction != id => Err(already_committed_error(&commit)),
                commit => commit.ok_or(error),
            }
        };
        let in_use = match self.acquire(id) {
            Ok(in_use) => in_use,
            Err(error) => {
                let write_order = self.recent_outcome(id).map(|it| it.write_order);
                return Ok(write_order.unwrap_or_default().reorder_records(stored_commit(error)?));
            }
        };
        // The transaction may have read the writes of its twin, and then have written nothing, or to another group.
        let refusal = match name.map_or(Ok(None), |name| db.find_commit(name, None)) {
            Ok(twin) => {
                twin.filter(|it| it.transaction != id).map(|it| already_committed_error(&it))
            }
            Err(error) if error.retryable() => return Err(error),
            Err(error) => Some(error),
        };
        if let Some(refusal) = refusal {
            in_use.rollback();
            self.remove_if_ended(&in_use);
            return Err(refusal);
        }
        let commit_result = match needs_records {
            true => in_use.commit_once(&request_id),
            false => in_use.commit_briefly(&request_id),
        };
        let commit_result = match commit_result {
            // An earlier call of the same commit has succeeded meanwhile.
            Err(error) if in_use.state() == TransactionState::Committed => {
                stored_commit(error).map(|commit| in_use.write_order().reorder_records(commit))
            }
            // The server's own id does not make it safe to run the whole transaction again.
            Err(error) if error.outcome_unknown() && name.is_none() => {
                Err(error.with_unknown_outcome())
            }
            commit_result => commit_result,
        };
        match commit_result.as_ref().map_err(Error::code) {
            // The transaction stays until its lease runs out, so that the client can restart it.
            Err(Code::Conflict | Code::Deadlock) => {}
            // Only the log knows the outcome.
            Err(Code::Unavailable | Code::Timeout) => {
                self.record_outcome(&in_use, &self.caller, None);
                self.registry.open.lock().remove(id);
            }
            _ => self.remove_if_ended(&in_use),
        }
        commit_result
    }

    fn remove_if_ended(&self, transaction: &Transaction) {
        let state = transaction.state();
        if state != TransactionState::Active {
            self.record_outcome(transaction, &self.caller, Some(state));
            self.registry.open.lock().remove(&transaction.id());
        }
    }

    /// Rolls a transaction back. Does nothing if it is not open.
    pub fn rollback(&self, id: &str) {
        if let Ok(in_use) = self.acquire(id) {
            in_use.rollback();
            self.remove_if_ended(&in_use);
        }
    }

    /// Restarts a transaction that ended with `conflict` or `deadlock`. The new one is as old as the first, so that it
    /// has priority now.
    pub fn restart(&self, id: &str) -> Result<Transaction> {
        let next = self.acquire(id)?.begin_next_attempt()?;
        self.registry.open.lock().remove(id);
        Ok(next)
    }

    /// Returns `active`, `committed` or `rolled_back`. `not_found` if the outcome is not known any more.
    pub fn outcome(&self, id: &str) -> Result<&'static str> {
        let open_transaction = {
            let open = self.registry.open.lock();
            let open_transaction = open.get(id).filter(|leased| leased.caller == self.caller);
            open_transaction.map(|leased| leased.transaction.clone())
        };
        // This waits for calls of the transaction, so other transactions must not be locked.
        let state = open_transaction.map(|transaction| transaction.state());
        let known_state = state.or_else(|| self.recent_outcome(id)?.state).map(state_name);
        // A commit with an unknown outcome ends like a rollback, and a restart forgets all states. Then only the log
        // knows.
        let is_in_log =
            || Ok::<_, Error>(self.registry.db.committed(&self.commit_request_id(id))?.is_some());
        match known_state {
            None | Some(ROLLED_BACK) if is_in_log()? => return Ok(COMMITTED),
            Some(known_state) => return Ok(known_state),
            None => {}
        }
        let detail = format!(
            "transaction {id} is not open, and no commit of the last 24 hours is stored under its id"
        );
        Err(Error::new(Code::NotFound, detail))
    }

    /// The number of open transactions of all callers.
    pub fn count(&self) -> usize {
        self.registry.open.lock().len()
    }

    /// Rolls back transactions whose lease has run out, those whose caller has lost its token, and those from before
    /// this node lost the lead. Their locks would block writers if the node leads again. Must be called several times a
    /// second while transactions are open.
    pub fn roll_back_abandoned(&self) {
        let abandoned: Vec<LeasedTransaction> = {
            let mut open = self.registry.open.lock();
            let permit = self.write_permit();
            let is_revoked = |leased: &LeasedTransaction| {
                let refusal = leased
                    .access_guard
                    .as_ref()
                    .and_then(|access_guard| access_guard.current_principal().err());
                refusal.is_some_and(|error| error.code() == Code::Unauthenticated)
            };
            let is_expired = |leased: &LeasedTransaction| {
                leased.renewed_at.elapsed() > LEASE_DURATION
                    || leased.has_lost_its_client()
                    || leased.write_permit != permit
                    || is_revoked(leased)
            };
            let is_abandoned =
                |leased: &LeasedTransaction| leased.active_calls == 0 && is_expired(leased);
            let ids: Vec<String> = open
                .iter()
                .filter(|(_, leased)| is_abandoned(leased))
                .map(|(id, _)| id.clone())
                .collect();
            ids.iter().filter_map(|id| open.remove(id)).collect()
        };
        for leased in abandoned {
            leased.transaction.rollback();
            // Without an outcome, a client that comes back gets `transaction_lost`, and runs its function again.
            if leased.has_lost_its_client() {
                continue;
            }
            self.record_outcome(
                &leased.transaction,
                &leased.caller,
                Some(leased.transaction.state()),
            );
        }
    }
}

/// The key of an outcome in [`RecentOutcomes`]. It contains the caller, so that no other caller finds the outcome.
fn outcome_key(id: &str, caller: &Option<Arc<str>>) -> String {
    caller.as_ref().map_or(id.to_owned(), |caller| format!("{id} of {caller}"))
}

const COMMITTED: &str = "committed";
const ROLLED_BACK: &str = "rolled_back";

fn state_name(state: TransactionState) -> &'static str {
    match state {
        TransactionState::Active => "active",
        TransactionState::Committed => COMMITTED,
        TransactionState::RolledBack => ROLLED_BACK,
    }
}

impl TransactionInUse {
    /// The transaction, for a response that outlasts the call. This reference does not keep the lease.
    pub fn transaction(&self) -> Arc<Transaction> {
        self.transaction.clone()
    }
}

impl std::ops::Deref for TransactionInUse {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        &self.transaction
    }
}

impl Drop for TransactionInUse {
    fn drop(&mut self) {
        if let Some(leased) = self.transactions.registry.open.lock().get_mut(&self.transaction.id())
        {
            leased.active_calls -= 1;
            leased.renewed_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn a_transaction_whose_commit_is_in_the_log_is_not_reported_as_rolled_back() {
        let db = Db::open(":memory:").unwrap();
        db.create_collection("events", Default::default()).unwrap();
        let transactions = OpenTransactions::new(db.clone());
        let begin = || db.begin(Default::default()).unwrap();
        let ids = [begin(), begin()].map(|transaction| transactions.register(transaction).unwrap());
        let outcomes = || ids.each_ref().map(|id| transactions.outcome(id).unwrap());

        // A commit with an unknown outcome leaves the state `RolledBack`, and its entry can still reach the log. Here
        // another transaction writes this entry for the first id.
        for id in &ids {
            transactions.acquire(id).unwrap().rollback();
        }
        let late_transaction = begin();
        late_transaction.collection("events").insert(doc! {}).unwrap();
        late_transaction.commit_once(&transactions.commit_request_id(&ids[0])).unwrap();
        assert_eq!(outcomes(), [COMMITTED, ROLLED_BACK]);

        // Now only `RecentOutcomes` has their states.
        for id in &ids {
            transactions.rollback(id);
        }
        assert_eq!(transactions.count(), 0);
        assert_eq!(outcomes(), [COMMITTED, ROLLED_BACK]);
    }
}
