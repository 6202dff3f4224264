//! Routes for verifier keys, verification and backups.

use std::sync::Arc;

use axum::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::VerifierKeys;
use blockdb::{Code, Error, VerifyOptions, VerifyReport};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::call::{HttpCall, parse_json_body};
use crate::http::progress::{self, CallProgress};
use crate::http::response::{NDJSON, TEXT, serialize_response, with_media_type};
use crate::http::route::{HttpResult, Route};
use crate::http::schema::{nullable_count_schema, schema_ref, strict_object_schema, text_schema};
use crate::requests::verification::is_plain;
use crate::tasks::StopOnDrop;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/verifier-key",
            "getVerifierKey",
            "Returns the verifier keys. Check them over another channel.",
            get_verifier_key,
        )
        .with_query_param("collection", text_schema(), "Returns the keys under the name of this collection's log, as third-party libraries need them.")
        .responds_as(200, "One key per line, the newest first.", TEXT, text_schema())
        .with_error_codes(&[Code::NotFound, Code::CollectionNotFound]),
        Route::new(Method::POST, "/v1/verify", "verify", "Hashes all data again.", verify_all)
            .with_local_param()
            .json_body(verify_options_schema(false))
            .optional_body()
            .with_json_response(200, "The verified data, and its faults.", schema_ref("VerifyReport"))
            .with_ndjson_variant("verifyWithProgress"),
        Route::new(
            Method::POST,
            "/v1/backup",
            "backup",
            "Copies new data into a backup, a folder on the server.",
            backup,
        )
        .json_body(strict_object_schema(json!({ "folder": text_schema() })))
        .with_json_response(200, "The content of the backup, and how much was copied.", schema_ref("BackupReport"))
        .with_error_codes(&[
            Code::IntegrityViolation,
            Code::Corrupt,
            Code::StorageFailed,
            Code::StorageFull,
            Code::Unavailable,
        ]),
    ]
}

/// The schema for the options of a verification.
pub fn verify_options_schema(is_for_collection: bool) -> Value {
    let mut fields = json!({
        "verifier_key?": {
            "type": ["string", "null"],
            "description": "The keys whose signatures are accepted.",
        },
        "against?": {
            "type": ["string", "null"],
            "description": "An earlier checkpoint (a signed note) that the log must continue.",
        },
        "expect?": {
            "type": ["string", "null"],
            "contentEncoding": "base64",
            "description": "An earlier receipt that must still be valid.",
        },
    });
    if is_for_collection {
        fields["from_block?"] = nullable_count_schema();
    }
    strict_object_schema(fields)
}

async fn get_verifier_key(call: HttpCall) -> HttpResult {
    let collection = call.query_param("collection");
    let lines = call.run(move |app| {
        let all_keys = app.db.verifier_key()?;
        let Some(name) = collection else { return Ok(all_keys) };
        let keys =
            VerifierKeys::parse(&all_keys)?.log_keys_for(&app.db.collection(&name).origin()?);
        let lines = keys.iter().map(|key| match key.trusted_until_size() {
            Some(size) => format!("{key} until {size}\n"),
            None => format!("{key}\n"),
        });
        Ok(lines.collect())
    });
    Ok(with_media_type(TEXT, lines.await?))
}

async fn verify_all(call: HttpCall) -> HttpResult {
    verify(call, VerifyOptions::default()).await
}

/// The body of a request for a verification.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct VerifyRequestBody {
    verifier_key: Option<String>,
    /// An earlier checkpoint that the log must continue.
    against: Option<String>,
    /// A receipt that must be valid.
    expect: Option<String>,
    from_block: Option<u64>,
}

/// The body of a request that makes a backup.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupRequestBody {
    folder: String,
}

async fn backup(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let BackupRequestBody { folder } = parse_json_body(&body)?;
    serialize_response(&call.app.backup(folder).await?)
}

/// Verifies the data that `options` select, with the options in the body.
pub async fn verify(mut call: HttpCall, options: VerifyOptions) -> HttpResult {
    call.bool_param("local")?;
    let other_replicas = std::mem::take(&mut call.other_replicas);
    let body = call.body_text().await?;
    let stop = StopOnDrop::default();
    let progress = Arc::new(CallProgress::default());
    let stop_flag = stop.0.clone();
    let shared_progress = progress.clone();
    let verify = move |app: &App| {
        // Checking thousands of keys takes longer than other requests may wait.
        let request: VerifyRequestBody =
            if body.is_empty() { VerifyRequestBody::default() } else { parse_json_body(&body)? };
        let expect = request.expect.map(|text| STANDARD.decode(text)).transpose();
        let options = VerifyOptions {
            // Leave half of the processors to other requests. A permit of a tenant covers only one thread.
            threads: match app.tenant() {
                None => std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2),
                Some(_) => 1,
            },
            verifier_keys: request.verifier_key.as_deref().map(VerifierKeys::parse).transpose()?,
            against: request.against,
            expect: expect.map_err(|error| Error::invalid(format!("expect: {error}")))?,
            from_block: request.from_block,
            stop: Some(stop_flag),
            ..options
        };
        if !other_replicas.is_empty() && !is_plain(&options) {
            return Err(Error::invalid(
                "with local=true, keys and evidence cannot be checked for several groups; verify one collection",
            ));
        }
        let mut total = app.verify(&options, &|done, total| progress.set(done, total))?;
        for replica in &other_replicas {
            let before: u64 = total.collections.iter().map(|it| it.leaves).sum();
            let progress = |done, total| progress.set(before + done, before + total);
            add_report(&mut total, replica.verify(&options, &progress)?);
        }
        Ok(total)
    };
    if !call.accepts(NDJSON) {
        return call.run_to_json(verify).await;
    }
    let work = async move {
        let _stop = stop;
        call.run(verify).await
    };
    progress::stream_progress(shared_progress, work).await
}

/// Adds the report about another replica. Neither run had keys or evidence of the caller.
fn add_report(total: &mut VerifyReport, other: VerifyReport) {
    total.collections.extend(other.collections);
    total.faults.extend(other.faults);
    total.not_checked.extend(other.not_checked);
    total.interrupted = total.interrupted.take().or(other.interrupted);
    total.assessment.requirements.extend(other.assessment.requirements);
    total.seconds += other.seconds;
    let records: u64 = total.collections.iter().map(|it| it.records).sum();
    total.records_per_second = records as f64 / total.seconds.max(f64::EPSILON);
}
