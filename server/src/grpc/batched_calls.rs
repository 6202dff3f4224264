//! Calls that carry the inserts or reads of several callers. Each of these has its own result. The server returns an
//! empty one if it cannot finish an insert or a read at once, so that no caller waits for the locks of another one.
//! The client then sends this insert or read in a call of its own. Each function handles the RPC of the same name. A
//! request for a receipt counts as a read.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use blockdb::api::group_insert::{InsertOutcome, InsertWithRequestId};
use blockdb::api::remote::status::{encode_error, status_from_error};
use blockdb::api::remote::wire;
use blockdb::unstable::limits::RESPONSE_BYTES_MAX;
use blockdb::unstable::node::groups::is_other_group_error;
use blockdb::{Error, RequestId, Result};
use blockdb_proto::v1::insert_each_result;
use blockdb_proto::{Message, v1};
use bytes::Bytes;
use futures_util::future::join_all;
use tonic::{Response, Status};

use crate::app::App;
use crate::grpc::message_limits::take_fitting_items;
use crate::grpc::responses::{DocumentEncoding, GrpcRequest, GrpcResult, register_request_id};
use crate::grpc::{proofs, records, validation};
use crate::requests::insert_queue::EncodedInserts;

/// Maximum number of inserts or reads in one call. The first one waits for the last one.
const BATCH_ITEMS_MAX: usize = 1000;
/// Reads that one thread executes one after another. More are distributed over several threads, because each can take
/// as long as the disk.
const SEQUENTIAL_READS_MAX: usize = 16;
/// Threads that read for one call. Each can have a record of the maximum size in memory.
const THREADS_MAX: usize = 16;
/// Size of the records that these threads may read before they stop. The response has room for a quarter of them, but
/// it must contain the first ones, and the threads do not read at the same speed.
const READ_BYTES_MAX: usize = 4 * RESPONSE_BYTES_MAX;

/// Checks the number of inserts or reads in a call. Each counts as a request of the caller's tenant.
fn admit_batch(app: &App, count: usize) -> Result<(), Status> {
    let admission = match count > BATCH_ITEMS_MAX {
        true => {
            let limit = "the number of inserts or reads in a call";
            Err(Error::too_large(limit, count as u64, BATCH_ITEMS_MAX as u64))
        }
        // The call itself has been counted already.
        false => app.charge_requests_to_tenant(count.saturating_sub(1) as u32),
    };
    admission.map_err(|error| status_from_error(&error))
}

pub async fn insert_each(
    grpc_request: GrpcRequest<v1::InsertEachRequest>,
) -> GrpcResult<v1::InsertEachResponse> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    let count = request.inserts.len();
    admit_batch(&app, count)?;
    let mut inserts_by_collection = HashMap::<String, Vec<(usize, v1::InsertRequest)>>::new();
    for (index, mut insert) in request.inserts.into_iter().enumerate() {
        let collection_inserts =
            inserts_by_collection.entry(std::mem::take(&mut insert.collection)).or_default();
        collection_inserts.push((index, insert));
    }
    let (batches, contexts): (Vec<EncodedInserts>, Vec<Vec<InsertContext>>) = inserts_by_collection
        .into_iter()
        .map(|(name, collection_inserts)| prepare_batch(&app, name, collection_inserts))
        .unzip();
    // If all inserts into a collection fail, for example because a permission is missing, they get no results. The
    // clients then get the error from `Insert`.
    let outcomes = app.insert_each(batches).await.unwrap_or_default();
    let outcomes = contexts.into_iter().zip(outcomes);
    let outcomes = outcomes
        .flat_map(|(contexts, outcome)| contexts.into_iter().zip(outcome.unwrap_or_default()));
    let mut results = vec![v1::InsertEachResult::default(); count];
    let mut response_bytes = 0;
    for (InsertContext { index, document }, outcome) in outcomes {
        let result = encode_result(outcome, encoding, document);
        response_bytes += result.encoded_len();
        // The server has stored the results that do not fit into the response, and returns them to `Insert`.
        if response_bytes > RESPONSE_BYTES_MAX {
            break;
        }
        results[index] = result;
    }
    Ok(Response::new(v1::InsertEachResponse { results }))
}

/// The parts of an insert request that are needed to build its result.
struct InsertContext {
    /// Its index in the call.
    index: usize,
    /// Its document, if it was sent in CBOR.
    document: Option<Bytes>,
}

/// Converts the inserts into one collection to a batch for the queue, and a context for each result. Each insert comes
/// with its index in the call.
fn prepare_batch(
    app: &App,
    collection: String,
    indexed_inserts: Vec<(usize, v1::InsertRequest)>,
) -> (EncodedInserts, Vec<InsertContext>) {
    let mut contexts = Vec::with_capacity(indexed_inserts.len());
    let mut inserts = Vec::with_capacity(indexed_inserts.len());
    let mut bytes = 0;
    for (index, mut insert) in indexed_inserts {
        bytes += insert.encoded_len();
        let id = take_request_id(app, &mut insert);
        contexts
            .push(InsertContext { index, document: insert.item.as_ref().and_then(cbor_document) });
        inserts.push((insert.item, id));
    }
    let decode = move || -> Vec<Result<InsertWithRequestId>> {
        let inserts = inserts.into_iter().map(|(item, id)| -> Result<InsertWithRequestId> {
            let item = wire::decode_item(wire::required_field(item, "item")?)?;
            Ok(InsertWithRequestId { item, request: Some(id?) })
        });
        inserts.collect()
    };
    (
        EncodedInserts {
            collection,
            count: contexts.len() as u32,
            bytes,
            decode: Box::new(decode),
        },
        contexts,
    )
}

/// The request id of an insert. It is required, because a client repeats an insert that has an empty result.
fn take_request_id(app: &App, insert: &mut v1::InsertRequest) -> Result<RequestId> {
    if insert.transaction.is_some() {
        let detail = "an insert that is part of a transaction needs a call of its own; use Insert";
        return Err(Error::invalid(detail));
    }
    wire::required_field(register_request_id(app, insert.request.take())?, "request")
}

/// The document of an item, if it was sent in CBOR.
fn cbor_document(item: &v1::Item) -> Option<Bytes> {
    match item.document.as_ref()?.form.as_ref()? {
        v1::document::Form::Cbor(bytes) => Some(bytes.clone()),
        v1::document::Form::Json(_) => None,
    }
}

/// Converts the result of an insert. The client has `sent_document`, so it is returned only if the defaults of the
/// schema were added to it.
fn encode_result(
    outcome: InsertOutcome,
    encoding: DocumentEncoding,
    sent_document: Option<Bytes>,
) -> v1::InsertEachResult {
    let result = match outcome {
        InsertOutcome::Done(Ok(record)) => {
            let is_unchanged = sent_document
                .is_some_and(|sent_document| sent_document == record.document.as_bytes());
            let mut record = encoding.encode_record(record);
            if is_unchanged {
                record.document = None;
            }
            Some(insert_each_result::Result::Record(record))
        }
        // The client sends it again, and the node passes that call to the right group.
        InsertOutcome::Done(Err(error)) if is_other_group_error(&error) => None,
        InsertOutcome::Done(Err(error)) => {
            Some(insert_each_result::Result::Status(encode_error(&error)))
        }
        InsertOutcome::Alone(_) => None,
    };
    v1::InsertEachResult { result }
}

pub async fn get_each(
    grpc_request: GrpcRequest<v1::GetEachRequest>,
) -> GrpcResult<v1::GetEachResponse> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    let gets = request.gets;
    admit_batch(&app, gets.len())?;
    let read = move |app: &App, get: &v1::GetRequest| {
        // A read in a transaction can wait for a lock, and one that is recorded in the audit log can wait for the
        // disk.
        let is_non_blocking = get.transaction.is_none() && app.is_read_unaudited(&get.collection);
        // After an error, the client repeats this read alone, and gets the error there.
        let fetch = || {
            validation::check_fields("get", get)
                .and_then(|()| records::read_record(app, encoding, get))
        };
        v1::GetEachResult { found: is_non_blocking.then(|| fetch().ok()).flatten() }
    };
    let results = if gets.len() <= SEQUENTIAL_READS_MAX {
        let name = gets.first().map(|get| get.collection.clone()).unwrap_or_default();
        app.point_read(&name, move |app| read_sequentially(app, &gets, read, &AtomicUsize::new(0)))
            .await
    } else {
        read_on_threads(&app, gets, read).await
    };
    let results = results.map_err(|error| status_from_error(&error))?;
    Ok(Response::new(v1::GetEachResponse { results }))
}

pub async fn prove_each(
    grpc_request: GrpcRequest<v1::ProveEachRequest>,
) -> GrpcResult<v1::ProveEachResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    admit_batch(&app, request.proofs.len())?;
    // After an error, the client repeats this request alone, and gets the error there.
    let read = |app: &App, proof: &v1::ProveRequest| v1::ProveEachResult {
        found: prove_non_blocking(app, proof).ok().flatten(),
    };
    // Unlike a read, a proof takes locks that writers of checkpoints hold. So it never runs on this thread.
    let results = read_on_threads(&app, request.proofs, read).await;
    let results = results.map_err(|error| status_from_error(&error))?;
    Ok(Response::new(v1::ProveEachResponse { results }))
}

/// Returns a receipt, unless this has to wait for the audit log or for a signature.
fn prove_non_blocking(app: &App, request: &v1::ProveRequest) -> Result<Option<v1::Receipt>> {
    let name = &request.collection;
    if !app.is_proof_unaudited(name) {
        return Ok(None);
    }
    let engine = app.authorized_engine("prove", name)?;
    let receipt =
        engine.prover().prove_if_signed(name, &request.key, &proofs::prove_options(request))?;
    Ok(receipt.map(|receipt| v1::Receipt { receipt: receipt.encode().into() }))
}

/// Distributes the reads of a call over threads. Returns the first results, as many as fit into a response.
async fn read_on_threads<Q: Send + 'static, R: Message + Default + 'static>(
    app: &App,
    mut requests: Vec<Q>,
    read: impl Fn(&App, &Q) -> R + Copy + Send + 'static,
) -> Result<Vec<R>> {
    let bytes_read = Arc::new(AtomicUsize::new(0));
    let reads_per_thread = requests.len().div_ceil(THREADS_MAX).max(SEQUENTIAL_READS_MAX);
    let mut tasks = Vec::new();
    while !requests.is_empty() {
        let chunk: Vec<_> = requests.drain(..requests.len().min(reads_per_thread)).collect();
        let count = chunk.len();
        let bytes_read = bytes_read.clone();
        let results =
            app.run_blocking(move |app| read_sequentially(app, &chunk, read, &bytes_read));
        tasks.push(async move {
            // If these reads fail together, their results are empty, as if each had failed.
            let mut results = results.await.unwrap_or_default();
            results.resize_with(count, R::default);
            results
        });
    }
    let results = join_all(tasks).await.into_iter().flatten().map(Ok);
    take_fitting_items(results, true).map(|(results, _)| results)
}

/// Reads until the response would exceed 4 MiB, or until all threads of the call have read too much. `bytes_read` is the
/// size of the results that they have read.
fn read_sequentially<Q, R: Message>(
    app: &App,
    requests: &[Q],
    read: impl Fn(&App, &Q) -> R,
    bytes_read: &AtomicUsize,
) -> Result<Vec<R>> {
    let is_within_budget = |_: &&Q| bytes_read.load(Ordering::Relaxed) < READ_BYTES_MAX;
    let results = requests.iter().take_while(is_within_budget).map(|request| {
        let result = read(app, request);
        bytes_read.fetch_add(result.encoded_len(), Ordering::Relaxed);
        Ok(result)
    });
    take_fitting_items(results, true).map(|(results, _)| results)
}
