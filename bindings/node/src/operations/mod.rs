//! Maps each request to a call of the engine's API, depending on the type of the native object. Operations have the
//! same names as in that API. A request contains the name of the operation, the collection or `null`, and the
//! arguments. `perform` executes any operation of `blockdb::api::operation` by its name.

mod answers;
mod bulk_insert;
mod collection;
mod cursor;
mod database;
mod log_outbox;
mod periods;
mod transaction;
mod without_database;

use std::panic::{AssertUnwindSafe, catch_unwind};

use blockdb::unstable::supervision::NON_BLOCKING_BYTES_MAX;
use blockdb::{Code, Db, Error, Event, LogBound, Record, Result};

use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};
use bulk_insert::BulkInsertStream;
use cursor::{ResultCursor, WatchCursor};
use transaction::OpenTransaction;

/// The native object behind a handle.
pub enum NativeObject {
    /// The module itself.
    Module,
    /// A handle that was released.
    Released,
    /// An open database.
    Database(Db),
    /// An open transaction.
    Transaction(Box<OpenTransaction>),
    /// Records that are read in pages.
    Records(ResultCursor<Record>),
    /// Changes that are read in pages.
    Events(ResultCursor<Event>),
    /// Future changes.
    Feed(Box<WatchCursor>),
    /// A running bulk insert.
    BulkInsert(BulkInsertStream),
    /// The lines of a logger that are not yet stored.
    Outbox(blockdb_logs::Outbox),
}

impl NativeObject {
    /// Whether dropping it may block, because a database is closed or a transaction is rolled back.
    pub fn drop_may_block(&self) -> bool {
        matches!(self, NativeObject::Database(_) | NativeObject::Transaction(_))
    }
}

/// Runs a request.
pub fn execute(object: &NativeObject, request: &[u8]) -> NativeResponse {
    let operation = || try_execute(object, request);
    let result = catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|_| {
        Err(Error::new(
            Code::Internal,
            "a bug in BlockDB ended the call; see the panic message on stderr",
        ))
    });
    result.unwrap_or_else(NativeResponse::from)
}

/// Like [`execute`], for callers that catch panics and encode errors themselves.
pub fn try_execute(object: &NativeObject, request: &[u8]) -> Result<NativeResponse> {
    let mut decoder = RequestDecoder::new(request);
    let operation = decoder.read_text()?;
    let collection = decoder.read_optional(RequestDecoder::read_text)?;
    match (object, collection) {
        (NativeObject::Module, _) => without_database::execute(operation, decoder),
        (NativeObject::Released, _) => {
            Err(Error::new(Code::Closed, "this object was already released"))
        }
        (NativeObject::Database(db), None) => {
            database::execute_database_operation(db, operation, decoder)
        }
        (NativeObject::Database(db), Some(name)) => {
            collection::execute(&db.collection(name), operation, decoder)
        }
        (NativeObject::Transaction(open), None) => open.execute(operation, decoder),
        (NativeObject::Transaction(open), Some(name)) => {
            transaction::execute_on_collection(&open.tx, name, operation, decoder)
        }
        (NativeObject::Records(records), _) => {
            records.next_page(decoder, |writer, record| writer.write_record(Some(record)))
        }
        (NativeObject::Events(events), _) => events.next_page(decoder, ResponseWriter::write_event),
        (NativeObject::Feed(feed), _) => feed.execute(operation, decoder),
        (NativeObject::BulkInsert(bulk_insert), _) => bulk_insert.execute(operation, decoder),
        (NativeObject::Outbox(outbox), _) => log_outbox::execute(outbox, operation, decoder),
    }
}

/// Whether a request is one call to a server that can run without a thread (`blockdb::api::calls::start_inline`).
pub fn is_short_remote_call(object: &NativeObject, request: &[u8]) -> bool {
    let is_remote = matches!(object, NativeObject::Database(db) if !db.is_embedded());
    // A malformed request fails when it is executed.
    is_remote && request.len() <= NON_BLOCKING_BYTES_MAX && is_single_rpc(request).unwrap_or(false)
}

fn is_single_rpc(request: &[u8]) -> Result<bool> {
    let mut decoder = RequestDecoder::new(request);
    Ok(match (decoder.read_text()?, decoder.read_optional(RequestDecoder::read_text)?) {
        ("insert" | "put" | "count" | "get_many" | "history", Some(_)) => true,
        ("get", Some(_)) => {
            let _key = decoder.read_text()?;
            let _revision = decoder.read_optional(RequestDecoder::read_number)?;
            // A read of the past first asks whether the server supports it, and blocks meanwhile.
            decoder.read_log_bound()? == LogBound::Open
        }
        _ => false,
    })
}

/// The error for an unknown operation.
fn unknown_operation_error(operation: &str) -> Error {
    Error::new(Code::Unsupported, format!("unknown operation {operation:?}"))
}
