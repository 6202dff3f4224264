//! The operations of a collection.

use blockdb::api::calls::run_blocking;
use blockdb::api::results::InsertMany;
use blockdb::{
    Collection, Document, EraseOptions, ErasedRevisions, Error, FindVerifiedOptions, LogBound,
    OnError, ProveFindOptions, ProveOptions, QueryWarnings, Result,
};

use crate::operations::bulk_insert::BulkInsertStream;
use crate::operations::cursor::{ResultCursor, WatchCursor, first_events, page_or_cursor};
use crate::operations::{NativeObject, periods, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn execute(
    collection: &Collection,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    let cursor_response =
        |records| NativeResponse::Resource(NativeObject::Records(ResultCursor::new(records)));
    Ok(match operation {
        "insert" => {
            let item = request.read_keyed_document()?;
            match request.read_optional(RequestDecoder::request_id)? {
                Some(id) => collection.insert_once(item, &id)?.into(),
                None => collection.insert(item)?.into(),
            }
        }
        "put" => {
            let key = request.read_text()?;
            let document = request.document()?;
            let expect = request.read_optional(RequestDecoder::read_number)?;
            match request.read_optional(RequestDecoder::request_id)? {
                Some(id) => collection.put_once(key, document, expect, &id)?.into(),
                None => collection.put(key, document, expect)?.into(),
            }
        }
        "record_of_update" => {
            let key = request.read_text()?;
            let id = request.bound_request_id()?;
            let id = id.ok_or_else(|| Error::invalid("the update has no requestId"))?;
            collection.record_of_update(key, &id)?.into()
        }
        "insert_many" => {
            let batch_size = request.read_optional(RequestDecoder::read_number)?;
            let on_error = if request.read_flag()? { OnError::Skip } else { OnError::Stop };
            let batch_size =
                batch_size.map_or(InsertMany::default().batch, |batch_size| batch_size as usize);
            let bulk_insert = BulkInsertStream::begin(
                collection.clone(),
                InsertMany { batch: batch_size, on_error },
            );
            NativeResponse::Resource(NativeObject::BulkInsert(bulk_insert))
        }
        "get" => {
            let key = request.read_text()?;
            let revision = request.read_optional(RequestDecoder::read_number)?;
            let as_of = request.read_log_bound()?;
            let warnings = collection.warnings_at(as_of)?;
            let response =
                NativeResponse::from(collection.get_revision_or_as_of(key, revision, as_of)?);
            if warnings.is_empty() { response } else { response.with_warnings(&warnings.into()) }
        }
        "get_many" => {
            let keys = request.texts()?;
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            collection.get_many(&keys)?.into_iter().collect()
        }
        "history" => collection.history(request.read_text()?)?.into_iter().map(Some).collect(),
        // A comparison is many operations, so it cannot run again after a wait.
        "diff" => run_blocking(|| {
            let after = request.read_log_bound()?;
            let until = request.read_log_bound()?;
            let warnings = collection.warnings_between(after, until)?;
            let changes = match request.read_optional(RequestDecoder::read_text)? {
                Some(key) => collection.diff_key(key, after, until)?,
                None => collection.diff(after, until)?,
            };
            let limit = request
                .read_optional(RequestDecoder::read_number)?
                .map_or(usize::MAX, |limit| limit as usize);
            let changes = changes.take(limit).map(|change| Document::from_serialize(&change?));
            changes.collect::<Result<Vec<_>>>().map(|documents| {
                NativeResponse::from(ResponseWriter::new().documents(&documents))
                    .with_warnings(&warnings.into())
            })
        })?,
        "diff_revisions" => {
            let key = request.read_text()?;
            let from = request.read_optional(RequestDecoder::read_number)?;
            let to = request.read_optional(RequestDecoder::read_number)?;
            let change = run_blocking(|| collection.diff_revisions(key, from, to))?;
            ResponseWriter::new().documents(&[Document::from_serialize(&change)?]).into()
        }
        "scan" => {
            let mut scan = collection.scan_range(request.key_range()?);
            if let Some(limit) = request.read_optional(RequestDecoder::read_number)? {
                scan = scan.limit(limit);
            }
            let as_of = request.read_log_bound()?;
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
            let matches =
                collection.find_by_query(request.query()?).with_warnings(&warnings_sink).iter()?;
            page_or_cursor(matches, warnings_sink)
        }
        "page" => {
            let warnings_sink = QueryWarnings::default();
            let query = request.query()?.with_warnings(&warnings_sink);
            let limit = request.read_number()?;
            let cursor = request.read_optional(RequestDecoder::read_text)?;
            let page = collection.find_by_query(query).page(limit, cursor)?;
            let mut writer = ResponseWriter::new().optional(page.next_cursor.as_deref());
            page.records.iter().for_each(|record| writer.write_record(Some(record)));
            NativeResponse::from(writer).with_warnings(&warnings_sink)
        }
        "explain" => ResponseWriter::new()
            .json(&collection.find_by_query(request.query()?).explain()?)
            .into(),
        "count" => {
            let filter = request.read_optional(RequestDecoder::object)?.unwrap_or_default();
            let find = collection
                .find(filter)?
                .as_of(request.read_log_bound()?)
                .all_revisions(request.read_flag()?);
            let warnings_sink = QueryWarnings::default();
            NativeResponse::from(
                ResponseWriter::new().number(find.with_warnings(&warnings_sink).count()?),
            )
            .with_warnings(&warnings_sink)
        }
        "aggregate" => {
            let warnings_sink = QueryWarnings::default();
            let groups =
                collection.aggregate_with_warnings(&request.aggregate()?, &warnings_sink)?;
            NativeResponse::from(ResponseWriter::new().documents(&groups))
                .with_warnings(&warnings_sink)
        }
        "changes" => {
            let (after, until) = (request.read_log_bound()?, request.read_log_bound()?);
            let limit = request.read_optional(RequestDecoder::read_number)?;
            let events = match request.read_optional(RequestDecoder::object)? {
                Some(filter) => collection.changes_matching(after, until, filter)?,
                None => collection.changes(after, until)?,
            };
            first_events(events, limit)
        }
        "watch" => {
            let after =
                LogBound::parse_watch_start(request.read_optional(RequestDecoder::read_text)?)?;
            let watch = match request.read_optional(RequestDecoder::object)? {
                Some(filter) => collection.watch_matching(after, filter)?,
                None => collection.watch(after)?,
            };
            NativeResponse::Resource(NativeObject::Feed(Box::new(WatchCursor::new(watch))))
        }
        "prove" => {
            let key = request.read_text()?;
            let options = ProveOptions {
                revision: request.read_optional(RequestDecoder::read_number)?,
                since: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                block: request.read_flag()?,
                cose: request.read_flag()?,
            };
            ResponseWriter::new().bytes(&collection.prove_with(key, &options)?).into()
        }
        "consistency" => {
            let proof = collection.consistency(request.read_number()?, request.read_number()?)?;
            let writer = ResponseWriter::new().number(proof.held_size);
            proof.path.iter().fold(writer, |writer, hash| writer.bytes(hash)).into()
        }
        "ask_witnesses" => {
            let witnesses = request.texts()?;
            let policy = request.read_optional(RequestDecoder::read_text)?;
            let policy = policy.unwrap_or("all");
            ResponseWriter::new()
                .json(&blockdb_audit::cosigning::ask_now(collection, &witnesses, policy)?)
                .into()
        }
        "verify_against" => {
            ResponseWriter::new().json(&collection.verify_against(request.read_text()?)?).into()
        }
        "get_verified" => collection.get_verified(request.read_text()?)?.into(),
        "take_proof_warnings" => {
            ResponseWriter::new().json(&collection.take_proof_warnings()).into()
        }
        "scan_verified" => {
            let after = request.read_optional(RequestDecoder::read_number)?;
            let until = request.read_optional(RequestDecoder::read_number)?;
            cursor_response(collection.scan_verified(after, until)?)
        }
        "prove_find" => {
            let filter = request.document()?;
            let options = ProveFindOptions {
                history: request.read_flag()?,
                totals: request.read_flag()?,
                sum: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                as_of_seq: request.read_optional(RequestDecoder::read_number)?,
                since: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                last: request.read_flag()?,
            };
            ResponseWriter::new().bytes(&collection.prove_find(filter, &options)?).into()
        }
        "find_verified" => {
            let filter = request.document()?;
            let history = request.read_flag()?;
            let as_of_seq = request.read_optional(RequestDecoder::read_number)?;
            cursor_response(
                collection.find_verified(filter, FindVerifiedOptions { history, as_of_seq })?,
            )
        }
        "count_verified" => {
            let filter = request.document()?;
            let sum = request.read_optional(RequestDecoder::read_text)?;
            ResponseWriter::new().json(&collection.count_verified(filter, sum)?).into()
        }
        "erase" => {
            let keys = request.texts()?;
            let reason = request.read_text()?.to_owned();
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let revisions =
                // The arguments are one revision to erase, and whether to erase all revisions.
                ErasedRevisions::of(request.read_optional(RequestDecoder::read_number)?, request.read_flag()?);
            let options = EraseOptions { revisions, reason, in_background: request.read_flag()? };
            ResponseWriter::new().json(&collection.erase(&keys, &options)?).into()
        }
        "prove_period" => periods::prove(collection, request)?,
        "export_tlog" => ResponseWriter::new()
            .json(&collection.export_tlog(request.output_path()?, &|_, _| {})?)
            .into(),
        _ => return Err(unknown_operation_error(operation)),
    })
}
