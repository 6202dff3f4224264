//! Transactions with a request id. Of all transactions with the same id, only one commits.
//!
//! The commit locks the name, and refuses a used one (`named_writes`). The id is also looked up at two points:
//! - before the function runs, so that a repetition does not run it;
//! - after a failure, because the writes of a twin may have caused it.

use std::sync::Arc;

use super::{CommitInfo, Transaction};
use crate::api::db::Db;
use crate::api::engine::Engine;
use crate::api::request::RequestId;
use crate::error::{Code, Error, Reason, Result};
use crate::host::suspension;
use crate::transaction::TransactionOptions;

/// The request id of a transaction, and the database that may have a result for it.
#[derive(Clone, Debug)]
pub(super) struct TransactionName {
    id: RequestId,
    engine: Arc<dyn Engine>,
}

impl TransactionName {
    fn check_unused(&self) -> Result<()> {
        match self.engine.find_commit(&self.id, None) {
            Ok(None) => Ok(()),
            Ok(Some(commit)) => Err(already_committed_error(&commit)),
            // A numbered request has a commit, whose records were erased since.
            Err(error) if error.code() == Code::Erased => {
                let detail = format!("already committed: {}", error.detail());
                Err(Error::because(Reason::AlreadyCommitted, detail))
            }
            Err(error) => Err(error),
        }
    }
}

/// The error for a transaction whose request id is that of the earlier `commit`.
pub fn already_committed_error(commit: &CommitInfo) -> Error {
    let transaction = &commit.transaction;
    let time = commit.timestamp.as_deref().unwrap_or_default();
    let detail = format!(
        "already committed: transaction {transaction} had this request id at {time}; nothing was written again"
    );
    Error::because(Reason::AlreadyCommitted, detail)
}

impl Db {
    /// [`Db::begin`] with the request id `id`. If a transaction with this id is committed, this call or the commit fails
    /// with `duplicate_key` and the reason `already_committed`. A transaction without writes does not use up its id.
    pub fn begin_once(&self, options: TransactionOptions, id: &RequestId) -> Result<Transaction> {
        let name = TransactionName { id: *id, engine: self.engine.clone() };
        // These calls must not run again because of a wait, so they block the thread.
        suspension::run_blocking(|| {
            name.check_unused()?;
            Ok(Transaction { name: Some(name), ..self.begin(options)? })
        })
    }

    /// [`Db::transaction`] with the request id `id`, so that it is safe to repeat after any error, also in another
    /// process. If it was committed before, `body` does not run, and the error has the reason `already_committed`.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// # let payments = db.create_collection("payments", Default::default())?;
    /// use blockdb::{Reason, RequestId, doc};
    /// let id = RequestId::from_name("payment-17")?;
    /// let pay = || db.transaction_once(&id, |tx| tx.collection("payments").insert(doc! { "cents": 500 }));
    /// pay()?;
    /// assert_eq!(pay().unwrap_err().reason(), Some(Reason::AlreadyCommitted));
    /// assert_eq!(payments.count()?, 1);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn transaction_once<T>(
        &self,
        id: &RequestId,
        mut body: impl FnMut(&Transaction) -> Result<T>,
    ) -> Result<T> {
        // The function must not run again because of a wait, so it blocks the thread.
        suspension::run_blocking(|| {
            self.begin_once(TransactionOptions::default(), id)?
                .retry_loop(|tx| tx.run_and_commit(&mut body), |error| Some(error.code()))
        })
    }

    /// Returns the result of the transaction that was committed with the request id `id`. The
    /// records are grouped by collection.
    pub fn committed(&self, id: &RequestId) -> Result<Option<CommitInfo>> {
        self.engine.outcome(id)
    }

    /// Returns the error of a transaction with the request id `id`, and its first commit if the error is `already_committed`. There
    /// is none after an erasure.
    #[doc(hidden)]
    pub fn with_first_commit(&self, id: &RequestId, error: Error) -> (Error, Option<CommitInfo>) {
        let is_committed = |error: &Error| error.reason() == Some(Reason::AlreadyCommitted);
        if !is_committed(&error) {
            return (error, None);
        }
        // The failed call must not run again because of a wait.
        match suspension::run_blocking(|| self.committed(id)) {
            Ok(commit) => (error, commit),
            Err(erased) if is_committed(&erased) => (erased, None),
            Err(cause) => (error.note(format!("its commit cannot be read: {cause}")), None),
        }
    }

    /// [`Db::committed`] for a server, whose client may still commit under `id`. See [`Engine::find_commit`].
    #[doc(hidden)]
    pub fn find_commit(
        &self,
        id: &RequestId,
        abandoned_id: Option<&str>,
    ) -> Result<Option<CommitInfo>> {
        self.engine.find_commit(id, abandoned_id)
    }
}

impl Transaction {
    /// Commits under the transaction's name, or else under `request`.
    pub(super) fn commit_session(
        &self,
        wants_info: bool,
        request: Option<&RequestId>,
    ) -> Result<Option<CommitInfo>> {
        let name = self.name.as_ref();
        if name.zip(request).is_some_and(|(name, request)| name.id != *request) {
            return Err(Error::invalid(
                "the transaction was begun with another request id; commit it without one",
            ));
        }
        // The function may have read the writes of its twin, and then have written nothing, or to another group. A server
        // and the commit of a name check this themselves.
        let needs_check = |name: &&TransactionName| {
            name.engine.embedded().is_some_and(|it| it.lasting_name(&name.id).is_none())
        };
        if let Some(name) = name.filter(needs_check) {
            name.check_unused().inspect_err(|_| self.rollback())?;
        }
        self.function.end();
        match name.map(|name| &name.id).or(request) {
            Some(id) => self.session.commit(wants_info, Some(id)).map_err(Error::of_named_write),
            None => self.session.commit(wants_info, None),
        }
    }

    /// Fails with `already_committed` if the transaction has a name, and this name is committed.
    pub(super) fn check_name_unused(&self) -> Result<()> {
        self.name.as_ref().map_or(Ok(()), TransactionName::check_unused)
    }

    /// [`Transaction::check_name_unused`] after a final failure with `code`, unless the database has just failed to
    /// respond. The lookup would then fail too, and hide an unknown outcome.
    pub(super) fn check_name_after_failure(&self, code: Option<Code>) -> Result<()> {
        let is_unreachable = matches!(code, Some(Code::Unavailable | Code::Timeout | Code::Closed));
        match is_unreachable || self.session.is_commit_in_doubt() {
            true => Ok(()),
            false => self.check_name_unused(),
        }
    }
}
