//! Routes for checkpoints, receipts and verification. With these, anyone can verify a collection without trusting the
//! server.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::Method;
use blockdb::proof::{Checkpoint, Note, NoteSignature, RECEIPT_MEDIA_TYPE, Receipt, root_at};
use blockdb::{Code, Error, ProveOptions, Result, VerifyOptions};
use bytes::Bytes;

use super::database::verify;
use super::records::not_found;
use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::response::{CBOR, JSON, TEXT, with_media_type};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{reference, text};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        on!(
            Method::GET,
            "/checkpoint",
            "getCheckpoint",
            "Returns a signed checkpoint of all records. May seal a block.",
            checkpoint
        )
        .responds_as(200, "A C2SP signed note.", TEXT, text())
        .with_write_errors()
        .fails_with(&[Code::NotFound, Code::Unsupported]),
        on!(
            Method::POST,
            "/verify",
            "verifyCollection",
            "Hashes a collection again, and checks its tables and indexes.",
            verify_collection
        )
        .json_body(super::database::verify_options(true))
        .optional_body()
        .responds(200, "The verified data, and its faults.", reference("VerifyReport"))
        .ndjson_variant("verifyCollectionWithProgress"),
    ]
}

async fn checkpoint(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let is_head = call.is_head;
    let note = call.run(move |app| {
        let engine = app.checked_engine("checkpoint", &name)?;
        let end = engine.collection(&name)?.end_seq;
        match engine.prover().last_checkpoint(&name)? {
            // The checkpoint covers all records, so there is nothing to sign.
            Some(note) if is_head || note.tree_head.size >= end => Ok(note.text.clone()),
            None if is_head => Err(Error::new(Code::NotFound, "there is no signed checkpoint yet")),
            _ => app.db.collection(&name).checkpoint(),
        }
    });
    Ok(with_media_type(TEXT, note.await?))
}

/// The receipt of a record.
pub async fn receipt(call: HttpCall) -> HttpResult {
    let name = call.path("collection");
    let key = call.path("key");
    let media = if call.accepts(RECEIPT_MEDIA_TYPE) {
        RECEIPT_MEDIA_TYPE
    } else {
        call.format.unwrap_or(CBOR)
    };
    if call.is_head {
        // Creating a receipt may seal a block, and HEAD must not write.
        let requested_key = key.clone();
        let revision = call.number("revision")?;
        let lookup = call.run(move |app| match revision {
            Some(revision) => app.db.collection(&name).get_revision(&key, revision),
            None => app.db.collection(&name).get(&key),
        });
        lookup.await?.ok_or_else(|| not_found(&requested_key, revision))?;
        let unknown_length = Body::from_stream(tokio_stream::empty::<Result<Bytes, Infallible>>());
        return Ok(with_media_type(media, unknown_length));
    }
    let since_size = call.number("since_size")?;
    let mut options = ProveOptions {
        revision: call.number("revision")?,
        since: None,
        block: call.flag("block")?,
        cose: call.flag("cose")?,
    };
    let receipt = call
        .run(move |app| {
            options.since =
                since_size.map(|size| placeholder_checkpoint(app, &name, size)).transpose()?;
            let receipt = app.db.collection(&name).prove_with(&key, &options)?;
            Ok(if media == JSON {
                Receipt::read(&receipt)?.to_json().into_bytes()
            } else {
                receipt
            })
        })
        .await?;
    Ok(with_media_type(media, receipt))
}

/// Builds the checkpoint of the size that the client has seen, in the form that the engine expects. Its signature is a
/// placeholder, because only the root counts: the client compares it with its own.
fn placeholder_checkpoint(app: &App, name: &str, size: u64) -> Result<String> {
    let origin = app.db.collection(name).origin()?;
    let (tiles, sealed_size) = app.engine.collection(name)?.tree();
    if size == 0 || size > sealed_size {
        let detail = format!("since_size must be 1 to {sealed_size}, found {size}");
        return Err(Error::invalid(detail));
    }
    let checkpoint = Checkpoint::new(&origin, size, root_at(&tiles, size)?)?;
    let mut note = Note::unsigned(checkpoint.to_string())?;
    note.push(NoteSignature { name: origin, key_id: 0, signature: vec![0] })?;
    Ok(note.to_string())
}

async fn verify_collection(call: HttpCall) -> HttpResult {
    let collection = Some(call.path("collection"));
    verify(call, VerifyOptions { collection, ..VerifyOptions::default() }).await
}
