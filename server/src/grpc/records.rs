//! Reads and writes of records. Each function handles the RPC of the same name. A call that names a transaction
//! belongs to that transaction.

use blockdb::api::find::FindQuery;
use blockdb::api::group_insert::InsertWithRequestId;
use blockdb::api::pagination::Snapshot;
use blockdb::api::position::LogSpan;
use blockdb::api::remote::status::status_from_error;
use blockdb::api::remote::wire;
use blockdb::unstable::supervision::NON_BLOCKING_BYTES_MAX;
use blockdb::{LogBound, QueryWarnings, Record, Result};
use blockdb_proto::{Message, v1};
use tonic::Response;

use crate::app::App;
use crate::grpc::message_limits::take_fitting_items;
use crate::grpc::responses::{
    DocumentEncoding, GrpcRequest, GrpcResult, RecordListing, ResponseStream,
    SHORT_REQUEST_BYTES_MAX, register_request_id, respond, run_call, run_read, stream_from_vec,
    stream_records,
};

/// Documents of a page. The rest of a message of 4 MiB is for keys and other fields.
const PAGE_BYTES_MAX: usize = 3 << 20;

/// Returns the collection and the query. `warnings` counts the values that the query skips, if the request asks for
/// that.
fn decode_query(request: v1::FindRequest, warnings: &QueryWarnings) -> Result<(String, FindQuery)> {
    let name = request.collection.clone();
    let should_count_mismatches = request.count_left_out;
    let query = wire::decode_query(request)?;
    Ok((name, if should_count_mismatches { query.with_warnings(warnings) } else { query }))
}

pub async fn insert(grpc_request: GrpcRequest<v1::InsertRequest>) -> GrpcResult<v1::Record> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    let bytes = request.encoded_len();
    let v1::InsertRequest { collection, item, transaction, request } = request;
    if let Some(id) = transaction {
        let name = collection.clone();
        let insert = move |app: &App| {
            let item = wire::decode_item(wire::required_field(item.clone(), "item")?)?;
            let key = app.transactions.acquire(&id)?.collection(&collection).insert(item)?;
            Ok(v1::Record { collection: collection.clone(), key, ..Default::default() })
        };
        return respond(app.transaction_step(&name, bytes, insert).await);
    }
    let decode = move || wire::decode_item(wire::required_field(item, "item")?);
    let request = register_request_id(&app, request);
    let decode = move || Ok(InsertWithRequestId { item: decode()?, request: request? });
    let record =
        app.insert(collection, bytes, decode).await.map_err(|error| status_from_error(&error))?;
    Ok(Response::new(encode_written_record(&app, encoding, record).await))
}

pub async fn put(grpc_request: GrpcRequest<v1::PutRequest>) -> GrpcResult<v1::Record> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    if let Some(id) = request.transaction.clone() {
        let (name, bytes) = (request.collection.clone(), request.encoded_len());
        let put = move |app: &App| {
            let v1::PutRequest { collection, key, document, expect, .. } = &request;
            let document = wire::decode_document(document.clone())?;
            let open_transaction = app.transactions.acquire(&id)?;
            let key = open_transaction.collection(collection).put(key, document, *expect)?;
            Ok(v1::Record { collection: collection.clone(), key, ..Default::default() })
        };
        return respond(app.transaction_step(&name, bytes, put).await);
    }
    run_call(&app, move |app| {
        let document = wire::decode_document(request.document)?;
        let key = &request.key;
        let expect = request.expect;
        let collection = app.db.collection(&request.collection);
        let record = match register_request_id(app, request.request)? {
            Some(id) => collection.put_once(key, document, expect, &id),
            None => collection.put(key, document, expect),
        };
        record.map(|record| encoding.encode_record(record))
    })
    .await
}

pub async fn get(grpc_request: GrpcRequest<v1::GetRequest>) -> GrpcResult<v1::GetResponse> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    let (name, bytes) = (request.collection.clone(), request.encoded_len());
    let Some(id) = request.transaction.clone() else {
        return respond(
            app.point_read(&name, move |app| read_record(app, encoding, &request)).await,
        );
    };
    let get = move |app: &App| {
        let open_transaction = app.transactions.acquire(&id)?;
        let collection = open_transaction.collection(&request.collection);
        let found = match request.for_update {
            true => collection.get_for_update(&request.key),
            false => collection.get(&request.key),
        }?;
        let record = found.map(|record| encoding.encode_read_record(record)).transpose()?;
        Ok(v1::GetResponse { record, left_out: Vec::new() })
    };
    respond(app.transaction_step(&name, bytes, get).await)
}

/// Converts a record that was written. Long documents are converted on another thread.
async fn encode_written_record(
    app: &App,
    encoding: DocumentEncoding,
    record: Record,
) -> v1::Record {
    match encoding == DocumentEncoding::Json && record.document.len_bytes() > NON_BLOCKING_BYTES_MAX
    {
        true => app.run_cpu_bound(move || encoding.encode_record(record)).await,
        false => encoding.encode_record(record),
    }
}

/// Reads the record of a request that is not part of a transaction.
pub fn read_record(
    app: &App,
    encoding: DocumentEncoding,
    request: &v1::GetRequest,
) -> Result<v1::GetResponse> {
    let collection = app.db.collection(&request.collection);
    let as_of = wire::decode_log_bound(request.as_of.clone())?;
    let warnings = collection.warnings_at(as_of)?;
    let encoded_warnings =
        if warnings.is_empty() { Vec::new() } else { wire::encode_warnings(&warnings.into()) };
    let found = collection.get_revision_or_as_of(&request.key, request.revision, as_of)?;
    let record = found.map(|record| encoding.encode_read_record(record)).transpose()?;
    Ok(v1::GetResponse { record, left_out: encoded_warnings })
}

pub async fn get_many(
    grpc_request: GrpcRequest<v1::GetManyRequest>,
) -> GrpcResult<v1::GetManyResponse> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    run_read(&app, &request.collection.clone(), request.encoded_len(), move |app| {
        let name = &request.collection;
        let keys: Vec<&str> = request.keys.iter().map(String::as_str).collect();
        let engine = app.authorized_engine("get_many", name)?;
        let snapshot = Snapshot::for_keys(engine, name, &keys, request.cursor.as_deref())?;
        let found = keys.iter().map(|key| -> Result<v1::GetResponse> {
            let record =
                snapshot.get(key)?.map(|it| encoding.encode_read_record(it)).transpose()?;
            Ok(v1::GetResponse { record, left_out: Vec::new() })
        });
        // With `in_parts`, the client accepts a part of the result and a cursor. Otherwise it expects all of it.
        let (found, has_more) =
            snapshot.run_as_one_read_in_stats(|| take_fitting_items(found, request.in_parts))?;
        let next_cursor = has_more.then(|| snapshot.cursor()).transpose()?;
        Ok(v1::GetManyResponse { found, next_cursor })
    })
    .await
}

pub async fn history(grpc_request: GrpcRequest<v1::HistoryRequest>) -> GrpcResult<v1::Records> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    run_read(&app, &request.collection.clone(), request.encoded_len(), move |app| {
        let cursor = request.cursor.as_deref();
        let mut revisions = app.revisions(&request.collection, &request.key, cursor)?;
        let records = revisions.by_ref().map(|record| encoding.encode_read_record(record?));
        let (records, has_more) = take_fitting_items(records, request.in_parts)?;
        let last = records.last().filter(|_| has_more);
        let next_cursor = last.map(|last| revisions.cursor_of(last.seq, last.time_us));
        Ok(v1::Records { records, next_cursor, ..Default::default() })
    })
    .await
}

pub async fn scan(
    grpc_request: GrpcRequest<v1::ScanRequest>,
) -> GrpcResult<ResponseStream<v1::Records>> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    stream_records(&app, encoding, request.as_of.is_some(), move |app| {
        let range = wire::decode_key_range(request.lower, request.upper, request.reverse);
        let name = &request.collection;
        match &request.transaction {
            Some(id) => {
                let open_transaction = app.transactions.acquire(id)?;
                let records = open_transaction.collection(name).scan_range(range, request.limit)?;
                Ok(RecordListing::from_transaction(records, &open_transaction))
            }
            None => {
                let as_of = wire::decode_log_bound(request.as_of)?;
                let engine = app.authorized_engine("scan", name)?;
                let warnings = app.db.collection(name).warnings_at(as_of)?;
                let listing = RecordListing::from_snapshot(Snapshot::begin_scan(
                    engine,
                    name,
                    &range,
                    request.limit,
                    as_of,
                )?);
                listing.warnings.add(warnings);
                Ok(listing)
            }
        }
    })
    .await
}

/// Runs a short query on this thread, and returns one message at most. `None` if it needs another thread, or fails.
fn find_non_blocking(
    app: &App,
    encoding: DocumentEncoding,
    request: &v1::FindRequest,
) -> Option<ResponseStream<v1::Records>> {
    if request.encoded_len() > SHORT_REQUEST_BYTES_MAX || request.transaction.is_some() {
        return None;
    }
    let warnings = QueryWarnings::default();
    let found = app.try_read_inline(&request.collection, |app| {
        let (name, query) = decode_query(request.clone(), &warnings)?;
        app.db.collection(&name).find_by_query(query).all()
    });
    let records = found?.ok()?.into_iter().map(|record| encoding.encode_record(record)).collect();
    let left_out = wire::encode_warnings(&warnings);
    let message =
        v1::Records { records, left_out, has_skipped: request.skip > 0, ..Default::default() };
    let is_empty = message.records.is_empty() && message.left_out.is_empty();
    Some(stream_from_vec(if is_empty { Vec::new() } else { vec![message] }))
}

pub async fn find(
    grpc_request: GrpcRequest<v1::FindRequest>,
) -> GrpcResult<ResponseStream<v1::Records>> {
    let GrpcRequest { app, encoding, request } = grpc_request.with_memory_for_decoding().await?;
    if let Some(messages) = find_non_blocking(&app, encoding, &request) {
        return Ok(Response::new(messages));
    }
    stream_records(&app, encoding, request.as_of.is_some(), move |app| {
        let transaction = request.transaction.clone();
        let warnings = QueryWarnings::default();
        let (name, query) = decode_query(request, &warnings)?;
        let has_offset = query.skip > 0;
        let mut listing = match &transaction {
            Some(id) => {
                let open_transaction = app.transactions.acquire(id)?;
                RecordListing::from_transaction(
                    open_transaction.collection(&name).find_by_query(query).iter()?,
                    &open_transaction,
                )
            }
            None => RecordListing::from_snapshot(Snapshot::begin_query(
                app.authorized_engine("find", &name)?,
                &name,
                &query,
            )?),
        };
        listing.warnings = warnings;
        listing.has_skipped_records = has_offset;
        Ok(listing)
    })
    .await
}

pub async fn find_page(grpc_request: GrpcRequest<v1::FindPageRequest>) -> GrpcResult<v1::Page> {
    let GrpcRequest { app, encoding, request } = grpc_request.with_memory_for_decoding().await?;
    run_call(&app, move |app| {
        let warnings = QueryWarnings::default();
        let (name, query) = decode_query(wire::required_field(request.query, "query")?, &warnings)?;
        let has_offset = query.skip > 0;
        let find = app.db.collection(&name).find_by_query(query.page_bytes(PAGE_BYTES_MAX));
        let mut limit = request.limit;
        loop {
            let page = find.page(limit, request.cursor.as_deref())?;
            let records = page.records.into_iter().map(|record| Ok(encoding.encode_record(record)));
            let (records, has_more) = take_fitting_items(records, true)?;
            if !has_more {
                let left_out = wire::encode_warnings(&warnings);
                return Ok(v1::Page {
                    records,
                    next_cursor: page.next_cursor,
                    left_out,
                    has_skipped: has_offset,
                });
            }
            // The limit applies to documents in CBOR. Keys or JSON can need more room than is left. Read a shorter
            // page, so that its cursor follows the last record that fits.
            limit = records.len() as u64;
        }
    })
    .await
}

pub async fn explain(grpc_request: GrpcRequest<v1::FindRequest>) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request.with_memory_for_decoding().await?;
    run_call(&app, move |app| {
        let (name, query) = decode_query(request, &QueryWarnings::default())?;
        app.db.collection(&name).find_by_query(query).explain().map(|plan| wire::encode_json(&plan))
    })
    .await
}

pub async fn count(grpc_request: GrpcRequest<v1::CountRequest>) -> GrpcResult<v1::CountResponse> {
    let GrpcRequest { app, request, .. } = grpc_request.with_memory_for_decoding().await?;
    let (name, bytes) = (request.collection.clone(), request.encoded_len());
    let is_in_transaction = request.transaction.is_some();
    let count = move |app: &App| {
        let name = &request.collection;
        let as_of = wire::decode_log_bound(request.as_of.clone())?;
        let is_unfiltered =
            request.filter.is_none() && as_of == LogBound::Open && !request.all_revisions;
        let query = FindQuery::new(wire::decode_filter(request.filter.clone())?)?.as_of(as_of);
        let query = query.all_revisions(request.all_revisions);
        let warnings = QueryWarnings::default();
        let query = if request.count_left_out { query.with_warnings(&warnings) } else { query };
        let count = match &request.transaction {
            Some(id) => app.transactions.acquire(id)?.collection(name).find_by_query(query).count(),
            None if is_unfiltered => app.db.collection(name).count(),
            None => app.db.collection(name).find_by_query(query).count(),
        }?;
        Ok(v1::CountResponse { count, left_out: wire::encode_warnings(&warnings) })
    };
    match is_in_transaction {
        true => run_call(&app, count).await,
        false => run_read(&app, &name, bytes, count).await,
    }
}

pub async fn changes(
    grpc_request: GrpcRequest<v1::ChangesRequest>,
) -> GrpcResult<ResponseStream<v1::Records>> {
    let GrpcRequest { app, encoding, request } = grpc_request;
    stream_records(&app, encoding, request.until.is_some(), move |app| {
        let after = wire::decode_log_bound(request.after)?;
        let until = wire::decode_log_bound(request.until)?;
        let name = &request.collection;
        let engine = app.authorized_engine("changes", name)?;
        Snapshot::begin_changes(engine, name, LogSpan { after, until })
            .map(RecordListing::from_snapshot)
    })
    .await
}
