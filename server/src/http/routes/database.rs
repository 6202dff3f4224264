//! Routes for verifier keys, verification and backups.

use std::sync::Arc;

use axum::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::VerifierKeys;
use blockdb::{Code, Error, VerifyOptions};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::answer::{NDJSON, TEXT, told, typed};
use crate::http::call::{Call, parse};
use crate::http::progress::{self, Progress};
use crate::http::route::{Answer, Route};
use crate::http::schema::{closed, named, optional_count, text};
use crate::tasks::StopWhenDropped;

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/verifier-key",
            "getVerifierKey",
            "Returns the verifier keys. Check them over another channel.",
            verifier_key,
        )
        .query("collection", text(), "Returns the keys under the name of this collection's log, as third-party libraries need them.")
        .gives_as(200, "One key per line, the newest first.", TEXT, text())
        .fails(&[Code::NotFound, Code::CollectionNotFound]),
        Route::new(Method::POST, "/v1/verify", "verify", "Hashes all data again.", verify_all)
            .takes(verify_options(false))
            .or_nothing()
            .gives(200, "The verified data, and its faults.", named("VerifyReport"))
            .or_lines("verifyWithProgress"),
        Route::new(
            Method::POST,
            "/v1/backup",
            "backup",
            "Copies new data into a backup, a folder on the server.",
            backup,
        )
        .takes(closed(json!({ "folder": text() })))
        .gives(200, "The content of the backup, and how much was copied.", named("BackupReport"))
        .fails(&[
            Code::IntegrityViolation,
            Code::Corrupt,
            Code::StorageFailed,
            Code::StorageFull,
            Code::Unavailable,
        ]),
    ]
}

/// The schema for the options of a verification.
pub fn verify_options(of_collection: bool) -> Value {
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
    if of_collection {
        fields["from_block?"] = optional_count();
    }
    closed(fields)
}

async fn verifier_key(call: Call) -> Answer {
    let collection = call.query("collection");
    let lines = call.run(move |app| {
        let all = app.db.verifier_key()?;
        let Some(name) = collection else { return Ok(all) };
        let keys = VerifierKeys::parse(&all)?.logs(&app.db.collection(&name).origin()?);
        let lines = keys.iter().map(|key| match key.until() {
            Some(size) => format!("{key} until {size}\n"),
            None => format!("{key}\n"),
        });
        Ok(lines.collect())
    });
    Ok(typed(TEXT, lines.await?))
}

async fn verify_all(call: Call) -> Answer {
    verify(call, VerifyOptions::default()).await
}

/// The body of a request for a verification.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    verifier_key: Option<String>,
    against: Option<String>,
    expect: Option<String>,
    from_block: Option<u64>,
}

/// The body of a request that makes a backup.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    folder: String,
}

async fn backup(mut call: Call) -> Answer {
    let body = call.text().await?;
    let Target { folder } = parse(&body)?;
    told(&call.app.backup(folder).await?)
}

/// Verifies the data that `options` select, with the options in the body.
pub async fn verify(mut call: Call, options: VerifyOptions) -> Answer {
    let body = call.text().await?;
    let stop = StopWhenDropped::default();
    let progress = Arc::new(Progress::default());
    let stopped = stop.0.clone();
    let shown = progress.clone();
    let verify = move |app: &App| {
        // Checking thousands of keys takes longer than other requests may wait.
        let asked: Asked = if body.is_empty() { Asked::default() } else { parse(&body)? };
        let expect = asked.expect.map(|text| STANDARD.decode(text)).transpose();
        let options = VerifyOptions {
            // Leave half of the processors to other requests. A permit of a tenant covers only one thread.
            threads: match app.tenant() {
                None => std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2),
                Some(_) => 1,
            },
            verifier_keys: asked.verifier_key.as_deref().map(VerifierKeys::parse).transpose()?,
            against: asked.against,
            expect: expect.map_err(|error| Error::invalid(format!("expect: {error}")))?,
            from_block: asked.from_block,
            stop: Some(stopped),
            ..options
        };
        let report = app.db.verify_as_given(&options, &|done, total| progress.set(done, total))?;
        // With the caller's own keys or claims, a fault need not be one of the database.
        #[cfg(feature = "console")]
        if body.is_empty() || body.trim() == "{}" {
            app.verifications.note_report(&app.engine, &report);
        }
        Ok(report.into_claim())
    };
    if !call.accepts(NDJSON) {
        return call.answer(verify).await;
    }
    let work = async move {
        let _stop = stop;
        call.run(verify).await
    };
    progress::lines(shown, work).await
}
