//! Detects calls that would wait for a transaction of their own thread, for transactions on a server. A call that is
//! made inside the function of a transaction, but not through the transaction, must not wait for its locks, because
//! the function cannot end before the call returns. The client sends the transaction's id with each call, and the
//! server refuses the call if it would have to wait.

use std::future::poll_fn;
use std::pin::pin;

use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};

use crate::transaction::locks::EnclosingTransactions;

/// The header with the ids of the transactions whose functions the calling thread runs: outermost first, separated by
/// commas.
pub const ENCLOSING_TRANSACTIONS_HEADER: &str = "blockdb-inside";

/// Returns a request with `message`, and with this header if the current thread runs such a function.
pub(super) fn new_request<T>(message: T) -> Request<T> {
    match EnclosingTransactions::current_remote_ids() {
        ids if ids.is_empty() => Request::new(message),
        ids => request_in_transactions(&ids.join(","), message),
    }
}

/// Returns a request with `message` that is made inside the functions of the transactions `ids`, which are separated by commas.
pub(super) fn request_in_transactions<T>(ids: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Ok(ids) = ids.parse::<MetadataValue<Ascii>>() {
        request.metadata_mut().insert(ENCLOSING_TRANSACTIONS_HEADER, ids);
    }
    request
}

/// Makes the calls of `operation` inside the functions that the current thread runs, also if it continues on another
/// thread.
pub(super) fn propagate_enclosing_transactions<F: Future>(
    operation: F,
) -> impl Future<Output = F::Output> {
    let enclosing = (!EnclosingTransactions::current_remote_ids().is_empty())
        .then(EnclosingTransactions::current);
    async move {
        let Some(enclosing) = enclosing else { return operation.await };
        let mut operation = pin!(operation);
        poll_fn(|context| enclosing.clone().run_within(|| operation.as_mut().poll(context))).await
    }
}
