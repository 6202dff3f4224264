//! Iterators over streamed responses. The next message is read when the previous one is used up. The
//! flow-control window limits how much the server sends ahead.

pub(super) mod resuming;

use std::sync::Arc;

use blockdb_proto::{Message, v1};
use tokio::time::{Instant, sleep};
use tonic::{Response, Status, Streaming};

use crate::api::position::LogBound;
use crate::api::record::Record;
use crate::client::routes::CallDestination;
use crate::client::status::{error_from_grpc_status, is_server_error};
use crate::client::transport::{
    ClientTransport, GrpcClient, RETRY_DELAY_MIN, RetryPolicy, is_transient,
};
use crate::client::wire;
use crate::error::{Error, Result};
use crate::host::non_blocking::NON_BLOCKING_RECORDS_MAX;
use crate::query::QueryWarnings;
use crate::shard::state::is_other_group_error;

/// A result with a small limit is read at once up to this size. This is more than a page of the bindings, so that their
/// first page waits only once.
const PREFETCH_BYTES: usize = 2 << 20;

/// Iterates over the records that a server sends.
pub struct RecordStream {
    transport: Arc<ClientTransport>,
    /// `None` after the last message.
    stream: Option<Streaming<v1::Records>>,
    buffered_records: std::vec::IntoIter<v1::Record>,
    /// The warnings about skipped values that have arrived with the first records.
    pending_warnings: Vec<v1::LeftOut>,
    /// Receives the warnings, if the caller collects them.
    warnings: Option<QueryWarnings>,
    /// The number of records up to the limit of the query. Only set if the caller collects warnings.
    remaining_count: Option<u64>,
    /// The error that follows the records that are ready.
    deferred_error: Option<Error>,
    /// The log position of the snapshot that the server reads, once the server has reported it.
    snapshot: Option<v1::Place>,
}

impl RecordStream {
    /// Makes a call and waits for the first records, or for all if their `limit` is small. The other arguments are those of
    /// [`ClientTransport::call`]. The server may search for long, or wait for locks, so only the beginning of the
    /// response has a time limit.
    pub fn begin<F>(
        transport: &Arc<ClientTransport>,
        retry: RetryPolicy,
        destination: CallDestination,
        limit: Option<u64>,
        send: impl Fn(GrpcClient) -> F + Send + Sync + 'static,
    ) -> Result<Self>
    where
        F: Future<Output = Result<Response<Streaming<v1::Records>>, Status>> + Send + 'static,
    {
        let deadline = transport.deadline();
        let has_small_limit = limit.is_some_and(|limit| limit <= NON_BLOCKING_RECORDS_MAX);
        let (prefetched, stream, deferred_error) =
            transport.run_operation(|transport| async move {
                let mut stream = transport.call(deadline, retry, &destination, &send).await?;
                let mut prefetched = v1::Records::default();
                loop {
                    let message = stream.message().await;
                    let is_from_server = message.as_ref().is_err_and(is_server_error);
                    let next = match message.map_err(|status| error_from_grpc_status(&status)) {
                        Ok(Some(next)) => next,
                        // The connection was lost after the response began. Or the collection has moved then, so that the
                        // node could not forward the call any more.
                        Err(error)
                            if prefetched.records.is_empty()
                                && retry == RetryPolicy::Idempotent
                                && ((is_transient(&error) && !is_from_server)
                                    || is_other_group_error(&error))
                                && Instant::now() + RETRY_DELAY_MIN < deadline =>
                        {
                            sleep(RETRY_DELAY_MIN).await;
                            stream = transport.call(deadline, retry, &destination, &send).await?;
                            prefetched = v1::Records::default();
                            continue;
                        }
                        Err(error) if prefetched.records.is_empty() => return Err(error),
                        end_of_stream => return Ok((prefetched, None, end_of_stream.err())),
                    };
                    prefetched.records.extend(next.records);
                    prefetched.left_out.extend(next.left_out);
                    prefetched.snapshot = prefetched.snapshot.or(next.snapshot);
                    if !has_small_limit || prefetched.encoded_len() > PREFETCH_BYTES {
                        return Ok((prefetched, Some(stream), None));
                    }
                }
            })?;
        Ok(RecordStream {
            transport: transport.clone(),
            stream,
            buffered_records: prefetched.records.into_iter(),
            pending_warnings: prefetched.left_out,
            warnings: None,
            remaining_count: None,
            deferred_error,
            snapshot: prefetched.snapshot,
        })
    }

    /// Whether all records have arrived.
    pub fn is_complete(&self) -> bool {
        self.stream.is_none() && self.deferred_error.is_none()
    }

    /// The snapshot that the server reads. `None` until the server reports it.
    pub fn snapshot(&self) -> Result<Option<LogBound>> {
        self.snapshot.clone().map(|position| wire::decode_log_bound(Some(position))).transpose()
    }

    /// Passes the warnings of a query with this `limit` to `warnings`.
    pub fn with_warnings(mut self, warnings: Option<QueryWarnings>, limit: Option<u64>) -> Self {
        wire::collect_warnings(std::mem::take(&mut self.pending_warnings), warnings.as_ref());
        RecordStream { remaining_count: limit.filter(|_| warnings.is_some()), warnings, ..self }
    }

    fn fetch_message(&mut self) -> Result<Option<v1::Records>> {
        let Some(mut stream) = self.stream.take() else {
            return self.deferred_error.take().map_or(Ok(None), Err);
        };
        let (message, stream) =
            self.transport.block_on(async move { (stream.message().await, stream) });
        let mut message = message.map_err(|status| error_from_grpc_status(&status))?;
        let skipped_value_warnings =
            message.as_mut().map(|message| std::mem::take(&mut message.left_out));
        wire::collect_warnings(skipped_value_warnings.unwrap_or_default(), self.warnings.as_ref());
        if let Some(snapshot) = message.as_mut().and_then(|message| message.snapshot.take()) {
            self.snapshot = Some(snapshot);
        }
        self.stream = message.is_some().then_some(stream);
        Ok(message)
    }
}

impl Iterator for RecordStream {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.buffered_records.next() {
                self.remaining_count =
                    self.remaining_count.map(|remaining| remaining.saturating_sub(1));
                // A caller that has set a limit may stop at the last record, so fetch the warnings before returning
                // it.
                let final_fetch =
                    if self.remaining_count == Some(0) { self.fetch_message() } else { Ok(None) };
                return Some(final_fetch.and_then(|_| wire::decode_record(record)));
            }
            match self.fetch_message() {
                Ok(records) => self.buffered_records = records?.records.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
