//! A transaction that a server keeps open for this client.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use blockdb_proto::v1;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tonic::{Response, Status, Streaming};

use crate::api::engine::{Records, TransactionSession};
use crate::api::find::FindQuery;
use crate::api::range::KeyedDocument;
use crate::api::record::Record;
use crate::api::request::RequestId;
use crate::api::retries::{RetryTimer, is_retryable_abort};
use crate::api::transaction::CommitInfo;
use crate::client::handshake::probe_request;
use crate::client::request_slots::WriteTracker;
use crate::client::routes::CallDestination;
use crate::client::status::{error_from_grpc_status, is_server_error};
use crate::client::stream::RecordStream;
use crate::client::transport::writes::Verdicts;
use crate::client::transport::{ClientTransport, GrpcClient, RetryPolicy, call_rpc, grpc_call_fn};
use crate::client::{enclosing_transactions, multipart, wire};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Reason, Result};
use crate::host::suspension;
use crate::shard::read::KeyRange;
use crate::transaction::locks::EnclosingTransactions;
use crate::transaction::{TransactionOptions, TransactionState};

/// How often the lease of a transaction is renewed. If the connection closes, the next renewal makes a new one in time.
const LEASE_RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// The result of a commit with at most so many records fits into one message.
const SHORT_COMMIT_RECORDS_MAX: u64 = 100;

/// A transaction, identified by its id. Calls within it are never repeated, because the server may have
/// executed them.
#[derive(Debug)]
pub struct RemoteSession {
    /// The connections of the client that has begun the transaction.
    transport: Arc<ClientTransport>,
    /// The id that the server has assigned.
    id: String,
    /// When the server began the transaction, in microseconds since the epoch.
    started_us: i64,
    /// Kept so that the next attempt begins with the same options.
    options: TransactionOptions,
    /// The state as far as this client knows it. Only `finish` changes it, and the lock is never held during a call.
    state: Mutex<TransactionState>,
    /// Shared with the iterators, because a failed read can also abort the transaction.
    abort_state: Arc<AbortState>,
    /// The writes of this transaction that have no response yet. If one was cancelled, the
    /// transaction cannot commit.
    write_tracker: Arc<WriteTracker>,
    /// The number of writes that were begun.
    write_count: AtomicU64,
    /// Renews the lease while the transaction is open.
    renewal_task: JoinHandle<()>,
}

/// The state that a transaction shares with the iterators over its records.
#[derive(Debug, Default)]
struct AbortState {
    /// Whether the commit has begun.
    is_committing: AtomicBool,
    /// Whether a commit may have been executed. It is set during the call, so that it stays if the call is cancelled.
    is_commit_in_doubt: AtomicBool,
    /// The error with which the transaction was aborted. It has committed nothing, and all later calls return this error.
    abort_error: Mutex<Option<Error>>,
}

impl AbortState {
    fn abort_error(&self) -> Option<Error> {
        self.abort_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()
            .map(Error::duplicate)
    }

    /// Notes whether the error of a call has aborted the transaction, and returns the error for the caller.
    ///
    /// Before its commit, a transaction that has lost its server has written nothing. Once the commit has begun, only the
    /// server can say so, because a second attempt could write everything twice.
    fn record_error(&self, transport: &ClientTransport, error: Error) -> Error {
        let is_committing = self.is_committing.load(Ordering::Acquire);
        // A write within the transaction stores nothing, even if the server has executed it.
        let error = if is_committing { error } else { error.with_definite_outcome() };
        let is_lost = matches!(error.code(), Code::Unavailable | Code::NotLeader) && !is_committing;
        let error = match is_lost && transport.can_fail_over() {
            true => {
                let detail = format!("the transaction has lost its server: {}", error.detail());
                Error::new(Code::Conflict, detail)
            }
            false => error,
        };
        let is_aborted = match error.reason() {
            Some(Reason::TransactionLost) => true,
            // The server is there, and another attempt would fail in the same way.
            Some(Reason::ArchiveUnavailable) => false,
            _ => is_lost || is_retryable_abort(error.code()),
        };
        if is_aborted {
            let mut abort = self.abort_error.lock().unwrap_or_else(PoisonError::into_inner);
            abort.get_or_insert_with(|| error.duplicate());
        }
        error
    }
}

/// Renews the lease of a transaction. The server rolls a transaction back if it gets no request for it. With this, the function
/// of a transaction may take as long as with an embedded database, unless its process has ended.
async fn renew_lease(transport: Weak<ClientTransport>, id: String) {
    loop {
        sleep(LEASE_RENEWAL_INTERVAL).await;
        let Some(transport) = transport.upgrade() else { return };
        if transport.check_open().is_err() {
            return;
        }
        let request = enclosing_transactions::request_in_transactions(&id, probe_request());
        let list = |mut client: GrpcClient| async move { client.list_collections(request).await };
        let Err(status) = transport.call_once(&CallDestination::CURRENT_NODE, list).await else {
            continue;
        };
        let can_continue = match is_server_error(&status) {
            true => error_from_grpc_status(&status).code() == Code::RateLimited,
            // Only the connection may be lost. But another server would not know the transaction.
            false => !transport.can_fail_over(),
        };
        if !can_continue {
            return;
        }
    }
}

/// Commits a transaction. The server answers a repeated commit with the stored result.
async fn send_commit(
    transport: Arc<ClientTransport>,
    request: v1::CommitRequest,
    was_in_doubt: bool,
    is_short: bool,
) -> Result<v1::CommitResponse> {
    let mut attempts = transport.begin_write(Verdicts::OF_COMMIT);
    attempts.note_doubt(was_in_doubt);
    if !request.without_records && !is_short {
        return multipart::commit(transport, request, attempts).await;
    }
    let deadline = Instant::now() + transport.timeout();
    let destination = CallDestination::CURRENT_NODE;
    let send = grpc_call_fn!(commit, request);
    transport.call_write(deadline, RetryPolicy::Idempotent, &destination, attempts, send).await
}

impl RemoteSession {
    /// Begins a transaction before `deadline`. It keeps the age of the attempt `previous_id`.
    pub fn begin(
        transport: &Arc<ClientTransport>,
        deadline: Instant,
        options: TransactionOptions,
        previous_id: Option<String>,
    ) -> Result<Box<dyn TransactionSession>> {
        let request = v1::BeginRequest {
            options: Some(wire::encode_transaction_options(&options)),
            again: previous_id,
            ends_with_connection: true,
        };
        let retry =
            if request.again.is_none() { RetryPolicy::Idempotent } else { RetryPolicy::Never };
        let response = transport.call_blocking(
            deadline,
            retry,
            CallDestination::CURRENT_NODE,
            grpc_call_fn!(begin, request),
        )?;
        let renew = renew_lease(Arc::downgrade(transport), response.transaction.clone());
        let renewal_task = transport.spawn(Box::pin(renew));
        Ok(Box::new(RemoteSession {
            transport: transport.clone(),
            id: response.transaction,
            started_us: response.started_us,
            options,
            state: Mutex::new(TransactionState::Active),
            abort_state: Arc::default(),
            write_tracker: Arc::default(),
            write_count: AtomicU64::new(0),
            renewal_task,
        }))
    }

    /// Makes a call without this transaction in its headers. So the calls of all transactions can share a call stream.
    fn own_call<T>(&self, call: impl FnOnce() -> T) -> T {
        EnclosingTransactions::current().around_remote(&self.id).run_within(call)
    }

    /// Notes how the transaction has ended.
    fn finish(&self, state: TransactionState) {
        self.renewal_task.abort();
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = state;
    }

    /// Notes what the error of a call means for the transaction.
    fn track_errors<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| {
            // With these errors, the server has ended the transaction.
            let fatal_codes =
                [Code::Conflict, Code::Deadlock, Code::LockTimeout, Code::TransactionExpired];
            if fatal_codes.contains(&error.code()) && self.state() == TransactionState::Active {
                self.finish(TransactionState::RolledBack);
            }
            self.abort_state.record_error(&self.transport, error)
        })
    }

    /// Returns the records of a scan or a query. The node can also be lost while they are read.
    fn stream_records<F>(
        &self,
        send: impl Fn(GrpcClient) -> F + Send + Sync + 'static,
    ) -> Result<Records>
    where
        F: Future<Output = Result<Response<Streaming<v1::Records>>, Status>> + Send + 'static,
    {
        self.check_usable()?;
        let transport = self.transport.clone();
        let abort_state = self.abort_state.clone();
        let records = RecordStream::begin(
            &transport,
            RetryPolicy::Never,
            CallDestination::CURRENT_NODE,
            None,
            send,
        );
        let track = move |record: Result<Record>| {
            record.map_err(|error| abort_state.record_error(&transport, error))
        };
        Ok(Box::new(self.track_errors(records)?.map(track)))
    }

    /// Rolls the transaction back and fails if it was aborted, or if a write was cancelled before the commit began.
    /// The server may stage such a write at any time, also after a later one.
    fn check_usable(&self) -> Result<()> {
        let has_cancelled_write = !self.abort_state.is_committing.load(Ordering::Acquire)
            && self.write_tracker.cancelled_writes_header().is_some();
        let error = match self.abort_state.abort_error() {
            Some(abort) => abort,
            None if has_cancelled_write => Error::invalid(
                "a write of the transaction was cancelled or got no response, and the server may still execute it, so \
                 nothing was committed; run the transaction again",
            ),
            None => return Ok(()),
        };
        self.rollback();
        Err(error)
    }

    /// Makes a write, and returns its key.
    fn write<F>(&self, send: impl Fn(GrpcClient) -> F + Send + Sync + 'static) -> Result<String>
    where
        F: Future<Output = Result<Response<v1::Record>, Status>> + Send + 'static,
    {
        let deadline = self.transport.deadline();
        let destination = CallDestination::CURRENT_NODE;
        self.write_count.fetch_add(1, Ordering::Relaxed);
        let write = |transport: Arc<ClientTransport>| {
            // In this order, a write that is cancelled meanwhile is either not sent, or noticed by the next call.
            let in_flight = self.write_tracker.begin(suspension::current_cancellation_flag());
            let usable_result = self.check_usable();
            async move {
                usable_result?;
                let record = transport.call(deadline, RetryPolicy::Never, &destination, send).await;
                let code = record.as_ref().err().map(Error::code);
                if !matches!(code, Some(Code::Timeout | Code::Unavailable)) {
                    in_flight.complete();
                }
                record
            }
        };
        let record = self.own_call(|| self.transport.run_operation(write));
        Ok(self.track_errors(record)?.key)
    }
}

impl TransactionSession for RemoteSession {
    fn id(&self) -> String {
        self.id.clone()
    }

    fn state(&self) -> TransactionState {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn started_at(&self) -> Timestamp {
        Timestamp::from_micros(self.started_us)
    }

    fn insert(&self, name: &str, item: KeyedDocument) -> Result<String> {
        let request = v1::InsertRequest {
            collection: name.to_owned(),
            item: Some(wire::encode_item(&item)),
            transaction: Some(self.id.clone()),
            request: None,
        };
        self.write(grpc_call_fn!(insert, request))
    }

    fn put(
        &self,
        name: &str,
        key: &str,
        document: Document,
        expected_revision: Option<u64>,
    ) -> Result<String> {
        let request = v1::PutRequest {
            collection: name.to_owned(),
            key: key.to_owned(),
            document: Some(wire::document(&document)),
            expect: expected_revision,
            transaction: Some(self.id.clone()),
            request: None,
        };
        self.write(grpc_call_fn!(put, request))
    }

    fn get(&self, name: &str, key: &str, for_update: bool) -> Result<Option<Record>> {
        self.check_usable()?;
        let request = v1::GetRequest {
            collection: name.to_owned(),
            key: key.to_owned(),
            revision: None,
            transaction: Some(self.id.clone()),
            for_update,
            as_of: None,
        };
        let response =
            self.own_call(|| call_rpc!(self.transport, RetryPolicy::Never, get, request));
        self.track_errors(response)?.record.map(wire::decode_record).transpose()
    }

    fn scan(&self, name: &str, range: &KeyRange, limit: Option<u64>) -> Result<Records> {
        let (lower, upper) = wire::encode_key_range(range);
        let request = v1::ScanRequest {
            collection: name.to_owned(),
            lower,
            upper,
            reverse: range.reverse,
            limit,
            transaction: Some(self.id.clone()),
            as_of: None,
        };
        self.stream_records(grpc_call_fn!(scan, request))
    }

    fn find(&self, name: &str, query: &FindQuery) -> Result<Records> {
        let request = wire::query(name, query, Some(&self.id))?;
        self.stream_records(grpc_call_fn!(find, request))
    }

    fn count(&self, name: &str, query: &FindQuery) -> Result<u64> {
        self.check_usable()?;
        let request = v1::CountRequest {
            collection: name.to_owned(),
            filter: Some(wire::encode_object(&query.filter)?),
            transaction: Some(self.id.clone()),
            as_of: None,
            all_revisions: query.all_revisions,
            // This would also count the values that the query skips.
            count_left_out: false,
        };
        let response = call_rpc!(self.transport, RetryPolicy::Never, count, request);
        self.track_errors(response).map(|response| response.count)
    }

    fn commit(&self, wants_info: bool, request: Option<&RequestId>) -> Result<Option<CommitInfo>> {
        self.check_usable()?;
        self.abort_state.is_committing.store(true, Ordering::Release);
        let request = v1::CommitRequest {
            transaction: self.id.clone(),
            request: None,
            without_records: !wants_info,
            name: request.map(wire::encode_request_id),
        };
        let abort_state = self.abort_state.clone();
        let is_short = self.write_count.load(Ordering::Relaxed) <= SHORT_COMMIT_RECORDS_MAX;
        let commit = |transport| async move {
            let was_in_doubt = abort_state.is_commit_in_doubt.swap(true, Ordering::AcqRel);
            let response = send_commit(transport, request, was_in_doubt, is_short).await;
            let is_in_doubt = response.as_ref().is_err_and(Error::outcome_unknown);
            abort_state.is_commit_in_doubt.store(is_in_doubt, Ordering::Release);
            response
        };
        let response = self.own_call(|| self.transport.run_write(commit));
        let response = self.track_errors(response)?;
        self.finish(TransactionState::Committed);
        let records = response.records.into_iter().map(wire::decode_written_record).collect();
        Ok(wants_info.then(|| CommitInfo {
            transaction: self.id.clone(),
            timestamp: response.timestamp,
            records,
        }))
    }

    fn rollback(&self) {
        if self.state() != TransactionState::Active {
            return;
        }
        self.finish(TransactionState::RolledBack);
        let request = v1::TransactionRequest { transaction: self.id.clone() };
        // The state has changed already, so this must not run again because of a wait. If the request is lost, the server
        // ends the transaction when its lease expires.
        let _ = suspension::run_blocking(|| {
            call_rpc!(self.transport, RetryPolicy::Never, rollback, request)
        });
    }

    fn was_aborted(&self) -> bool {
        self.abort_state.abort_error().is_some()
    }

    fn is_commit_in_doubt(&self) -> bool {
        self.abort_state.is_commit_in_doubt.load(Ordering::Acquire)
    }

    // Begins a new attempt after an abort. It keeps the age of this transaction.
    fn again(&self) -> Result<Box<dyn TransactionSession>> {
        let deadline = self.transport.deadline();
        let next_session =
            RemoteSession::begin(&self.transport, deadline, self.options, Some(self.id.clone()));
        let is_lost = next_session.as_ref().is_err_and(|error| {
            use Code::{Conflict, NotLeader, TransactionExpired, Unavailable};
            matches!(error.code(), Conflict | NotLeader | TransactionExpired | Unavailable)
        });
        match is_lost {
            // The server does not know this transaction and its age any more.
            true => RemoteSession::begin(&self.transport, deadline, self.options, None),
            false => next_session,
        }
    }

    // The clock and the random source for the pauses between attempts.
    fn pace(&self) -> RetryTimer {
        RetryTimer::real()
    }

    // Records that the current thread starts to run the function of this transaction.
    fn enter(&self) {
        EnclosingTransactions::enter_remote(&self.id);
    }

    fn leave(&self) {
        EnclosingTransactions::leave_remote(&self.id);
    }
}

impl Drop for RemoteSession {
    fn drop(&mut self) {
        self.rollback();
    }
}
