//! The outbox of `blockdb/pino`: a buffer of log lines that a thread writes to a collection.

use std::sync::Arc;

use blockdb::{ConnectOptions, Durability, MasterKey, Result};
use blockdb_logs::{FlushTimeout, LogDbKind, LogTarget, LoggerKind, Outbox, STALL_TIMEOUT_MS};

use crate::operations::{NativeObject, unknown_operation_error};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn start_outbox(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let address = request.read_text()?.to_owned();
    let collection = request.read_text()?.to_owned();
    let host = request.read_text()?.to_owned();
    let buffer_bytes_max = request.read_number()?;
    let mut read_optional_text =
        || request.read_optional(RequestDecoder::read_text).map(|text| text.map(str::to_owned));
    let token = read_optional_text()?;
    let ca = read_optional_text()?;
    let master_key = read_optional_text()?;
    let durability = read_optional_text()?.map(|text| Durability::parse(&text)).transpose()?;
    let memory_mb = request.read_optional(RequestDecoder::read_number)?;
    let db_kind = if address.contains("://") { LogDbKind::Server } else { LogDbKind::Folder };
    let open_db = Arc::new(move || {
        if db_kind == LogDbKind::Server {
            let options = ConnectOptions::new().timeout_ms(STALL_TIMEOUT_MS);
            let options = token.iter().fold(options, |options, token| options.token(token));
            return ca.iter().fold(options, |options, ca| options.ca(ca)).connect(&address);
        }
        let keys = master_key.iter().map(|key| MasterKey::new(key));
        let options = keys.fold(blockdb_storage::options(), |options, key| options.master_key(key));
        let options = durability.iter().fold(options, |options, it| options.durability(*it));
        let options = memory_mb.iter().fold(options, |options, it| options.memory_mb(*it));
        blockdb_server::shared(options)?.open(&address)
    });
    let target = LogTarget {
        logger: LoggerKind::Pino,
        host_name: host,
        collection,
        db_kind,
        open_db,
        buffer_bytes_max,
    };
    Ok(NativeResponse::Resource(NativeObject::Outbox(Outbox::start(target)?)))
}

pub fn execute(
    outbox: &Outbox,
    operation: &str,
    mut request: RequestDecoder<'_>,
) -> Result<NativeResponse> {
    let is_done = match operation {
        "add" => outbox.add(&request.document()?)?,
        "flush" => outbox.begin_flush(FlushTimeout::LogCall).block_until_done(),
        "end" => {
            outbox.close(None);
            outbox.begin_flush(FlushTimeout::ProcessExit).block_until_done()
        }
        _ => return Err(unknown_operation_error(operation)),
    };
    Ok(ResponseWriter::new().with_bool(is_done).into())
}
