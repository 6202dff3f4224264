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
use crate::http::answer::{CBOR, JSON, TEXT, typed};
use crate::http::call::Call;
use crate::http::route::{Answer, Route, on};
use crate::http::schema::{named, text};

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
        .gives_as(200, "A C2SP signed note.", TEXT, text())
        .writes()
        .fails(&[Code::NotFound, Code::Unsupported]),
        on!(
            Method::POST,
            "/verify",
            "verifyCollection",
            "Hashes a collection again, and checks its tables and indexes.",
            verify_one
        )
        .takes(super::database::verify_options(true))
        .or_nothing()
        .gives(200, "The verified data, and its faults.", named("VerifyReport"))
        .or_lines("verifyCollectionWithProgress"),
    ]
}

async fn checkpoint(call: Call) -> Answer {
    let name = call.path("collection");
    let is_head = call.is_head;
    let note = call.run(move |app| {
        let engine = app.reach("checkpoint", &name)?;
        let end = engine.collection(&name)?.end_seq;
        match engine.prover().last_checkpoint(&name)? {
            // The checkpoint covers all records, so there is nothing to sign.
            Some(note) if is_head || note.signed.size >= end => Ok(note.text.clone()),
            None if is_head => Err(Error::new(Code::NotFound, "there is no signed checkpoint yet")),
            _ => app.db.collection(&name).checkpoint(),
        }
    });
    Ok(typed(TEXT, note.await?))
}

/// The receipt of a record.
pub async fn receipt(call: Call) -> Answer {
    let name = call.path("collection");
    let key = call.path("key");
    let media = if call.accepts(RECEIPT_MEDIA_TYPE) {
        RECEIPT_MEDIA_TYPE
    } else {
        call.format.unwrap_or(CBOR)
    };
    if call.is_head {
        // Creating a receipt may seal a block, and HEAD must not write.
        let wanted = key.clone();
        let revision = call.number("revision")?;
        let found = call.run(move |app| match revision {
            Some(revision) => app.db.collection(&name).get_revision(&key, revision),
            None => app.db.collection(&name).get(&key),
        });
        found.await?.ok_or_else(|| not_found(&wanted, revision))?;
        let unknown_length = Body::from_stream(tokio_stream::empty::<Result<Bytes, Infallible>>());
        return Ok(typed(media, unknown_length));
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
            options.since = since_size.map(|size| held(app, &name, size)).transpose()?;
            let receipt = app.db.collection(&name).prove_with(&key, &options)?;
            Ok(if media == JSON {
                Receipt::read(&receipt)?.to_json().into_bytes()
            } else {
                receipt
            })
        })
        .await?;
    Ok(typed(media, receipt))
}

/// Builds the checkpoint of the size that the client has seen, in the form that the engine expects. Its signature is a
/// placeholder, because only the root counts: the client compares it with its own.
fn held(app: &App, name: &str, size: u64) -> Result<String> {
    let origin = app.db.collection(name).origin()?;
    let (tiles, closed) = app.engine.collection(name)?.tree();
    if size == 0 || size > closed {
        let detail = format!("since_size must be 1 to {closed}, found {size}");
        return Err(Error::invalid(detail));
    }
    let checkpoint = Checkpoint::new(&origin, size, root_at(&tiles, size)?)?;
    let mut note = Note::unsigned(checkpoint.to_string())?;
    note.push(NoteSignature { name: origin, key_id: 0, signature: vec![0] })?;
    Ok(note.to_string())
}

async fn verify_one(call: Call) -> Answer {
    let collection = Some(call.path("collection"));
    verify(call, VerifyOptions { collection, ..VerifyOptions::default() }).await
}
