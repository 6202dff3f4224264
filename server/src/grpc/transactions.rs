//! Transactions, as a list of operations or over several calls. Each function handles the RPC of the same name.

use blockdb::api::remote::wire;
use blockdb::hosting::limits::{ANSWER_BYTES_MAX, MESSAGE_BYTES_MAX};
use blockdb::{Code, CommitInfo, Error, OperationList, OperationResult, Result};
use blockdb_proto::{Message, v1};

use crate::app::App;
use crate::grpc::answers::{
    Answer, Answers, Form, Received, answer, ended, parts, ready, request_of,
};
use crate::grpc::messages::{Groups, part, split};

pub async fn transact(received: Received<v1::TransactRequest>) -> Answer<v1::TransactResponse> {
    let Received { app, form, request } = received;
    answer(&app, move |app| {
        let (response, results) = run(app, form, request)?;
        let results = in_one_message(results, "TransactInParts")?;
        Ok(v1::TransactResponse { results, ..response })
    })
    .await
}

pub async fn transact_in_parts(
    received: Received<v1::TransactRequest>,
) -> Answer<Answers<v1::TransactResponse>> {
    let Received { app, form, request } = received;
    parts(&app, move |app| {
        let (response, results) = run(app, form, request)?;
        Ok(Groups::new(results).messages().map(move |results| {
            results.map(|results| v1::TransactResponse { results, ..response.clone() })
        }))
    })
    .await
}

/// Executes a list of operations. Returns the response without the results, and the results. Documents that would need
/// too much memory are read when the client receives them.
fn run(
    app: &App,
    form: Form,
    request: v1::TransactRequest,
) -> Result<(v1::TransactResponse, impl Iterator<Item = Result<v1::OperationResult>> + use<>)> {
    let list = OperationList::from_json(&request.operations)?.holding_at_most(ANSWER_BYTES_MAX);
    let options = wire::read_options(request.options);
    let done = match request_of(app, request.request)? {
        Some(id) => app.db.run_once(&list, options, &id),
        None => app.db.run(&list, options),
    }?;
    let app = app.clone();
    let results = done.results.into_iter().map(move |result| -> Result<v1::OperationResult> {
        use v1::operation_result::Result as Told;
        let told = match app.complete(result)? {
            OperationResult::Written(written) => Told::Written(wire::written(written)),
            OperationResult::Read(found) => Told::Read(v1::GetResponse {
                record: found.map(|record| form.record(record)),
                left_out: Vec::new(),
            }),
        };
        Ok(v1::OperationResult { result: Some(told) })
    });
    let transaction = done.transaction;
    let timestamp = done.timestamp;
    Ok((v1::TransactResponse { transaction, timestamp, results: Vec::new() }, results))
}

/// Collects the results of a transaction for a single message. If they exceed the limit of all messages, the error
/// names the method `in_parts`, which returns them.
fn in_one_message<T: Message>(
    results: impl Iterator<Item = Result<T>>,
    in_parts: &str,
) -> Result<Vec<T>> {
    let results = part(results, false).map_err(|error| match error.code() {
        Code::TooLarge => Error::new(
            Code::TooLarge,
            format!(
                "the transaction has ended, but its result has more than {MESSAGE_BYTES_MAX} bytes, the limit of a \
                 message; repeat the same request with {in_parts} to get the result"
            ),
        ),
        _ => error,
    });
    results.map(|(results, _)| results)
}

pub async fn begin(received: Received<v1::BeginRequest>) -> Answer<v1::BeginResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let begun = match request.again {
            Some(id) => app.transactions.again(&id)?,
            None => app.db.begin(wire::read_options(request.options))?,
        };
        let started_us = begun.started_at().micros();
        let transaction = app.transactions.hold(begun)?;
        Ok(v1::BeginResponse { transaction, started_us })
    })
    .await
}

pub async fn commit(received: Received<v1::CommitRequest>) -> Answer<v1::CommitResponse> {
    let Received { app, request, .. } = received;
    ended(&app, move |app| {
        let response = commit_now(app, &request)?;
        let records = in_one_message(response.records.into_iter().map(Ok), "CommitInParts")?;
        Ok(v1::CommitResponse { timestamp: response.timestamp, records })
    })
    .await
}

pub async fn commit_in_parts(
    received: Received<v1::CommitRequest>,
) -> Answer<Answers<v1::CommitResponse>> {
    let Received { app, request, .. } = received;
    let parts = ended(&app, move |app| {
        let v1::CommitResponse { timestamp, records } = commit_now(app, &request)?;
        let part = |records: Vec<v1::Written>| v1::CommitResponse {
            timestamp: timestamp.clone(),
            records,
        };
        Ok(split(records)?.into_iter().map(part).collect::<Vec<_>>())
    });
    Ok(parts.await?.map(ready))
}

fn commit_now(app: &App, request: &v1::CommitRequest) -> Result<v1::CommitResponse> {
    let committed = match request.without_records {
        true => CommitInfo {
            records: Vec::new(),
            ..app.transactions.commit_briefly(&request.transaction)?
        },
        false => app.transactions.commit(&request.transaction)?,
    };
    let records = committed.records.into_iter().map(wire::written).collect();
    Ok(v1::CommitResponse { timestamp: committed.timestamp, records })
}

pub async fn rollback(received: Received<v1::TransactionRequest>) -> Answer<v1::Empty> {
    let Received { app, request, .. } = received;
    ended(&app, move |app| {
        app.transactions.rollback(&request.transaction);
        Ok(v1::Empty {})
    })
    .await
}

pub async fn transaction_outcome(
    received: Received<v1::TransactionRequest>,
) -> Answer<v1::Outcome> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let state = app.transactions.outcome(&request.transaction)?;
        Ok(v1::Outcome { state: state.to_owned() })
    })
    .await
}
