//! The native part of the npm package `blockdb`. The public API is the JavaScript part in `node/src`.
//!
//! ```text
//!   JavaScript ── request: CBOR items ──▶ Handle::call ─────────────────▶ operations ──▶ blockdb::Db
//!                                   └───▶ Handle::send ──▶ own thread ──▶     (one table for both)
//!              ◀── response: CBOR items, or another handle ───────────────────┘
//! ```
//!
//! Requests and responses are bytes. Both sides use the canonical encoding of documents, so fields are not converted
//! individually through Node-API, and all values keep their types. In responses, field names are replaced by shape
//! numbers (`shapes.rs`). `call` runs on the calling thread, for `blockdb/sync`. `send` runs on another thread, so
//! that the event loop is not blocked. It needs no thread while it waits for a lock or for new records. A short call
//! to a server needs no thread at all. All run the same operations, each of which is one call of the engine's API.

mod operations;
mod records;
mod request;
mod response;
mod response_port;
mod shapes;
mod text_segments;

use std::sync::Arc;

use blockdb::api::calls::{CallExecutor, start_inline_within};
use blockdb::api::transaction::EnclosingTransactions;
use blockdb::unstable::supervision::{BlockingLimit, NON_BLOCKING_BYTES_MAX, try_non_blocking};
use napi::bindgen_prelude::{
    Buffer, BufferSlice, Either3, retain_current_module_for_unload_safety,
};
use napi_derive::napi;

use crate::operations::NativeObject;
use crate::response::NativeResponse;
use crate::response_port::Port;

/// Calls make many small allocations that other threads free, which is slow with the allocator of the C library.
#[global_allocator]
static ALLOCATOR: blockdb_allocator::GuestAllocator = blockdb_allocator::GuestAllocator;

/// A response as passed to JavaScript, or the length of one that was written into the request's buffer.
type SyncResponse = Either3<u32, Buffer, Handle>;

/// A native object held by JavaScript: the module itself, a database, a transaction or a cursor.
#[napi]
pub struct Handle(Arc<NativeObject>);

fn request_bytes(bytes: &[u8], length: u32) -> &[u8] {
    bytes.get(..length as usize).unwrap_or_default()
}

fn to_sync_response(response: NativeResponse, mut bytes: BufferSlice<'_>) -> SyncResponse {
    match response {
        NativeResponse::Bytes(response) if response.len() <= bytes.len() => {
            bytes[..response.len()].copy_from_slice(&response);
            Either3::A(response.len() as u32)
        }
        NativeResponse::Bytes(response) => Either3::B(response.into()),
        NativeResponse::Resource(resource) => Either3::C(Handle(Arc::new(resource))),
    }
}

#[napi]
impl Handle {
    /// Returns the handle of the module, for operations that need no database.
    #[napi(factory)]
    pub fn module() -> Handle {
        // Node unloads the library when the last worker that has loaded it ends, but threads of the engine can still run.
        retain_current_module_for_unload_safety();
        Handle(Arc::new(NativeObject::Module))
    }

    /// Runs the request in the first `length` of `bytes` on this thread. If the response fits, it is written into
    /// `bytes` and its length is returned, so that small calls allocate nothing in JavaScript.
    #[napi]
    pub fn call(&self, bytes: BufferSlice<'_>, length: u32) -> SyncResponse {
        to_sync_response(operations::execute(&self.0, request_bytes(&bytes, length)), bytes)
    }

    /// Like `call`, for a read or one step of a transaction. Returns `null` unless it is short and its data is in memory, which only Linux reports.
    #[napi]
    pub fn attempt(&self, bytes: BufferSlice<'_>, length: u32) -> Option<SyncResponse> {
        let is_short = match &*self.0 {
            NativeObject::Transaction(open) => {
                open.is_embedded && length as usize <= NON_BLOCKING_BYTES_MAX
            }
            _ => self.is_embedded(),
        };
        if !is_short || !cfg!(target_os = "linux") {
            return None;
        }
        let response =
            try_non_blocking(|| operations::execute(&self.0, request_bytes(&bytes, length)))?;
        Some(to_sync_response(response, bytes))
    }

    /// Runs such a request without blocking this thread. The response is sent to `port` with the same `id`. `inside`
    /// contains the transactions whose functions make the request. With `may_wait`, this thread waits up to two
    /// milliseconds for the response to a short call to a server.
    #[napi]
    pub fn send(
        &self,
        port: &Port,
        id: u32,
        bytes: BufferSlice<'_>,
        length: u32,
        inside: &Inside,
        may_wait: bool,
    ) {
        let native_object = self.0.clone();
        let request = request_bytes(&bytes, length).to_vec();
        let is_inline = operations::is_short_remote_call(&native_object, &request);
        let execute_request = move || operations::try_execute(&native_object, &request);
        let respond = port.responder(id);
        let limit = if may_wait { BlockingLimit::Short } else { BlockingLimit::NeverBlock };
        let call = inside.0.clone().run_within(|| match is_inline {
            true => start_inline_within(limit, execute_request, respond),
            false => CallExecutor::shared().start(execute_request, respond),
        });
        port.register_call(id, call);
    }

    /// Whether this is a database that runs in this process.
    #[napi]
    pub fn is_embedded(&self) -> bool {
        matches!(&*self.0, NativeObject::Database(db) if db.is_embedded())
    }

    /// Whether both are handles of one database.
    #[napi]
    pub fn is_same_database(&self, other: &Handle) -> bool {
        match (&*self.0, &*other.0) {
            (NativeObject::Database(db), NativeObject::Database(other_db)) => {
                db.is_same_database(other_db)
            }
            _ => false,
        }
    }

    /// Releases the native object without waiting for JavaScript's garbage collector.
    #[napi]
    pub fn release(&mut self) {
        let native_object = std::mem::replace(&mut self.0, Arc::new(NativeObject::Released));
        // This is a JavaScript thread, and dropping the resource may block.
        if native_object.drop_may_block() {
            let mut native_object = Some(native_object);
            // If no thread can be started, the resource is dropped on this one.
            let release = move || {
                drop(native_object.take());
                Ok(())
            };
            CallExecutor::shared().start(release, drop);
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.release();
    }
}

/// The transactions whose functions make a request. All functions share the JavaScript thread, so the thread does not
/// tell them apart, and JavaScript passes this object with each request. The engine refuses requests that write outside
/// of these transactions, or would wait for their locks.
#[napi]
pub struct Inside(EnclosingTransactions);

#[napi]
impl Inside {
    /// Returns the object for requests that no such function makes.
    #[napi(factory)]
    pub fn none() -> Inside {
        Inside(EnclosingTransactions::default())
    }

    /// Returns the object for the function of `transaction`, which these functions call.
    #[napi]
    pub fn with(&self, transaction: &Handle) -> napi::Result<Inside> {
        match &*transaction.0 {
            NativeObject::Transaction(open) => {
                Ok(Inside(self.0.clone().run_within(|| open.tx.enclosing_transactions())))
            }
            _ => Err(napi::Error::from_reason("the object is not an open transaction")),
        }
    }
}

/// Returns the field names of a shape, given its number in a response.
#[napi]
pub fn fields_of(shape: u32) -> Vec<String> {
    shapes::field_names(shape)
}
