//! Puts together the responses that a server sends in several parts. No part is larger than gRPC clients accept
//! by default, unless it has a single, large item.

use std::sync::Arc;

use blockdb_proto::v1;
use tokio::time::Instant;
use tonic::{Response, Status, Streaming};

use crate::api::find::Page;
use crate::api::info::CollectionInfo;
use crate::api::record::Record;
use crate::client::routes::CallDestination;
use crate::client::transport::writes::{Verdicts, WriteAttempts};
use crate::client::transport::{ClientTransport, GrpcClient, RetryPolicy, grpc_call_fn};
use crate::client::{enclosing_transactions, wire};
use crate::error::{Code, Error, Result};
use crate::limits::PAGE_BYTES_MAX;
use crate::query::QueryWarnings;

/// How often a list is read from its beginning if another log replaces that of the collection meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// Makes the calls of one list.
struct PartReader {
    transport: Arc<ClientTransport>,
    /// How often the list was read from its beginning.
    attempt_count: usize,
}

impl PartReader {
    fn new(transport: Arc<ClientTransport>) -> Self {
        PartReader { transport, attempt_count: 0 }
    }

    /// Makes a call that only reads the collection `name`. Each has the timeout of a call.
    async fn read<T, F>(
        &self,
        name: &str,
        send: impl Fn(GrpcClient) -> F + Send + Sync,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let deadline = Instant::now() + self.transport.timeout();
        self.transport
            .call(deadline, RetryPolicy::Idempotent, &self.transport.read_destination(name), send)
            .await
    }

    /// Whether to read the list again from its beginning, because the server has refused its cursor. This happens if the
    /// collection is dropped and created again between two parts.
    fn should_restart<T>(&mut self, result: &Result<T>) -> bool {
        self.attempt_count += 1;
        let is_refused = result.as_ref().is_err_and(|it| it.code() == Code::PreconditionFailed);
        is_refused && self.attempt_count < ATTEMPTS_MAX
    }
}

/// Returns the newest revisions of `keys`, all from one state of the collection.
pub async fn get_many(
    transport: Arc<ClientTransport>,
    name: String,
    keys: Vec<String>,
) -> Result<Vec<Option<Record>>> {
    let mut reader = PartReader::new(transport);
    loop {
        let result = get_many_attempt(&reader, &name, &keys).await;
        if !reader.should_restart(&result) {
            return result;
        }
    }
}

async fn get_many_attempt(
    reader: &PartReader,
    name: &str,
    keys: &[String],
) -> Result<Vec<Option<Record>>> {
    let mut records = Vec::with_capacity(keys.len());
    let mut cursor: Option<String> = None;
    let mut keys_max = keys.len();
    loop {
        let request = v1::GetManyRequest {
            collection: name.to_owned(),
            keys: keys[records.len()..].iter().take(keys_max).cloned().collect(),
            in_parts: true,
            cursor: cursor.clone(),
        };
        let part = reader.read(name, grpc_call_fn!(get_many, request)).await?;
        let part_record_count = part.found.len();
        for entry in part.found {
            records.push(entry.record.map(wire::decode_record).transpose()?);
        }
        if records.len() == keys.len() {
            return Ok(records);
        }
        cursor = part.next_cursor.or(cursor);
        if part_record_count == 0 || records.len() > keys.len() || cursor.is_none() {
            let record_count = records.len();
            let key_count = keys.len();
            let detail = format!("the server returned {record_count} results for {key_count} keys");
            return Err(Error::new(Code::Internal, detail));
        }
        // The next part will have about as many records, so its request does not need all remaining keys.
        keys_max = 2 * part_record_count;
    }
}

/// Returns all revisions of `key`, the oldest first.
pub async fn history(
    transport: Arc<ClientTransport>,
    name: String,
    key: String,
) -> Result<Vec<Record>> {
    let mut reader = PartReader::new(transport);
    loop {
        let revisions = history_attempt(&reader, &name, &key).await;
        if !reader.should_restart(&revisions) {
            return revisions;
        }
    }
}

async fn history_attempt(reader: &PartReader, name: &str, key: &str) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    let mut cursor = None;
    loop {
        let collection = name.to_owned();
        let key = key.to_owned();
        let request = v1::HistoryRequest { collection, key, in_parts: true, cursor };
        let part = reader.read(name, grpc_call_fn!(history, request)).await?;
        for record in part.records {
            records.push(wire::decode_record(record)?);
        }
        if part.next_cursor.is_none() {
            return Ok(records);
        }
        cursor = part.next_cursor;
    }
}

/// Returns a page of a query. It has at least as many records as that of an embedded database, which can need
/// several messages.
pub async fn page(
    transport: Arc<ClientTransport>,
    (query, warnings): (v1::FindRequest, Option<QueryWarnings>),
    limit: u64,
    mut cursor: Option<String>,
) -> Result<Page> {
    let reader = PartReader::new(transport);
    let mut records = Vec::new();
    let mut bytes = 0;
    loop {
        let remaining = limit - records.len() as u64;
        let request = v1::FindPageRequest { query: Some(query.clone()), limit: remaining, cursor };
        let part = reader.read(&query.collection, grpc_call_fn!(find_page, request)).await?;
        let part_record_count = part.records.len() as u64;
        wire::collect_warnings(part.left_out, warnings.as_ref());
        for record in part.records {
            let record = wire::decode_record(record)?;
            bytes += record.document.len_bytes();
            records.push(record);
        }
        let is_full =
            part_record_count == 0 || part_record_count >= remaining || bytes >= PAGE_BYTES_MAX;
        if is_full || part.next_cursor.is_none() {
            return Ok(Page { records, next_cursor: part.next_cursor });
        }
        cursor = part.next_cursor;
    }
}

/// Describes the collections whose names begin with `prefix`, ordered by name.
pub async fn collections(
    transport: Arc<ClientTransport>,
    prefix: String,
) -> Result<Vec<CollectionInfo>> {
    let mut infos = Vec::new();
    let mut cursor = None;
    loop {
        let request = v1::ListCollectionsRequest { prefix: prefix.clone(), in_parts: true, cursor };
        let deadline = Instant::now() + transport.timeout();
        let list = grpc_call_fn!(list_collections, request);
        let part = transport
            .call(deadline, RetryPolicy::Idempotent, &CallDestination::CURRENT_NODE, list)
            .await?;
        for json in &part.json {
            infos.push(wire::decode_json(json)?);
        }
        if part.next_cursor.is_none() {
            return Ok(infos);
        }
        cursor = part.next_cursor;
    }
}

/// `write_multipart!(transport, method, request, join, attempts)` makes a write whose response comes in several messages,
/// which `join` puts together.
macro_rules! write_multipart {
    ($transport:expr, $method:ident, $request:expr, $join:expr, $attempts:expr) => {{
        let transport = $transport;
        let deadline = Instant::now() + transport.timeout();
        let send = move |mut client: GrpcClient| {
            let request = enclosing_transactions::new_request($request.clone());
            async move { join_parts(client.$method(request).await?, $join).await }
        };
        let destination = CallDestination::CURRENT_NODE;
        transport.call_write(deadline, RetryPolicy::Idempotent, &destination, $attempts, send).await
    }};
}

/// Executes a list of operations. Results that surely fit into one message can use a call stream.
pub async fn transact(
    transport: Arc<ClientTransport>,
    request: v1::TransactRequest,
    has_small_results: bool,
) -> Result<v1::TransactResponse> {
    let join = |combined: &mut v1::TransactResponse, part: v1::TransactResponse| {
        combined.results.extend(part.results);
    };
    let attempts = transport.begin_write(Verdicts::OF_REQUEST);
    if has_small_results {
        let (deadline, destination) = (transport.deadline(), CallDestination::CURRENT_NODE);
        let send = grpc_call_fn!(transact, request);
        return transport
            .call_write(deadline, RetryPolicy::Idempotent, &destination, attempts, send)
            .await;
    }
    write_multipart!(transport, transact_in_parts, request, join, attempts)
}

/// Commits a transaction.
pub async fn commit(
    transport: Arc<ClientTransport>,
    request: v1::CommitRequest,
    attempts: WriteAttempts,
) -> Result<v1::CommitResponse> {
    write_multipart!(transport, commit_in_parts, request, join_commits, attempts)
}

/// Returns the stored result of a commit.
pub async fn find_commit(
    transport: Arc<ClientTransport>,
    request: v1::FindCommitRequest,
) -> Result<v1::CommitResponse> {
    let send = move |mut client: GrpcClient| {
        let request = enclosing_transactions::new_request(request.clone());
        async move { join_parts(client.find_commit(request).await?, join_commits).await }
    };
    let deadline = Instant::now() + transport.timeout();
    let destination = CallDestination::CURRENT_NODE;
    transport.call(deadline, RetryPolicy::Idempotent, &destination, send).await
}

fn join_commits(combined: &mut v1::CommitResponse, part: v1::CommitResponse) {
    combined.records.extend(part.records);
}

/// Joins the messages of a response.
async fn join_parts<T>(
    response: Response<Streaming<T>>,
    join: fn(&mut T, T),
) -> Result<Response<T>, Status> {
    let (metadata, mut parts, extensions) = response.into_parts();
    let Some(mut combined) = parts.message().await? else {
        return Err(Status::unavailable("the server ended its response without a result"));
    };
    while let Some(part) = parts.message().await? {
        join(&mut combined, part);
    }
    Ok(Response::from_parts(metadata, combined, extensions))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::security::ClientSecurity;

    #[test]
    fn a_list_whose_log_is_replaced_is_read_from_its_beginning() {
        // The transport is never used, so it opens no connection.
        let timeout = Duration::from_secs(60);
        let security = ClientSecurity::default();
        let transport =
            ClientTransport::new("http://127.0.0.1:1", timeout, None, &security).unwrap();
        let transport = Arc::new(transport);
        let refused_result: Result<()> = Err(Error::new(Code::PreconditionFailed, "no"));
        let mut reader = PartReader::new(transport.clone());
        let should_restart = [(); 3].map(|()| reader.should_restart(&refused_result));
        assert_eq!(should_restart, [true, true, false]);
        assert!(!PartReader::new(transport.clone()).should_restart(&Ok(())));
        let other_result: Result<()> = Err(Error::new(Code::NotFound, "no"));
        assert!(!PartReader::new(transport).should_restart(&other_result));
    }
}
