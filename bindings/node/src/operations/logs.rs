//! The buffer of `blockdb/pino`.

use std::sync::Arc;

use blockdb::{ConnectOptions, Durability, MasterKey, Result};
use blockdb_logs::{FlushTimeout, LogDbKind, LogTarget, Logger, Outbox, TIMEOUT_MS};

use crate::operations::{NativeObject, unknown_operation};
use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn start(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let address = request.text()?.to_owned();
    let collection = request.text()?.to_owned();
    let host = request.text()?.to_owned();
    let bytes_max = request.number()?;
    let mut text = || request.optional(RequestDecoder::text).map(|text| text.map(str::to_owned));
    let token = text()?;
    let ca = text()?;
    let master_key = text()?;
    let durability = text()?.map(|text| Durability::parse(&text)).transpose()?;
    let memory_mb = request.optional(RequestDecoder::number)?;
    let destination = if address.contains("://") { LogDbKind::Server } else { LogDbKind::Folder };
    let open = Arc::new(move || {
        if destination == LogDbKind::Server {
            let options = ConnectOptions::new().timeout_ms(TIMEOUT_MS);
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
        logger: Logger::Pino,
        host,
        collection,
        db_kind: destination,
        open,
        buffer_bytes_max: bytes_max,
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
        "flush" => outbox.wait(FlushTimeout::LogCall).finish(),
        "end" => {
            outbox.close(None);
            outbox.wait(FlushTimeout::ProcessExit).finish()
        }
        _ => return Err(unknown_operation(operation)),
    };
    Ok(ResponseWriter::new().flag(is_done).into())
}
