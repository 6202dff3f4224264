//! Transactions that clients hold open. Each has a lease: if its client sends no request for [`LEASE`], the
//! transaction is rolled back, which frees its locks. The engine's own timeout ends a transaction even if its client
//! stays active.

mod endings;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::access::Guard;
use blockdb::hosting::node::raft::Permit;
use blockdb::hosting::system::Mutex;
use blockdb::{
    Code, CommitInfo, Db, Error, Reason, RequestId, Result, Transaction, TransactionState,
};
use tokio::time::Instant;

use self::endings::{Ending, Endings};

/// A transaction is rolled back after this time without a call.
pub const LEASE: Duration = Duration::from_secs(10);
/// Limit on open transactions of all callers together.
const OPEN_MAX: usize = 10_000;

/// The transactions of one caller. A caller cannot see or use those of others.
#[derive(Clone, Debug)]
pub struct Transactions {
    /// The transactions of all callers.
    all: Arc<All>,
    /// The authenticated caller; `None` if the server does not authenticate.
    caller: Option<Arc<str>>,
    /// The rights of the caller. Its transactions are rolled back if its token is revoked.
    guard: Option<Arc<Guard>>,
    /// Whether the transactions can use several groups. Then they do not end with the lead of this node.
    is_over_groups: bool,
}

/// The open transactions by id, and the outcomes of recent ones.
#[derive(Debug)]
struct All {
    /// Looks up the stored result of a commit whose transaction is not open any more.
    db: Db,
    /// The outcomes of recent transactions. They are lost at a restart.
    endings: Endings,
    /// The transactions of all callers, by id. A request clones its transaction, and releases this
    /// lock before it uses it.
    open: Mutex<HashMap<String, Held>>,
}

/// An open transaction with its lease. The mutex `All::open` guards it.
#[derive(Debug)]
struct Held {
    /// The caller that has begun it. No other one can find it.
    caller: Option<Arc<str>>,
    /// The rights of the caller.
    guard: Option<Arc<Guard>>,
    /// Each `Using` holds another reference.
    transaction: Arc<Transaction>,
    /// Calls in progress. The lease does not run out during a call.
    busy: usize,
    /// When the last call ended, or when the transaction was registered.
    heard: Instant,
    /// The permit to write when the transaction was registered. The transaction cannot commit with another one.
    permit: Option<Permit>,
}

/// An open transaction while a call uses it. Dropping this renews the lease.
#[derive(Debug)]
pub struct Using {
    transactions: Transactions,
    transaction: Arc<Transaction>,
}

impl Transactions {
    /// Starts without open transactions.
    pub fn new(db: Db) -> Self {
        let all = All { db, endings: Endings::default(), open: Mutex::default() };
        Transactions { all: Arc::new(all), caller: None, guard: None, is_over_groups: false }
    }

    /// Sets whether the database has several groups.
    pub(crate) fn over_groups(self, is_over_groups: bool) -> Self {
        Transactions { is_over_groups, ..self }
    }

    /// The same state for an authenticated caller.
    pub fn of(&self, caller: &Arc<Guard>) -> Self {
        let name = caller.principal.name.clone();
        let guard = caller.clone();
        Transactions { caller: Some(name), guard: Some(guard), ..self.clone() }
    }

    /// The permit to write now, if this node leads its cluster. A single server always has the same one.
    fn permit(&self) -> Option<Permit> {
        self.all.db.database().permit().ok().filter(|_| !self.is_over_groups)
    }

    /// The request id under which the commit is stored. It contains the caller, so that no other caller finds the
    /// commit.
    fn commit_of(&self, id: &str) -> RequestId {
        match &self.caller {
            None => RequestId::named("transaction", id),
            Some(caller) => RequestId::named(&format!("transaction of {caller}"), id),
        }
    }

    /// Remembers that `transaction` has ended in `state`.
    fn note(
        &self,
        transaction: &Transaction,
        caller: &Option<Arc<str>>,
        state: Option<TransactionState>,
    ) {
        let ending = Ending { state, order: transaction.write_order() };
        self.all.endings.note(&ending_of(&transaction.id(), caller), ending);
    }

    /// How the caller's transaction `id` has ended on this server.
    fn ending(&self, id: &str) -> Option<Ending> {
        self.all.endings.of(&ending_of(id, &self.caller))
    }

    /// Registers a transaction and returns its id. `rate_limited` if too many are open.
    pub fn hold(&self, transaction: Transaction) -> Result<String> {
        self.end_abandoned();
        let mut open = self.all.open.lock();
        if open.len() >= OPEN_MAX {
            let detail = format!("{OPEN_MAX} transactions are open; end some or try again later");
            return Err(Error::new(Code::RateLimited, detail));
        }
        let id = transaction.id();
        let transaction = Arc::new(transaction);
        let caller = self.caller.clone();
        let guard = self.guard.clone();
        let permit = self.permit();
        let held = Held { caller, guard, transaction, busy: 0, heard: Instant::now(), permit };
        open.insert(id.clone(), held);
        Ok(id)
    }

    /// Returns the transaction `id` for one call. Fails with `transaction_expired` if it is not open, or with
    /// `conflict` if another server can take over, which does not know it. Fails with `invalid_argument` if it
    /// was committed, so that the client does not repeat it and write everything twice.
    pub fn using(&self, id: &str) -> Result<Using> {
        let Some(using) = self.find(id) else {
            if self.outcome(id).is_ok_and(|state| state == COMMITTED) {
                return Err(Error::invalid(format!("transaction {id} was committed")));
            }
            if self.all.db.database().has_successors() {
                let detail = format!(
                    "there is no open transaction {id}: another server took over, or it ended; begin a new one"
                );
                return Err(Error::new(Code::Conflict, detail));
            }
            if self.ending(id).is_none() {
                let detail = format!(
                    "there is no open transaction {id}: the server may have restarted; begin again"
                );
                return Err(Error::because(Reason::TransactionLost, detail));
            }
            let detail = format!(
                "there is no open transaction {id}: it ended or its lease ran out; begin again"
            );
            return Err(Error::new(Code::TransactionExpired, detail));
        };
        Ok(using)
    }

    /// Returns the transaction `id` for one call, if it is open.
    fn find(&self, id: &str) -> Option<Using> {
        let mut open = self.all.open.lock();
        let held = open.get_mut(id).filter(|held| held.caller == self.caller)?;
        held.busy += 1;
        let transaction = held.transaction.clone();
        drop(open);
        Some(Using { transactions: self.clone(), transaction })
    }

    /// Runs `work` for a call that the client makes inside the functions of the transactions `ids`, which are
    /// separated by commas. If the call would wait for the locks of one of them, the engine refuses it, because the
    /// function cannot end before the call returns.
    pub fn inside<T>(&self, ids: Option<&str>, act: impl FnOnce() -> T) -> T {
        /// Leaves the functions, also after a panic.
        struct Inside(Vec<Using>);
        impl Drop for Inside {
            fn drop(&mut self) {
                for transaction in &self.0 {
                    transaction.leave();
                }
            }
        }
        let ids = ids.into_iter().flat_map(|ids| ids.split(','));
        // Transactions that have ended hold no locks.
        let inside = Inside(ids.filter_map(|id| self.find(id)).collect());
        for transaction in &inside.0 {
            transaction.enter();
        }
        act()
    }

    /// Commits a transaction. The result is stored, so that a client that got no response can repeat the call.
    pub fn commit(&self, id: &str) -> Result<CommitInfo> {
        self.commit_with(id, Transaction::commit_once)
    }

    /// Like [`Transactions::commit`], but the result may lack the records.
    pub fn commit_briefly(&self, id: &str) -> Result<CommitInfo> {
        self.commit_with(id, Transaction::commit_briefly)
    }

    fn commit_with(
        &self,
        id: &str,
        commit: fn(&Transaction, &RequestId) -> Result<CommitInfo>,
    ) -> Result<CommitInfo> {
        let request = self.commit_of(id);
        let using = match self.using(id) {
            Ok(using) => using,
            Err(error) => {
                let stored = self.all.db.committed(&request)?.ok_or(error)?;
                return Ok(self.ending(id).map(|it| it.order).unwrap_or_default().restore(stored));
            }
        };
        let committed = match commit(&using, &request) {
            // An earlier call of the same commit has succeeded meanwhile.
            Err(error) if using.state() == TransactionState::Committed => {
                let stored = self.all.db.committed(&request)?.ok_or(error);
                stored.map(|stored| using.write_order().restore(stored))
            }
            committed => committed,
        };
        match committed.as_ref().map_err(Error::code) {
            // The transaction stays until its lease runs out, so that the client can restart it.
            Err(Code::Conflict | Code::Deadlock) => {}
            // Only the log knows the outcome.
            Err(Code::Unavailable | Code::Timeout) => {
                self.note(&using, &self.caller, None);
                self.all.open.lock().remove(id);
            }
            _ => self.end(&using),
        }
        committed
    }

    fn end(&self, transaction: &Transaction) {
        let state = transaction.state();
        if state != TransactionState::Active {
            self.note(transaction, &self.caller, Some(state));
            self.all.open.lock().remove(&transaction.id());
        }
    }

    /// Rolls a transaction back. Does nothing if it is not open.
    pub fn rollback(&self, id: &str) {
        if let Ok(using) = self.using(id) {
            using.rollback();
            self.end(&using);
        }
    }

    /// Restarts a transaction that ended with `conflict` or `deadlock`. The new one is as old as the first, so that it
    /// has priority now.
    pub fn again(&self, id: &str) -> Result<Transaction> {
        let next = self.using(id)?.again()?;
        self.all.open.lock().remove(id);
        Ok(next)
    }

    /// Returns `active`, `committed` or `rolled_back`. `not_found` if the outcome is not known any more.
    pub fn outcome(&self, id: &str) -> Result<&'static str> {
        let own = {
            let open = self.all.open.lock();
            let own = open.get(id).filter(|held| held.caller == self.caller);
            own.map(|held| held.transaction.clone())
        };
        // This waits for calls of the transaction, so other transactions must not be locked.
        let state = own.map(|transaction| transaction.state());
        let known = state.or_else(|| self.ending(id)?.state).map(word);
        // A commit with an unknown outcome ends like a rollback, and a restart forgets all states. Then only the log
        // knows.
        let is_in_log = || Ok::<_, Error>(self.all.db.committed(&self.commit_of(id))?.is_some());
        match known {
            None | Some(ROLLED_BACK) if is_in_log()? => return Ok(COMMITTED),
            Some(known) => return Ok(known),
            None => {}
        }
        let detail =
            format!("transaction {id} is not open, and it committed nothing in the last 24 hours");
        Err(Error::new(Code::NotFound, detail))
    }

    /// The number of open transactions of all callers.
    pub fn count(&self) -> usize {
        self.all.open.lock().len()
    }

    /// Rolls back transactions whose lease has run out, those whose caller has lost its token, and those from before
    /// this node lost the lead. Their locks would block writers if the node leads again. Must be called about once a
    /// second.
    pub fn end_abandoned(&self) {
        let abandoned: Vec<Held> = {
            let mut open = self.all.open.lock();
            let permit = self.permit();
            let is_refused = |held: &Held| {
                let refusal = held.guard.as_ref().and_then(|caller| caller.now().err());
                refusal.is_some_and(|error| error.code() == Code::Unauthenticated)
            };
            let is_over = |held: &Held| {
                held.heard.elapsed() > LEASE || held.permit != permit || is_refused(held)
            };
            let is_gone = |held: &Held| held.busy == 0 && is_over(held);
            let ids: Vec<String> =
                open.iter().filter(|(_, held)| is_gone(held)).map(|(id, _)| id.clone()).collect();
            ids.iter().filter_map(|id| open.remove(id)).collect()
        };
        for held in abandoned {
            held.transaction.rollback();
            self.note(&held.transaction, &held.caller, Some(held.transaction.state()));
        }
    }
}

/// The key of an outcome in [`Endings`]. It contains the caller, so that no other caller finds the outcome.
fn ending_of(id: &str, caller: &Option<Arc<str>>) -> String {
    caller.as_ref().map_or(id.to_owned(), |caller| format!("{id} of {caller}"))
}

const COMMITTED: &str = "committed";
const ROLLED_BACK: &str = "rolled_back";

fn word(state: TransactionState) -> &'static str {
    match state {
        TransactionState::Active => "active",
        TransactionState::Committed => COMMITTED,
        TransactionState::RolledBack => ROLLED_BACK,
    }
}

impl Using {
    /// The transaction, for a response that outlasts the call. This reference does not keep the lease.
    pub fn transaction(&self) -> Arc<Transaction> {
        self.transaction.clone()
    }
}

impl std::ops::Deref for Using {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        &self.transaction
    }
}

impl Drop for Using {
    fn drop(&mut self) {
        if let Some(held) = self.transactions.all.open.lock().get_mut(&self.transaction.id()) {
            held.busy -= 1;
            held.heard = Instant::now();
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
        let transactions = Transactions::new(db.clone());
        let begin = || db.begin(Default::default()).unwrap();
        let ids = [begin(), begin()].map(|transaction| transactions.hold(transaction).unwrap());
        let outcomes = || ids.each_ref().map(|id| transactions.outcome(id).unwrap());

        // A commit with an unknown outcome leaves the state `RolledBack`, and its entry can still reach the log. Here
        // another transaction writes this entry for the first id.
        for id in &ids {
            transactions.using(id).unwrap().rollback();
        }
        let late = begin();
        late.collection("events").insert(doc! {}).unwrap();
        late.commit_once(&transactions.commit_of(&ids[0])).unwrap();
        assert_eq!(outcomes(), [COMMITTED, ROLLED_BACK]);

        // Now only `Endings` has their states.
        for id in &ids {
            transactions.rollback(id);
        }
        assert_eq!(transactions.count(), 0);
        assert_eq!(outcomes(), [COMMITTED, ROLLED_BACK]);
    }
}
