//! Operations that need no open database: opening one, restoring and repairing, merging a change, and checking receipts and
//! completeness proofs ("answers").

use std::sync::Arc;

use blockdb::api::catalogue::{OPERATIONS, Operation};
use blockdb::proof::assessment::require_collection;
use blockdb::unstable::system::{RealVfs, Vfs};
use blockdb::{
    ConnectOptions, Durability, MasterKey, Options, Result, Timestamp, Trust, check_with, unpack,
};
use blockdb_audit::timestamp::{self, TimestampAuthority};

use crate::operations::{NativeObject, answers, log_outbox, periods, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn execute(operation: &str, request: RequestDecoder<'_>) -> Result<NativeResponse> {
    match operation {
        "open" => open(request),
        "connect" => connect(request),
        "outbox" => log_outbox::start_outbox(request),
        "check" => check_receipt(request),
        "check_answer" => answers::check(request),
        "check_period" => periods::check(request),
        "unpack" => {
            let mut request = request;
            let files = unpack(request.bytes()?)?;
            let write_file = |writer: ResponseWriter, (name, bytes): (&str, Vec<u8>)| {
                writer.text(name).bytes(&bytes)
            };
            Ok(files.into_iter().fold(ResponseWriter::new(), write_file).into())
        }
        "merge" => {
            let mut request = request;
            Ok(ResponseWriter::new().documents(&[request.model_change()?.merge()?]).into())
        }
        "restore" => restore(request),
        "verify_backup" => verify_backup(request),
        "repair" => {
            let mut request = request;
            let path = request.read_text()?;
            let collection = request.read_optional(RequestDecoder::read_text)?;
            Ok(ResponseWriter::new()
                .json(&blockdb_storage::options().repair(path, collection)?)
                .into())
        }
        "operations" => Ok(ResponseWriter::new().json(&operation_names()).into()),
        _ => Err(unknown_operation_error(operation)),
    }
}

/// All operations of the engine's API. Tests use them to check that the binding is complete.
fn operation_names() -> Vec<String> {
    OPERATIONS.iter().map(Operation::path).collect()
}

fn open(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let path = request.read_text()?;
    let mut options = blockdb_storage::options();
    if let Some(create) = request.read_optional(RequestDecoder::read_flag)? {
        options = options.create(create);
    }
    options = options.read_only(request.read_flag()?);
    if let Some(durability) = request.read_optional(RequestDecoder::read_text)? {
        options = options.durability(Durability::parse(durability)?);
    }
    if let Some(memory_mb) = request.read_optional(RequestDecoder::read_number)? {
        options = options.memory_mb(memory_mb);
    }
    if let Some(key) = request.read_optional(RequestDecoder::read_text)? {
        options = options.verifier_key(key);
    }
    if let Some(checkpoint_state_file) = request.read_optional(RequestDecoder::output_path)? {
        options = options.state(checkpoint_state_file);
    }
    if let Some(wait_ms) = request.read_optional(RequestDecoder::read_number)? {
        options = options.wait_ms(wait_ms);
    }
    if let Some(key) = request.read_optional(RequestDecoder::read_text)? {
        options = options.master_key(MasterKey::new(key));
    }
    // This flag lets several processes share the folder: one owns it, and serves the others.
    if request.read_flag()? {
        options = blockdb_server::shared(options)?;
    }
    if let Some(place) = request.read_optional(RequestDecoder::read_text)? {
        let take_over = request.read_optional(RequestDecoder::read_text)?;
        options = blockdb_server::with_backup(options, place, take_over.unwrap_or_default())?;
    }
    Ok(NativeResponse::Resource(NativeObject::Database(options.open(path)?)))
}

fn connect(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let urls = request.read_text()?;
    let mut options = ConnectOptions::new();
    if let Some(timeout_ms) = request.read_optional(RequestDecoder::read_number)? {
        options = options.timeout_ms(timeout_ms);
    }
    if let Some(key) = request.read_optional(RequestDecoder::read_text)? {
        options = options.verifier_key(key);
    }
    if let Some(checkpoint_state_file) = request.read_optional(RequestDecoder::output_path)? {
        options = options.state(checkpoint_state_file);
    }
    if let Some(token) = request.read_optional(RequestDecoder::read_text)? {
        options = options.token(token);
    }
    if let Some(ca) = request.read_optional(RequestDecoder::read_text)? {
        options = options.ca(ca);
    }
    if let Some(reads) = request.read_optional(RequestDecoder::read_text)? {
        options = options.reads(reads.parse()?);
    }
    Ok(NativeResponse::Resource(NativeObject::Database(options.connect(urls)?)))
}

fn check_receipt(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let receipt = request.bytes()?;
    let keys = request.read_optional(RequestDecoder::read_text)?;
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let trust = Trust::from_config(&vfs, keys, None)?;
    trust.require_key()?;
    let options = request.proof_check_options()?;
    // With the certificate of a time-stamping authority, the check also proves when the record existed.
    let (checked, existed_before) = match request.read_optional(RequestDecoder::read_text)? {
        None => (check_with(receipt, trust.keys(), options)?, None),
        Some(path) => {
            let stamped = timestamp::check(
                receipt,
                trust.keys(),
                options,
                &TimestampAuthority::from_file(path)?,
            )?;
            (stamped.checked, Some(stamped.existed_before.to_string()))
        }
    };
    require_collection(request.read_optional(RequestDecoder::read_text)?, &checked.collection)?;
    let mut writer = ResponseWriter::new()
        .text(&checked.origin)
        .number(checked.size)
        .number(checked.witnesses as u64)
        .with_bool(checked.body_matches)
        .text(checked.cose)
        .optional(checked.block)
        .optional(checked.since)
        .optional(checked.replaces.as_ref().map(ToString::to_string))
        .optional(existed_before)
        .json(&checked.assessment);
    writer.write_record(Some(&checked.record));
    Ok(writer.into())
}

fn restore(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let backup = request.read_text()?;
    let dir = request.output_path()?;
    let time =
        request.read_optional(RequestDecoder::read_text)?.map(Timestamp::parse).transpose()?;
    let options = Options::new().apply_erasures(request.read_optional(RequestDecoder::read_text)?);
    let options = options.undo_removals(request.read_flag()?);
    let mut blocks = Vec::new();
    while request.has_more() {
        blocks.push((request.read_text()?, request.read_number()?));
    }
    let restore_options =
        blockdb_storage::RestoreOptions { blocks: &blocks, at: time, ..Default::default() };
    let report = blockdb_storage::restore(&options, backup, dir, &restore_options)?;
    Ok(ResponseWriter::new().json(&report).into())
}

fn verify_backup(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let options = blockdb_storage::options();
    let report =
        blockdb_storage::verify_backup(&options, request.read_text()?, &Default::default())?;
    Ok(ResponseWriter::new().json(&report).into())
}
