//! The operations of a database.

use std::path::{Path, PathBuf};

use blockdb::api::calls::stop_flag;
use blockdb::hosting::system::Host;
use blockdb::proof::VerifierKeys;
use blockdb::{Db, OperationList, OperationResult, OperationResults, Result, Trust, VerifyOptions};
use blockdb_storage::{PublishedOptions, verify_published};
use blockdb_transfer::Caller;
use blockdb_transfer::named::Call;

use crate::operations::cursor::{ResultCursor, WatchCursor};
use crate::operations::{NativeObject, unknown_operation};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn execute(
    db: &Db,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    Ok(match operation {
        "perform" => ResponseWriter::new()
            .text(&db.perform_named(request.text()?, &request.named_arguments()?)?)
            .into(),
        "collections" => ResponseWriter::new().json(&db.collections(request.text()?)?).into(),
        "run" => {
            let options = request.transaction_options()?;
            encode_results(db.run(&read_operations(request)?, options)?)
        }
        "begin" => NativeResponse::Resource(NativeObject::Transaction(
            db.begin(request.transaction_options()?)?,
        )),
        "changes" => {
            let prefix = request.text()?;
            let cursor = request.optional(RequestDecoder::text)?;
            NativeResponse::Resource(NativeObject::Events(ResultCursor::new(
                db.changes(prefix, cursor)?,
            )))
        }
        "watch" => {
            let prefix = request.text()?;
            let cursor = request.optional(RequestDecoder::text)?;
            NativeResponse::Resource(NativeObject::Feed(WatchCursor::new(
                db.watch(prefix, cursor)?,
            )))
        }
        "verify" => {
            let options = VerifyOptions {
                collection: request.optional(RequestDecoder::text)?.map(str::to_owned),
                against: request.optional(RequestDecoder::text)?.map(str::to_owned),
                expect: request.optional(RequestDecoder::bytes)?.map(<[u8]>::to_vec),
                from_block: request.optional(RequestDecoder::number)?,
                verifier_keys: request
                    .optional(RequestDecoder::text)?
                    .map(load_verifier_keys)
                    .transpose()?,
                stop: Some(stop_flag()),
                ..Default::default()
            };
            ResponseWriter::new().json(&db.verify(&options, &|_, _| {})?).into()
        }
        "verify_published" => {
            let address = request.text()?;
            let options = PublishedOptions {
                collection: request.optional(RequestDecoder::text)?.map(str::to_owned),
                verifier_key: request.optional(RequestDecoder::text)?.map(str::to_owned),
                endpoint: request.optional(RequestDecoder::text)?.map(str::to_owned),
                evidence: request.optional(RequestDecoder::output_path)?.map(Into::into),
            };
            ResponseWriter::new().json(&verify_published(db, address, &options)?).into()
        }
        "import_files" => ResponseWriter::new()
            .text(&read_transfer(&mut request)?.import_files(db, &read_paths(request)?)?)
            .into(),
        "preview_import" => ResponseWriter::new()
            .text(&read_transfer(&mut request)?.preview_import(db, &read_paths(request)?)?)
            .into(),
        "export_file" => ResponseWriter::new()
            .text(&read_transfer(&mut request)?.export_file(db, Path::new(request.text()?))?)
            .into(),
        "recovery" => ResponseWriter::new().json(&db.recovery()).into(),
        "backup" => {
            let report = db.backup(request.output_path()?)?;
            ResponseWriter::new().json(&report).optional(report.warning().as_deref()).into()
        }
        "close" => db.close()?.into(),
        _ => return Err(unknown_operation(operation)),
    })
}

/// Reads the collection and the options of an import or an export.
fn read_transfer(request: &mut RequestDecoder<'_>) -> Result<Call> {
    let collection = request.text()?.to_owned();
    let options = request.object()?;
    Ok(Call { caller: Caller::Node, collection, options, observer: stop_flag() })
}

fn read_paths(mut request: RequestDecoder<'_>) -> Result<Vec<PathBuf>> {
    Ok(request.texts()?.into_iter().map(PathBuf::from).collect())
}

/// Reads operations to the end of the request. Each consists of its name, the collection, and its arguments.
fn read_operations(mut request: RequestDecoder<'_>) -> Result<OperationList> {
    let mut list = OperationList::default();
    while request.has_more() {
        let operation = request.text()?;
        let name = request.text()?;
        match operation {
            "insert" => list.insert(name, request.item()?),
            "put" => {
                list.put(
                    name,
                    request.text()?,
                    request.document()?,
                    request.optional(RequestDecoder::number)?,
                );
            }
            "get" => list.get(name, request.text()?),
            _ => return Err(unknown_operation(operation)),
        }
    }
    Ok(list)
}

fn encode_results(outcome: OperationResults) -> NativeResponse {
    let writer =
        ResponseWriter::new().text(&outcome.transaction).optional(outcome.timestamp.as_deref());
    let write_result = |writer: ResponseWriter, result: OperationResult| match result {
        OperationResult::Written(written) => writer.flag(true).json(&written),
        OperationResult::Read(record) => {
            let mut writer = writer.flag(false);
            writer.record(record.as_ref());
            writer
        }
    };
    outcome.results.into_iter().fold(writer, write_result).into()
}

/// Reads one key, or a file of keys.
fn load_verifier_keys(text: &str) -> Result<VerifierKeys> {
    Ok(Trust::from_config(&Host::real().vfs, Some(text), None)?.keys().clone())
}
