//! Detects calls that would deadlock with a transaction on their own thread. While a thread runs
//! the function of a transaction, a call that it makes outside of the transaction must not wait for
//! the transaction's locks: the transaction cannot end before the call returns.
//!
//! A write outside of the transaction is refused in any case, because a rollback would not take it back.
//!
//! Each thread has a list of the transactions whose functions it runs. A worker thread that does the
//! work of a call takes over the caller's list ([`EnclosingTransactions::run_within`]). A server does the same for its
//! clients, which send the ids of their transactions with each call. An asynchronous function runs
//! on several threads, so its language binding keeps the list and passes it with each call.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::LockManager;
use super::manager::LockManagerInner;
use super::types::OwnerId;
use crate::host::sync::thread_local;

thread_local! {
    static CURRENT_TRANSACTIONS: RefCell<EnclosingTransactions> =
        const { RefCell::new(EnclosingTransactions { embedded_owners: Vec::new(), remote_ids: Vec::new(), functions: Vec::new() }) };
}

/// The transactions whose functions a thread runs, outermost first.
#[derive(Clone, Debug, Default)]
pub struct EnclosingTransactions {
    /// The transactions of databases in this process.
    embedded_owners: Vec<(Weak<LockManagerInner>, OwnerId)>,
    /// The ids of transactions that this process has opened on servers.
    remote_ids: Vec<String>,
    /// The transactions that the program in this process has begun.
    functions: Vec<Weak<TransactionFunction>>,
}

/// The function of a transaction that can write.
#[derive(Debug)]
pub struct TransactionFunction {
    /// The address that identifies the transaction's database.
    database: usize,
    /// False for a read-only transaction, and from the commit or the rollback on.
    refuses_other_writes: AtomicBool,
}

impl TransactionFunction {
    /// The function of a transaction of the database with this address.
    pub fn new(database: usize, is_read_only: bool) -> Arc<Self> {
        Arc::new(TransactionFunction { database, refuses_other_writes: (!is_read_only).into() })
    }

    /// Records that the current thread starts to run this function.
    pub fn enter(self: &Arc<Self>) {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let functions = &mut transactions.borrow_mut().functions;
            functions.retain(|function| function.strong_count() > 0);
            functions.push(Arc::downgrade(self));
        });
    }

    /// Records that the current thread has left it. Does nothing on another thread.
    pub fn leave(self: &Arc<Self>) {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let functions = &mut transactions.borrow_mut().functions;
            if let Some(index) = functions.iter().rposition(|it| it.as_ptr() == Arc::as_ptr(self)) {
                functions.remove(index);
            }
        });
    }

    /// Records that the transaction takes no more writes. Tasks that the function has started can then write again.
    pub fn end(&self) {
        self.refuses_other_writes.store(false, Ordering::Relaxed);
    }

    /// Whether the current thread runs the function of an open transaction of the database with this address.
    #[inline]
    pub fn is_running_on(database: impl Fn() -> usize) -> bool {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let functions = &transactions.borrow().functions;
            functions.iter().filter_map(Weak::upgrade).any(|it| {
                it.database == database() && it.refuses_other_writes.load(Ordering::Relaxed)
            })
        })
    }
}

impl EnclosingTransactions {
    /// The same list for a log handler, whose writes must stay after a rollback.
    pub fn allowing_writes(self) -> Self {
        EnclosingTransactions { functions: Vec::new(), ..self }
    }

    /// The same list for a call through the transaction `id` of a server. Only the functions around its own wait for it.
    pub fn around_remote(mut self, id: &str) -> Self {
        let own_index = self.remote_ids.iter().position(|candidate| candidate == id);
        self.remote_ids.truncate(own_index.unwrap_or(usize::MAX));
        self
    }

    /// Copies the list of the current thread, for a worker thread that does its work.
    pub fn current() -> EnclosingTransactions {
        CURRENT_TRANSACTIONS.with(|transactions| transactions.borrow().clone())
    }

    /// Calls `run` with this list as the list of the current thread.
    pub fn run_within<T>(self, run: impl FnOnce() -> T) -> T {
        /// Restores the thread's own list, also after a panic.
        struct Restore(EnclosingTransactions);
        impl Drop for Restore {
            fn drop(&mut self) {
                let previous = std::mem::take(&mut self.0);
                CURRENT_TRANSACTIONS.with(|transactions| *transactions.borrow_mut() = previous);
            }
        }
        let _restore =
            Restore(CURRENT_TRANSACTIONS.with(|transactions| transactions.replace(self)));
        run()
    }

    /// Returns the transactions of `manager` that wait for a call of this thread made as `caller`.
    pub(super) fn blocked_by_call(manager: &LockManagerInner, caller: OwnerId) -> Vec<OwnerId> {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let transactions = transactions.borrow();
            let manager_entries = transactions.embedded_owners.iter();
            let manager_entries = manager_entries
                .filter(|(owner_manager, _)| std::ptr::eq(owner_manager.as_ptr(), manager));
            let owners: Vec<OwnerId> = manager_entries.map(|(_, owner)| *owner).collect();
            // Transactions after the caller in the list were begun inside it and do not wait for
            // this call.
            let caller_index = owners.iter().position(|owner| *owner == caller);
            owners[..caller_index.unwrap_or(owners.len())].to_vec()
        })
    }

    /// Records that the current thread starts to run the function of the transaction `id` of a
    /// server.
    pub fn enter_remote(id: &str) {
        CURRENT_TRANSACTIONS
            .with(|transactions| transactions.borrow_mut().remote_ids.push(id.to_owned()));
    }

    /// Records that the current thread has left that function. Does nothing on another thread.
    pub fn leave_remote(id: &str) {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let mut transactions = transactions.borrow_mut();
            if let Some(index) =
                transactions.remote_ids.iter().rposition(|candidate| candidate == id)
            {
                transactions.remote_ids.remove(index);
            }
        });
    }

    /// Returns the ids of the transactions on servers whose functions the current thread runs,
    /// outermost first.
    pub fn current_remote_ids() -> Vec<String> {
        CURRENT_TRANSACTIONS.with(|transactions| transactions.borrow().remote_ids.clone())
    }
}

impl LockManager {
    /// Records that the current thread starts to run the function of the transaction `owner`.
    pub fn enter_transaction(&self, owner: OwnerId) {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let mut transactions = transactions.borrow_mut();
            // Entries without a matching `leave_transaction` belong to databases that are closed.
            transactions
                .embedded_owners
                .retain(|(owner_manager, _)| owner_manager.strong_count() > 0);
            transactions.embedded_owners.push((Arc::downgrade(&self.0), owner));
        });
    }

    /// Records that the current thread has left the function. Does nothing on another thread.
    pub fn leave_transaction(&self, owner: OwnerId) {
        CURRENT_TRANSACTIONS.with(|transactions| {
            let mut transactions = transactions.borrow_mut();
            let is_match = |(owner_manager, candidate): &(Weak<LockManagerInner>, OwnerId)| {
                owner_manager.as_ptr() == Arc::as_ptr(&self.0) && *candidate == owner
            };
            if let Some(index) = transactions.embedded_owners.iter().rposition(is_match) {
                transactions.embedded_owners.remove(index);
            }
        });
    }
}
