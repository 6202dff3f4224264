//! Routes for checkpoints, receipts and verification. With these, anyone can verify a collection without trusting the
//! server.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::Method;
use blockdb::proof::{Checkpoint, Note, NoteSignature, RECEIPT_MEDIA_TYPE, Receipt, root_at};
use blockdb::{Code, Error, ProveOptions, Result, VerifyOptions};
use bytes::Bytes;

use super::database::verify;
use super::records::key_not_found_error;
use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::response::{CBOR, JSON, TEXT, with_media_type};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{schema_ref, text_schema};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        collection_route!(
            Method::GET,
            "/checkpoint",
            "getCheckpoint",
            "Returns a signed checkpoint of all records. May seal a block.",
            get_checkpoint
        )
        .responds_as(200, "A C2SP signed note.", TEXT, text_schema())
        .with_write_errors()
        .with_error_codes(&[Code::NotFound, Code::Unsupported]),
        collection_route!(
            Method::POST,
            "/verify",
            "verifyCollection",
            "Hashes a collection again, and checks its tables and indexes.",
            verify_collection
        )
        .with_local_param()
        .json_body(super::database::verify_options_schema(true))
        .optional_body()
        .with_json_response(200, "The verified data, and its faults.", schema_ref("VerifyReport"))
        .with_ndjson_variant("verifyCollectionWithProgress"),
    ]
}

async fn get_checkpoint(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    let is_head_request = call.is_head;
    let note = call.run(move |app| {
        let engine = app.authorized_engine("checkpoint", &name)?;
        let end_seq = engine.collection(&name)?.end_seq;
        match engine.prover().last_checkpoint(&name)? {
            // The checkpoint covers all records, so there is nothing to sign.
            Some(note) if is_head_request || note.tree_head.size >= end_seq => {
                Ok(note.text.clone())
            }
            None if is_head_request => {
                Err(Error::new(Code::NotFound, "there is no signed checkpoint yet"))
            }
            _ => app.db.collection(&name).checkpoint(),
        }
    });
    Ok(with_media_type(TEXT, note.await?))
}

/// The receipt of a record.
pub async fn get_receipt(call: HttpCall) -> HttpResult {
    let name = call.path_param("collection");
    let key = call.path_param("key");
    let media_type = if call.accepts(RECEIPT_MEDIA_TYPE) {
        RECEIPT_MEDIA_TYPE
    } else {
        call.forced_media_type.unwrap_or(CBOR)
    };
    if call.is_head {
        // Creating a receipt may seal a block, and HEAD must not write.
        let requested_key = key.clone();
        let revision = call.number_param("revision")?;
        let lookup = call.run(move |app| match revision {
            Some(revision) => app.db.collection(&name).get_revision(&key, revision),
            None => app.db.collection(&name).get(&key),
        });
        lookup.await?.ok_or_else(|| key_not_found_error(&requested_key, revision))?;
        let unknown_length = Body::from_stream(tokio_stream::empty::<Result<Bytes, Infallible>>());
        return Ok(with_media_type(media_type, unknown_length));
    }
    let since_size = call.number_param("since_size")?;
    let mut options = ProveOptions {
        revision: call.number_param("revision")?,
        since: None,
        block: call.bool_param("block")?,
        cose: call.bool_param("cose")?,
    };
    let receipt = call
        .run(move |app| {
            options.since =
                since_size.map(|size| placeholder_checkpoint(app, &name, size)).transpose()?;
            let receipt = app.db.collection(&name).prove_with(&key, &options)?;
            Ok(if media_type == JSON {
                Receipt::read(&receipt)?.to_json().into_bytes()
            } else {
                receipt
            })
        })
        .await?;
    Ok(with_media_type(media_type, receipt))
}

/// Builds the checkpoint of the size that the client has seen, in the form that the engine expects. Its signature is a
/// placeholder, because only the root counts: the client compares it with its own.
fn placeholder_checkpoint(app: &App, name: &str, size: u64) -> Result<String> {
    let origin = app.db.collection(name).origin()?;
    let (tiles, sealed_size) = app.unrestricted_engine.collection(name)?.tiles_and_sealed_size();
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
    let collection = Some(call.path_param("collection"));
    verify(call, VerifyOptions { collection, ..VerifyOptions::default() }).await
}
