//! Transactions, as a list of operations or over several calls. Each function handles the RPC of the same
//! name. An RPC whose name ends in `InParts` streams its response in several messages.

use blockdb::api::remote::wire;
use blockdb::unstable::limits::{MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX};
use blockdb::{Code, CommitInfo, Error, OperationList, OperationResult, Result};
use blockdb_proto::{Message, v1};

use crate::app::App;
use crate::grpc::message_limits::{MessageBatcher, split_list, take_fitting_items};
use crate::grpc::responses::{
    DocumentEncoding, GrpcRequest, GrpcResult, ResponseStream, decode_request_id,
    register_request_id, run_call, run_call_bypassing_queue, run_with_streamed_results,
    stream_from_vec,
};

pub async fn transact(
    grpc_request: GrpcRequest<v1::TransactRequest>,
) -> GrpcResult<v1::TransactResponse> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    run_call(&app, move |app| {
        let (response, results) = run_operations(app, encoding, request)?;
        let results = collect_for_single_message(results, "TransactInParts")?;
        Ok(v1::TransactResponse { results, ..response })
    })
    .await
}

pub async fn transact_in_parts(
    grpc_request: GrpcRequest<v1::TransactRequest>,
) -> GrpcResult<ResponseStream<v1::TransactResponse>> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    run_with_streamed_results(&app, move |app| {
        let (response, results) = run_operations(app, encoding, request)?;
        Ok(MessageBatcher::new(results).messages().map(move |results| {
            results.map(|results| v1::TransactResponse { results, ..response.clone() })
        }))
    })
    .await
}

/// Executes a list of operations. Returns the response without the results, and the results. Documents that would need
/// too much memory are read when the client receives them.
fn run_operations(
    app: &App,
    encoding: DocumentEncoding,
    request: v1::TransactRequest,
) -> Result<(v1::TransactResponse, impl Iterator<Item = Result<v1::OperationResult>> + use<>)> {
    // Documents beyond this size are dropped from the results, and read again for the response.
    let list = OperationList::from_json(&request.operations)?.holding_at_most(RESPONSE_BYTES_MAX);
    let options = wire::decode_transaction_options(request.options);
    let outcome = match register_request_id(app, request.request)? {
        Some(id) => app.db.run_once(&list, options, &id),
        None => app.db.run(&list, options),
    }?;
    let app = app.clone();
    let results = outcome.results.into_iter().map(move |result| -> Result<v1::OperationResult> {
        use v1::operation_result::Result as Told;
        let encoded = match app.reload_document(result)? {
            OperationResult::Written(written) => {
                Told::Written(wire::encode_written_record(written))
            }
            OperationResult::Read(found) => Told::Read(v1::GetResponse {
                record: found.map(|record| encoding.encode_record(record)),
                left_out: Vec::new(),
            }),
        };
        Ok(v1::OperationResult { result: Some(encoded) })
    });
    let transaction = outcome.transaction;
    let timestamp = outcome.timestamp;
    Ok((v1::TransactResponse { transaction, timestamp, results: Vec::new() }, results))
}

/// Collects the results of a transaction for a single message. If they exceed the limit of all messages, the error
/// names the method `streaming_method`, which returns them.
fn collect_for_single_message<T: Message>(
    results: impl Iterator<Item = Result<T>>,
    streaming_method: &str,
) -> Result<Vec<T>> {
    let results = take_fitting_items(results, false).map_err(|error| match error.code() {
        Code::TooLarge => Error::new(
            Code::TooLarge,
            format!(
                "the transaction has ended, but its result has more than {MESSAGE_BYTES_MAX} bytes, the limit of a \
                 message; repeat the same request with {streaming_method} to get the result"
            ),
        ),
        _ => error,
    });
    results.map(|(results, _)| results).map_err(Error::with_unknown_outcome)
}

pub async fn begin(grpc_request: GrpcRequest<v1::BeginRequest>) -> GrpcResult<v1::BeginResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let new_transaction = match request.again {
            Some(id) => app.transactions.restart(&id)?,
            None => app.db.begin(wire::decode_transaction_options(request.options))?,
        };
        let started_us = new_transaction.started_at().micros();
        let transaction =
            app.transactions.register_with(new_transaction, request.ends_with_connection)?;
        Ok(v1::BeginResponse { transaction, started_us })
    })
    .await
}

pub async fn commit(
    grpc_request: GrpcRequest<v1::CommitRequest>,
) -> GrpcResult<v1::CommitResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call_bypassing_queue(&app, move |app| {
        let mut response = commit_transaction(app, &request)?;
        let records = std::mem::take(&mut response.records).into_iter().map(Ok);
        let records = collect_for_single_message(records, "CommitInParts")?;
        Ok(v1::CommitResponse { records, ..response })
    })
    .await
}

pub async fn commit_in_parts(
    grpc_request: GrpcRequest<v1::CommitRequest>,
) -> GrpcResult<ResponseStream<v1::CommitResponse>> {
    let GrpcRequest { app, request, .. } = grpc_request;
    let parts =
        run_call_bypassing_queue(&app, move |app| split_commit(commit_transaction(app, &request)?));
    Ok(parts.await?.map(stream_from_vec))
}

pub async fn find_commit(
    grpc_request: GrpcRequest<v1::FindCommitRequest>,
) -> GrpcResult<ResponseStream<v1::CommitResponse>> {
    let GrpcRequest { app, request, .. } = grpc_request;
    let parts = run_call(&app, move |app| {
        let name = decode_request_id(app, request.name)?;
        let name = name.ok_or_else(|| Error::invalid("the request has no `name`"))?;
        split_commit(app.db.find_commit(&name, None)?.map(encode_commit).unwrap_or_default())
    });
    Ok(parts.await?.map(stream_from_vec))
}

fn commit_transaction(app: &App, request: &v1::CommitRequest) -> Result<v1::CommitResponse> {
    let name = decode_request_id(app, request.name.clone())?;
    let needs_records = !request.without_records;
    let mut commit =
        app.transactions.commit_named(&request.transaction, name.as_ref(), needs_records)?;
    commit.records.retain(|_| needs_records);
    Ok(encode_commit(commit))
}

fn encode_commit(commit: CommitInfo) -> v1::CommitResponse {
    let CommitInfo { transaction, timestamp, records } = commit;
    let records = records.into_iter().map(wire::encode_written_record).collect();
    v1::CommitResponse { transaction, timestamp, records }
}

/// Distributes the records of a commit over several messages.
fn split_commit(mut commit: v1::CommitResponse) -> Result<Vec<v1::CommitResponse>> {
    let parts = split_list(std::mem::take(&mut commit.records))?;
    Ok(parts.into_iter().map(|records| v1::CommitResponse { records, ..commit.clone() }).collect())
}

pub async fn rollback(grpc_request: GrpcRequest<v1::TransactionRequest>) -> GrpcResult<v1::Empty> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call_bypassing_queue(&app, move |app| {
        app.transactions.rollback(&request.transaction);
        Ok(v1::Empty {})
    })
    .await
}

pub async fn transaction_outcome(
    grpc_request: GrpcRequest<v1::TransactionRequest>,
) -> GrpcResult<v1::Outcome> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let state = app.transactions.outcome(&request.transaction)?;
        Ok(v1::Outcome { state: state.to_owned() })
    })
    .await
}
