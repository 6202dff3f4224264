//! The operations of a database.

use std::path::{Path, PathBuf};

use blockdb::api::calls::current_cancellation_flag;
use blockdb::proof::VerifierKeys;
use blockdb::unstable::system::Host;
use blockdb::{
    Db, FeedQuery, FieldChanges, LogBound, OperationList, OperationResult, OperationResults,
    Result, Trust, VerifyOptions,
};
use blockdb_storage::{PublishedOptions, verify_published};
use blockdb_transfer::Caller;
use blockdb_transfer::named_options::TransferCall;

use crate::operations::cursor::{WatchCursor, first_events};
use crate::operations::{NativeObject, transaction, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn execute_database_operation(
    db: &Db,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    Ok(match operation {
        // This runs the operation with the given name, and returns its response as JSON.
        "perform" => ResponseWriter::new()
            .text(&db.perform_named(request.read_text()?, &request.named_arguments()?)?)
            .into(),
        "collections" => ResponseWriter::new().json(&db.collections(request.read_text()?)?).into(),
        "run" => {
            let options = request.transaction_options()?;
            let id = request.read_optional(RequestDecoder::request_id)?;
            let list = read_operations(request)?;
            encode_results(match id {
                Some(id) => db.run_once(&list, options, &id)?,
                None => db.run(&list, options)?,
            })
        }
        "begin" => transaction::begin(db, false, request)?,
        "begin_update" => transaction::begin(db, true, request)?,
        "changes" => {
            let query = FeedQuery::prefix(request.read_text()?);
            let query = query.after(request.read_log_bound()?).until(request.read_log_bound()?);
            let limit = request.read_optional(RequestDecoder::read_number)?;
            let filter = request.read_optional(RequestDecoder::object)?;
            first_events(db.changes_with(&FeedQuery { filter, ..query })?, limit)
        }
        "watch" => {
            let query = FeedQuery::prefix(request.read_text()?);
            let after =
                LogBound::parse_watch_start(request.read_optional(RequestDecoder::read_text)?)?;
            let filter = request.read_optional(RequestDecoder::object)?;
            let watch = db.watch_with(&FeedQuery { after, filter, ..query })?;
            NativeResponse::Resource(NativeObject::Feed(Box::new(WatchCursor::new(watch))))
        }
        "verify" => {
            let options = VerifyOptions {
                collection: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                against: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                expect: request.read_optional(RequestDecoder::bytes)?.map(<[u8]>::to_vec),
                from_block: request.read_optional(RequestDecoder::read_number)?,
                verifier_keys: request
                    .read_optional(RequestDecoder::read_text)?
                    .map(load_verifier_keys)
                    .transpose()?,
                stop: Some(current_cancellation_flag()),
                ..Default::default()
            };
            ResponseWriter::new().json(&db.verify(&options, &|_, _| {})?).into()
        }
        "verify_published" => {
            let address = request.read_text()?;
            let options = PublishedOptions {
                collection: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                verifier_key: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                endpoint: request.read_optional(RequestDecoder::read_text)?.map(str::to_owned),
                evidence: request.read_optional(RequestDecoder::output_path)?.map(Into::into),
            };
            ResponseWriter::new().json(&verify_published(db, address, &options)?).into()
        }
        "import_files" => ResponseWriter::new()
            .text(&read_transfer_call(&mut request)?.import_files(db, &read_paths(request)?)?)
            .into(),
        "preview_import" => ResponseWriter::new()
            .text(&read_transfer_call(&mut request)?.preview_import(db, &read_paths(request)?)?)
            .into(),
        "export_file" => ResponseWriter::new()
            .text(
                &read_transfer_call(&mut request)?
                    .export_file(db, Path::new(request.read_text()?))?,
            )
            .into(),
        "recovery" => ResponseWriter::new().json(&db.recovery()).into(),
        "backup" => {
            let report = db.backup(request.output_path()?)?;
            ResponseWriter::new().json(&report).optional(report.warning().as_deref()).into()
        }
        "close" => {
            db.close()?;
            blockdb_allocator::release_unused_memory();
            ().into()
        }
        _ => return Err(unknown_operation_error(operation)),
    })
}

/// Reads the collection and the options of an import or an export.
fn read_transfer_call(request: &mut RequestDecoder<'_>) -> Result<TransferCall> {
    let collection = request.read_text()?.to_owned();
    let options = request.object()?;
    // The stop flag is the only observer: it cancels the transfer, and ignores its progress.
    Ok(TransferCall {
        caller: Caller::Node,
        collection,
        options,
        observer: current_cancellation_flag(),
    })
}

fn read_paths(mut request: RequestDecoder<'_>) -> Result<Vec<PathBuf>> {
    Ok(request.texts()?.into_iter().map(PathBuf::from).collect())
}

/// Reads operations to the end of the request. Each consists of its name, the collection, and its arguments.
fn read_operations(mut request: RequestDecoder<'_>) -> Result<OperationList> {
    let mut list = OperationList::default();
    while request.has_more() {
        let operation = request.read_text()?;
        let collection_name = request.read_text()?;
        match operation {
            "insert" => list.insert(collection_name, request.read_keyed_document()?),
            "put" => {
                list.put(
                    collection_name,
                    request.read_text()?,
                    request.document()?,
                    request.read_optional(RequestDecoder::read_number)?,
                );
            }
            "update" => {
                let key = request.read_text()?;
                let changes = FieldChanges { add: request.document()?, set: request.document()? };
                let expect = request.read_optional(RequestDecoder::read_number)?;
                list.update(collection_name, key, changes, expect);
            }
            "get" => list.get(collection_name, request.read_text()?),
            _ => return Err(unknown_operation_error(operation)),
        }
    }
    Ok(list)
}

fn encode_results(outcome: OperationResults) -> NativeResponse {
    let writer =
        ResponseWriter::new().text(&outcome.transaction).optional(outcome.timestamp.as_deref());
    let write_result = |writer: ResponseWriter, result: OperationResult| match result {
        OperationResult::Written(written) => writer.with_bool(true).json(&written),
        OperationResult::Read(record) => {
            let mut writer = writer.with_bool(false);
            writer.write_record(record.as_ref());
            writer
        }
    };
    outcome.results.into_iter().fold(writer, write_result).into()
}

/// Reads one key, or a file of keys.
fn load_verifier_keys(text: &str) -> Result<VerifierKeys> {
    Ok(Trust::from_config(&Host::real().vfs, Some(text), None)?.keys().clone())
}
