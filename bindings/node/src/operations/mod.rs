//! Maps each request to a call of the engine's API, depending on the type of the native object. Operations have the
//! same names as in that API. A request contains the name of the operation, the collection or `null`, and the
//! arguments. `perform` executes any operation of `blockdb::api::operation` by its name.

mod answers;
mod collection;
mod cursor;
mod database;
mod import;
mod logs;
mod module;
mod periods;
mod transaction;

use std::panic::{AssertUnwindSafe, catch_unwind};

use blockdb::hosting::supervision::QUICK_BYTES_MAX;
use blockdb::{Code, Db, Error, Event, LogBound, Record, Result, Transaction};

use crate::answer::{Answer, Items};
use crate::request::Request;
use cursor::{Cursor, Feed};
use import::Import;

/// The native object behind a handle.
pub enum Resource {
    /// The module itself.
    Module,
    /// A handle that was released.
    Released,
    /// An open database.
    Database(Db),
    /// An open transaction.
    Transaction(Transaction),
    /// Records that are read in pages.
    Records(Cursor<Record>),
    /// Changes that are read in pages.
    Events(Cursor<Event>),
    /// Future changes.
    Feed(Feed),
    /// A running bulk insert.
    Import(Import),
    /// The lines of a logger that are not yet stored.
    Outbox(blockdb_logs::Outbox),
}

impl Resource {
    /// Whether dropping it may block, because a database is closed or a transaction is rolled back.
    pub fn waits_at_end(&self) -> bool {
        matches!(self, Resource::Database(_) | Resource::Transaction(_))
    }
}

/// Runs a request.
pub fn carry_out(resource: &Resource, request: &[u8]) -> Answer {
    let act = || try_carry_out(resource, request);
    let done = catch_unwind(AssertUnwindSafe(act)).unwrap_or_else(|_| {
        Err(Error::new(
            Code::Internal,
            "a bug in BlockDB ended the call; see the panic message on stderr",
        ))
    });
    done.unwrap_or_else(Answer::from)
}

/// Like [`carry_out`], for callers that catch panics and encode errors themselves.
pub fn try_carry_out(resource: &Resource, request: &[u8]) -> Result<Answer> {
    let mut ask = Request::new(request);
    let operation = ask.text()?;
    let collection = ask.optional(Request::text)?;
    match (resource, collection) {
        (Resource::Module, _) => module::carry_out(operation, ask),
        (Resource::Released, _) => {
            Err(Error::new(Code::Closed, "this object was already released"))
        }
        (Resource::Database(db), None) => database::carry_out(db, operation, ask),
        (Resource::Database(db), Some(name)) => {
            collection::carry_out(&db.collection(name), operation, ask)
        }
        (Resource::Transaction(tx), None) => transaction::carry_out(tx, operation, ask),
        (Resource::Transaction(tx), Some(name)) => transaction::within(tx, name, operation, ask),
        (Resource::Records(records), _) => {
            records.page(ask, |items, record| items.record(Some(record)))
        }
        (Resource::Events(events), _) => events.page(ask, Items::event),
        (Resource::Feed(feed), _) => feed.page(ask),
        (Resource::Import(import), _) => import.carry_out(operation, ask),
        (Resource::Outbox(outbox), _) => logs::carry_out(outbox, operation, ask),
    }
}

/// Whether a request is one call to a server that can run without a thread (`blockdb::api::calls::start_inline`).
pub fn is_short_remote_call(resource: &Resource, request: &[u8]) -> bool {
    let is_remote = matches!(resource, Resource::Database(db) if !db.is_embedded());
    // A malformed request fails when it is executed.
    is_remote && request.len() <= QUICK_BYTES_MAX && is_one_call(request).unwrap_or(false)
}

fn is_one_call(request: &[u8]) -> Result<bool> {
    let mut ask = Request::new(request);
    Ok(match (ask.text()?, ask.optional(Request::text)?) {
        ("insert" | "put", Some(_)) => true,
        ("get", Some(_)) => {
            let _key = ask.text()?;
            let _revision = ask.optional(Request::number)?;
            // A read of the past first asks whether the server supports it, and blocks meanwhile.
            ask.place()? == LogBound::Open
        }
        _ => false,
    })
}

/// The error for an unknown operation.
fn unknown(operation: &str) -> Error {
    Error::new(Code::Unsupported, format!("unknown operation {operation:?}"))
}
