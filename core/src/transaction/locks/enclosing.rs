//! Detects calls that would deadlock with a transaction on their own thread. While a thread runs
//! the function of a transaction, a call that it makes outside of the transaction must not wait for
//! the transaction's locks: the transaction cannot end before the call returns.
//!
//! Each thread has a list of the transactions whose functions it runs. A worker thread that does the
//! work of a call takes over the caller's list ([`EnclosingTransactions::within`]). A server does the same for its
//! clients, which send the ids of their transactions with each call. An asynchronous function runs
//! on several threads, so its language binding keeps the list and passes it with each call.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use super::LockManager;
use super::manager::LockManagerInner;
use super::types::OwnerId;
use crate::host::sync::thread_local;

thread_local! {
    static RUNNING: RefCell<EnclosingTransactions> =
        const { RefCell::new(EnclosingTransactions { embedded: Vec::new(), remote: Vec::new() }) };
}

/// The transactions whose functions a thread runs, outermost first.
#[derive(Clone, Debug, Default)]
pub struct EnclosingTransactions {
    /// The transactions of databases in this process.
    embedded: Vec<(Weak<LockManagerInner>, OwnerId)>,
    /// The ids of transactions that this process has opened on servers.
    remote: Vec<String>,
}

impl EnclosingTransactions {
    /// Copies the list of the current thread, for a worker thread that does its work.
    pub fn here() -> EnclosingTransactions {
        RUNNING.with(|running| running.borrow().clone())
    }

    /// Calls `run` with this list as the list of the current thread.
    pub fn within<T>(self, run: impl FnOnce() -> T) -> T {
        /// Restores the thread's own list, also after a panic.
        struct Restore(EnclosingTransactions);
        impl Drop for Restore {
            fn drop(&mut self) {
                let previous = std::mem::take(&mut self.0);
                RUNNING.with(|running| *running.borrow_mut() = previous);
            }
        }
        let _restore = Restore(RUNNING.with(|running| running.replace(self)));
        run()
    }

    /// Returns the transactions of `manager` that wait for a call of this thread made as `caller`.
    pub(super) fn blocked_by_call(manager: &LockManagerInner, caller: OwnerId) -> Vec<OwnerId> {
        RUNNING.with(|running| {
            let running = running.borrow();
            let of_manager = running.embedded.iter();
            let of_manager = of_manager
                .filter(|(owner_manager, _)| std::ptr::eq(owner_manager.as_ptr(), manager));
            let owners: Vec<OwnerId> = of_manager.map(|(_, owner)| *owner).collect();
            // Transactions after the caller in the list were begun inside it and do not wait for
            // this call.
            let caller_index = owners.iter().position(|owner| *owner == caller);
            owners[..caller_index.unwrap_or(owners.len())].to_vec()
        })
    }

    /// Records that the current thread starts to run the function of the transaction `id` of a
    /// server.
    pub fn enter_remote(id: &str) {
        RUNNING.with(|running| running.borrow_mut().remote.push(id.to_owned()));
    }

    /// Records that the current thread has left that function. Does nothing on another thread.
    pub fn leave_remote(id: &str) {
        RUNNING.with(|running| {
            let mut running = running.borrow_mut();
            if let Some(index) = running.remote.iter().rposition(|candidate| candidate == id) {
                running.remote.remove(index);
            }
        });
    }

    /// Returns the ids of the transactions on servers whose functions the current thread runs,
    /// outermost first.
    pub fn remote() -> Vec<String> {
        RUNNING.with(|running| running.borrow().remote.clone())
    }
}

impl LockManager {
    /// Records that the current thread starts to run the function of the transaction `owner`.
    pub fn enter(&self, owner: OwnerId) {
        RUNNING.with(|running| {
            let mut running = running.borrow_mut();
            // Entries without a matching `leave` belong to databases that are closed.
            running.embedded.retain(|(owner_manager, _)| owner_manager.strong_count() > 0);
            running.embedded.push((Arc::downgrade(&self.0), owner));
        });
    }

    /// Records that the current thread has left the function. Does nothing on another thread.
    pub fn leave(&self, owner: OwnerId) {
        RUNNING.with(|running| {
            let mut running = running.borrow_mut();
            let is_match = |(owner_manager, candidate): &(Weak<LockManagerInner>, OwnerId)| {
                owner_manager.as_ptr() == Arc::as_ptr(&self.0) && *candidate == owner
            };
            if let Some(index) = running.embedded.iter().rposition(is_match) {
                running.embedded.remove(index);
            }
        });
    }
}
