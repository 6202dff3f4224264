//! The operations of a collection.

use blockdb::api::calls::blocking;
use blockdb::api::results::InsertMany;
use blockdb::{
    Collection, Document, EraseOptions, ErasedRevisions, Event, FindVerifiedOptions, OnError,
    ProveFindOptions, ProveOptions, QueryWarnings, Record, Result,
};

use crate::operations::bulk_insert::BulkInsertStream;
use crate::operations::cursor::{ResultCursor, WatchCursor, page_or_cursor};
use crate::operations::{NativeObject, periods, unknown_operation};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn execute(
    collection: &Collection,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    let cursor_response = |cursor_response| {
        NativeResponse::Resource(NativeObject::Records(ResultCursor::new(cursor_response)))
    };
    Ok(match operation {
        "insert" => collection.insert(request.item()?)?.into(),
        "put" => {
            let key = request.text()?;
            let document = request.document()?;
            collection.put(key, document, request.optional(RequestDecoder::number)?)?.into()
        }
        "insert_many" => {
            let batch = request.optional(RequestDecoder::number)?;
            let on_error = if request.flag()? { OnError::Skip } else { OnError::Stop };
            let batch = batch.map_or(InsertMany::default().batch, |batch| batch as usize);
            let import =
                BulkInsertStream::begin(collection.clone(), InsertMany { batch, on_error });
            NativeResponse::Resource(NativeObject::BulkInsert(import))
        }
        "get" => {
            let key = request.text()?;
            let revision = request.optional(RequestDecoder::number)?;
            let as_of = request.position()?;
            let warnings = collection.warnings_at(as_of)?;
            let response = NativeResponse::from(collection.get_given(key, revision, as_of)?);
            if warnings.is_empty() { response } else { response.with_warnings(&warnings.into()) }
        }
        "get_many" => {
            let keys = request.texts()?;
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            collection.get_many(&keys)?.into_iter().collect()
        }
        "history" => collection.history(request.text()?)?.into_iter().map(Some).collect(),
        // A comparison is many operations, so it cannot run again after a wait.
        "diff" => blocking(|| {
            let after = request.position()?;
            let until = request.position()?;
            let warnings = collection.warnings_between(after, until)?;
            let changes = match request.optional(RequestDecoder::text)? {
                Some(key) => collection.diff_key(key, after, until)?,
                None => collection.diff(after, until)?,
            };
            let limit = request
                .optional(RequestDecoder::number)?
                .map_or(usize::MAX, |limit| limit as usize);
            let changes = changes.take(limit).map(|change| Document::from_serialize(&change?));
            changes.collect::<Result<Vec<_>>>().map(|documents| {
                NativeResponse::from(ResponseWriter::new().documents(&documents))
                    .with_warnings(&warnings.into())
            })
        })?,
        "diff_revisions" => {
            let key = request.text()?;
            let from = request.optional(RequestDecoder::number)?;
            let to = request.optional(RequestDecoder::number)?;
            let change = blocking(|| collection.diff_revisions(key, from, to))?;
            ResponseWriter::new().documents(&[Document::from_serialize(&change)?]).into()
        }
        "scan" => {
            let mut scan = collection.scan_range(request.range()?);
            if let Some(limit) = request.optional(RequestDecoder::number)? {
                scan = scan.limit(limit);
            }
            let as_of = request.position()?;
            let warnings = collection.warnings_at(as_of)?;
            NativeResponse::Resource(NativeObject::Records(
                super::cursor::ResultCursor::with_warnings(
                    scan.as_of(as_of).iter()?,
                    warnings.into(),
                ),
            ))
        }
        "find" => {
            let warnings_sink = QueryWarnings::default();
            let matches = collection.find_as(request.query()?).tallying(&warnings_sink).iter()?;
            page_or_cursor(matches, warnings_sink)
        }
        "page" => {
            let warnings_sink = QueryWarnings::default();
            let query = request.query()?.tallying(&warnings_sink);
            let limit = request.number()?;
            let cursor = request.optional(RequestDecoder::text)?;
            let page = collection.find_as(query).page(limit, cursor)?;
            let mut writer = ResponseWriter::new().optional(page.next_cursor.as_deref());
            page.records.iter().for_each(|record| writer.record(Some(record)));
            NativeResponse::from(writer).with_warnings(&warnings_sink)
        }
        "explain" => {
            ResponseWriter::new().json(&collection.find_as(request.query()?).explain()?).into()
        }
        "count" => {
            let filter = request.optional(RequestDecoder::object)?.unwrap_or_default();
            let find =
                collection.find(filter)?.as_of(request.position()?).all_revisions(request.flag()?);
            let warnings_sink = QueryWarnings::default();
            NativeResponse::from(
                ResponseWriter::new().number(find.tallying(&warnings_sink).count()?),
            )
            .with_warnings(&warnings_sink)
        }
        "aggregate" => {
            let warnings_sink = QueryWarnings::default();
            let groups = collection.aggregate_tallying(&request.aggregate()?, &warnings_sink)?;
            NativeResponse::from(ResponseWriter::new().documents(&groups))
                .with_warnings(&warnings_sink)
        }
        "changes" => {
            let matches = collection.changes(request.position()?, request.position()?)?;
            let limit = request
                .optional(RequestDecoder::number)?
                .map_or(usize::MAX, |limit| limit as usize);
            let event = |record: Record| Event { cursor: record.cursor(), record };
            let changes = matches.take(limit).map(move |record| record.map(event));
            NativeResponse::Resource(NativeObject::Events(ResultCursor::new(Box::new(changes))))
        }
        "watch" => {
            let after = request.position()?;
            let watch = match request.optional(RequestDecoder::object)? {
                Some(filter) => collection.watch_matching(after, filter)?,
                None => collection.watch(after)?,
            };
            NativeResponse::Resource(NativeObject::Feed(WatchCursor::new(watch)))
        }
        "prove" => {
            let key = request.text()?;
            let options = ProveOptions {
                revision: request.optional(RequestDecoder::number)?,
                since: request.optional(RequestDecoder::text)?.map(str::to_owned),
                block: request.flag()?,
                cose: request.flag()?,
            };
            ResponseWriter::new().bytes(&collection.prove_with(key, &options)?).into()
        }
        "consistency" => {
            let proof = collection.consistency(request.number()?, request.number()?)?;
            let writer = ResponseWriter::new().number(proof.held_size);
            proof.path.iter().fold(writer, |writer, hash| writer.bytes(hash)).into()
        }
        "ask_witnesses" => {
            let witnesses = request.texts()?;
            let policy = request.optional(RequestDecoder::text)?;
            let policy = policy.unwrap_or("all");
            ResponseWriter::new()
                .json(&blockdb_audit::cosigning::ask_now(collection, &witnesses, policy)?)
                .into()
        }
        "verify_against" => {
            ResponseWriter::new().json(&collection.verify_against(request.text()?)?).into()
        }
        "get_verified" => collection.get_verified(request.text()?)?.into(),
        "take_proof_warnings" => {
            ResponseWriter::new().json(&collection.take_proof_warnings()).into()
        }
        "scan_verified" => {
            let after = request.optional(RequestDecoder::number)?;
            let until = request.optional(RequestDecoder::number)?;
            cursor_response(collection.scan_verified(after, until)?)
        }
        "prove_find" => {
            let filter = request.document()?;
            let options = ProveFindOptions {
                history: request.flag()?,
                totals: request.flag()?,
                sum: request.optional(RequestDecoder::text)?.map(str::to_owned),
                as_of_seq: request.optional(RequestDecoder::number)?,
                since: request.optional(RequestDecoder::text)?.map(str::to_owned),
                last: request.flag()?,
            };
            ResponseWriter::new().bytes(&collection.prove_find(filter, &options)?).into()
        }
        "find_verified" => {
            let filter = request.document()?;
            let history = request.flag()?;
            let as_of_seq = request.optional(RequestDecoder::number)?;
            cursor_response(
                collection.find_verified(filter, FindVerifiedOptions { history, as_of_seq })?,
            )
        }
        "count_verified" => {
            let filter = request.document()?;
            let sum = request.optional(RequestDecoder::text)?;
            ResponseWriter::new().json(&collection.count_verified(filter, sum)?).into()
        }
        "erase" => {
            let keys = request.texts()?;
            let reason = request.text()?.to_owned();
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let revisions =
                ErasedRevisions::of(request.optional(RequestDecoder::number)?, request.flag()?);
            let options = EraseOptions { revisions, reason, in_background: request.flag()? };
            ResponseWriter::new().json(&collection.erase(&keys, &options)?).into()
        }
        "prove_period" => periods::prove(collection, request)?,
        "export_tlog" => ResponseWriter::new()
            .json(&collection.export_tlog(request.output_path()?, &|_, _| {})?)
            .into(),
        _ => return Err(unknown_operation(operation)),
    })
}
