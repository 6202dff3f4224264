//! Reads and writes of records. Each function handles the RPC of the same name. A call that names a transaction
//! belongs to that transaction.

use blockdb::api::each::Insert;
use blockdb::api::find::FindQuery;
use blockdb::api::parts::Snapshot;
use blockdb::api::place::Span;
use blockdb::api::remote::status::status_of;
use blockdb::api::remote::wire;
use blockdb::hosting::supervision::{self, QUICK_BYTES_MAX, QUICK_RECORDS_MAX};
use blockdb::{LogBound, Record, Result, Tally};
use blockdb_proto::{Message, v1};
use tonic::Response;

use crate::app::App;
use crate::grpc::answers::{
    Answer, Answers, Form, Listed, Received, answer, ready, records, request_of,
};
use crate::grpc::messages::part;

/// Documents of a page. The rest of a message of 4 MiB is for keys and other fields.
const PAGE_BYTES_MAX: usize = 3 << 20;
/// A longer query may have so many conditions that it needs another thread.
const QUICK_QUERY_BYTES_MAX: usize = 1 << 10;

/// Returns the collection and the query. `warnings` counts the values that the query skips, if the request asks for
/// that.
fn query(request: v1::FindRequest, tally: &Tally) -> Result<(String, FindQuery)> {
    let name = request.collection.clone();
    let counts = request.count_left_out;
    let query = wire::read_query(request)?;
    Ok((name, if counts { query.tallying(tally) } else { query }))
}

pub async fn insert(received: Received<v1::InsertRequest>) -> Answer<v1::Record> {
    let Received { app, form, request } = received;
    let bytes = request.encoded_len();
    let v1::InsertRequest { collection, item, transaction, request } = request;
    let read = move || wire::read_item(wire::needed(item, "item")?);
    if let Some(id) = transaction {
        return answer(&app, move |app| {
            let key = app.transactions.using(&id)?.collection(&collection).insert(read()?)?;
            Ok(v1::Record { collection, key, ..Default::default() })
        })
        .await;
    }
    let request = request_of(&app, request);
    let read = move || Ok(Insert { item: read()?, request: request? });
    let record = app.insert(collection, bytes, read).await.map_err(|error| status_of(&error))?;
    Ok(Response::new(shown(&app, form, record).await))
}

pub async fn put(received: Received<v1::PutRequest>) -> Answer<v1::Record> {
    let Received { app, form, request } = received;
    answer(&app, move |app| {
        let document = wire::read_document(request.document)?;
        let key = &request.key;
        let expect = request.expect;
        if let Some(id) = request.transaction {
            let using = app.transactions.using(&id)?;
            let key = using.collection(&request.collection).put(key, document, expect)?;
            return Ok(v1::Record { collection: request.collection, key, ..Default::default() });
        }
        let collection = app.db.collection(&request.collection);
        let record = match request_of(app, request.request)? {
            Some(id) => collection.put_once(key, document, expect, &id),
            None => collection.put(key, document, expect),
        };
        record.map(|record| form.record(record))
    })
    .await
}

pub async fn get(received: Received<v1::GetRequest>) -> Answer<v1::GetResponse> {
    let Received { app, form, request } = received;
    let Some(id) = request.transaction.clone() else {
        let collection = request.collection.clone();
        let found = app.look(&collection, move |app| read(app, form, &request)).await;
        return found.map(Response::new).map_err(|error| status_of(&error));
    };
    // In a transaction, a read may wait for locks of other transactions.
    answer(&app, move |app| {
        let using = app.transactions.using(&id)?;
        let collection = using.collection(&request.collection);
        let found = match request.for_update {
            true => collection.get_for_update(&request.key),
            false => collection.get(&request.key),
        }?;
        Ok(v1::GetResponse {
            record: found.map(|record| form.record(record)),
            left_out: Vec::new(),
        })
    })
    .await
}

/// Converts a record that was written. Long documents are converted on another thread.
async fn shown(app: &App, form: Form, record: Record) -> v1::Record {
    match form == Form::Json && record.document.len_bytes() > QUICK_BYTES_MAX {
        true => app.compute(move || form.record(record)).await,
        false => form.record(record),
    }
}

/// Reads the record of a request that is not part of a transaction.
pub fn read(app: &App, form: Form, request: &v1::GetRequest) -> Result<v1::GetResponse> {
    let collection = app.db.collection(&request.collection);
    let as_of = wire::read_place(request.as_of.clone())?;
    let warnings = collection.warnings_at(as_of)?;
    let left_out = if warnings.is_empty() { Vec::new() } else { wire::left_out(&warnings.into()) };
    let found = collection.get_given(&request.key, request.revision, as_of)?;
    if let Some(record) = found.as_ref().filter(|_| form == Form::Json) {
        supervision::begin_conversion(record.document.len_bytes())?;
    }
    Ok(v1::GetResponse { record: found.map(|record| form.record(record)), left_out })
}

pub async fn get_many(received: Received<v1::GetManyRequest>) -> Answer<v1::GetManyResponse> {
    let Received { app, form, request } = received;
    answer(&app, move |app| {
        let name = &request.collection;
        let keys: Vec<&str> = request.keys.iter().map(String::as_str).collect();
        let engine = app.reach("get_many", name)?;
        let snapshot = Snapshot::of_keys(engine, name, &keys, request.cursor.as_deref())?;
        let found = keys.iter().map(|key| -> Result<v1::GetResponse> {
            let record = snapshot.get(key)?.map(|record| form.record(record));
            Ok(v1::GetResponse { record, left_out: Vec::new() })
        });
        let (found, has_more) = snapshot.counted(|| part(found, request.in_parts))?;
        let next_cursor = has_more.then(|| snapshot.cursor()).transpose()?;
        Ok(v1::GetManyResponse { found, next_cursor })
    })
    .await
}

pub async fn history(received: Received<v1::HistoryRequest>) -> Answer<v1::Records> {
    let Received { app, form, request } = received;
    answer(&app, move |app| {
        let cursor = request.cursor.as_deref();
        let mut revisions = app.revisions(&request.collection, &request.key, cursor)?;
        let records = revisions.by_ref().map(|record| record.map(|record| form.record(record)));
        let (records, has_more) = part(records, request.in_parts)?;
        let last = records.last().filter(|_| has_more);
        let next_cursor = last.map(|last| revisions.cursor_of(last.seq, last.time_us));
        Ok(v1::Records { records, next_cursor, ..Default::default() })
    })
    .await
}

pub async fn scan(received: Received<v1::ScanRequest>) -> Answer<Answers<v1::Records>> {
    let Received { app, form, request } = received;
    records(&app, form, request.as_of.is_some(), move |app| {
        let range = wire::read_range(request.lower, request.upper, request.reverse);
        let name = &request.collection;
        match &request.transaction {
            Some(id) => {
                let using = app.transactions.using(id)?;
                let records = using.collection(name).scan_range(range, request.limit)?;
                Ok(Listed::of_transaction(records, &using))
            }
            None => {
                let as_of = wire::read_place(request.as_of)?;
                let engine = app.reach("scan", name)?;
                let warnings = app.db.collection(name).warnings_at(as_of)?;
                let listed = Listed::of_snapshot(Snapshot::of_scan(
                    engine,
                    name,
                    &range,
                    request.limit,
                    as_of,
                )?);
                listed.tally.add(warnings);
                Ok(listed)
            }
        }
    })
    .await
}

/// Runs a short query on this thread, and returns one message at most. `None` if it needs another thread, or fails.
fn find_at_once(app: &App, form: Form, request: &v1::FindRequest) -> Option<Answers<v1::Records>> {
    let is_short = request.limit?.saturating_add(request.skip) <= QUICK_RECORDS_MAX
        && request.encoded_len() <= QUICK_QUERY_BYTES_MAX;
    if !is_short || request.transaction.is_some() {
        return None;
    }
    let tally = Tally::default();
    let found = app.try_look(&request.collection, |app| {
        let (name, query) = query(request.clone(), &tally)?;
        app.db.collection(&name).find_as(query).all()
    });
    let records = found?.ok()?.into_iter().map(|record| form.record(record)).collect();
    let left_out = wire::left_out(&tally);
    let all =
        v1::Records { records, left_out, has_skipped: request.skip > 0, ..Default::default() };
    let is_empty = all.records.is_empty() && all.left_out.is_empty();
    Some(ready(if is_empty { Vec::new() } else { vec![all] }))
}

pub async fn find(received: Received<v1::FindRequest>) -> Answer<Answers<v1::Records>> {
    let Received { app, form, request } = received;
    if let Some(messages) = find_at_once(&app, form, &request) {
        return Ok(Response::new(messages));
    }
    records(&app, form, request.as_of.is_some(), move |app| {
        let transaction = request.transaction.clone();
        let tally = Tally::default();
        let (name, query) = query(request, &tally)?;
        let has_skipped = query.skip > 0;
        let mut listed = match &transaction {
            Some(id) => {
                let using = app.transactions.using(id)?;
                Listed::of_transaction(using.collection(&name).find_as(query).iter()?, &using)
            }
            None => {
                Listed::of_snapshot(Snapshot::of_query(app.reach("find", &name)?, &name, &query)?)
            }
        };
        listed.tally = tally;
        listed.has_skipped = has_skipped;
        Ok(listed)
    })
    .await
}

pub async fn find_page(received: Received<v1::FindPageRequest>) -> Answer<v1::Page> {
    let Received { app, form, request } = received;
    answer(&app, move |app| {
        let tally = Tally::default();
        let (name, query) = query(wire::needed(request.query, "query")?, &tally)?;
        let has_skipped = query.skip > 0;
        let find = app.db.collection(&name).find_as(query.page_bytes(PAGE_BYTES_MAX));
        let mut limit = request.limit;
        loop {
            let page = find.page(limit, request.cursor.as_deref())?;
            let records = page.records.into_iter().map(|record| Ok(form.record(record)));
            let (records, has_more) = part(records, true)?;
            if !has_more {
                let left_out = wire::left_out(&tally);
                return Ok(v1::Page {
                    records,
                    next_cursor: page.next_cursor,
                    left_out,
                    has_skipped,
                });
            }
            // The limit applies to documents in CBOR. Keys or JSON can need more room than is left. Read a shorter
            // page, so that its cursor follows the last record that fits.
            limit = records.len() as u64;
        }
    })
    .await
}

pub async fn explain(received: Received<v1::FindRequest>) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let (name, query) = query(request, &Tally::default())?;
        app.db.collection(&name).find_as(query).explain().map(|plan| wire::told(&plan))
    })
    .await
}

pub async fn count(received: Received<v1::CountRequest>) -> Answer<v1::CountResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let name = &request.collection;
        let as_of = wire::read_place(request.as_of)?;
        let all = request.filter.is_none() && as_of == LogBound::Open && !request.all_revisions;
        let query = FindQuery::new(wire::read_object(request.filter)?)?.as_of(as_of);
        let query = query.all_revisions(request.all_revisions);
        let tally = Tally::default();
        let query = if request.count_left_out { query.tallying(&tally) } else { query };
        let count = match &request.transaction {
            Some(id) => app.transactions.using(id)?.collection(name).find_as(query).count(),
            None if all => app.db.collection(name).count(),
            None => app.db.collection(name).find_as(query).count(),
        }?;
        Ok(v1::CountResponse { count, left_out: wire::left_out(&tally) })
    })
    .await
}

pub async fn changes(received: Received<v1::ChangesRequest>) -> Answer<Answers<v1::Records>> {
    let Received { app, form, request } = received;
    records(&app, form, request.until.is_some(), move |app| {
        let after = wire::read_place(request.after)?;
        let until = wire::read_place(request.until)?;
        let name = &request.collection;
        let engine = app.reach("changes", name)?;
        Snapshot::of_changes(engine, name, Span { after, until }).map(Listed::of_snapshot)
    })
    .await
}
