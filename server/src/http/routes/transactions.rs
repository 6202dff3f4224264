//! Routes for transactions. A client sends all operations in one request, or begins a transaction and ends it in later
//! requests. Abandoned transactions are rolled back, see [`crate::requests::transactions`].

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use blockdb::hosting::limits::{ANSWER_BYTES_MAX, TRANSACTION_MS_MAX};
use blockdb::{Code, OperationList, Result, TransactionOptions};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::steps::Step;
use crate::app::App;
use crate::http::answer::{created, json as json_text, text_of, told};
use crate::http::call::{Call, parse};
use crate::http::lists::{Item, Part};
use crate::http::route::{Answer, Route};
use crate::http::schema::{
    closed, collection_name, count, fields, flag, key, list, named, named_or_null, object,
    optional_count, optional_text, or_null, sort, text, time,
};
use crate::http::spool::Spool;
use crate::http::stream;
use crate::requests::problem::Problem;
use crate::requests::transactions::LEASE;

/// Errors that concurrent transactions can cause.
const GIVING_WAY: &[Code] =
    &[Code::Conflict, Code::Deadlock, Code::LockTimeout, Code::TransactionExpired];
/// Errors that a write can cause.
const REFUSED: &[Code] = &[
    Code::CollectionNotFound,
    Code::DuplicateKey,
    Code::PreconditionFailed,
    Code::SchemaViolation,
    Code::Unsupported,
];

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let options = |route: Route| {
        let timeout_ms = json!({ "type": "integer", "minimum": 1, "maximum": TRANSACTION_MS_MAX });
        route
            .query("read_only", flag(), "Read one snapshot, and lock nothing.")
            .query("timeout_ms", timeout_ms, "Roll the transaction back after this time.")
            .query("lock_timeout_ms", count(), "How long one operation waits for locks.")
    };
    let outcome = || {
        let states = json!({ "enum": ["active", "committed", "rolled_back"] });
        object(json!({ "transaction": text(), "state": states }))
    };
    vec![
        options(Route::new(
            Method::POST,
            "/v1/transactions",
            "transact",
            "Carries out operations in order, all or nothing.",
            transact,
        ))
        .once()
        .takes(list(named("Operation")))
        .gives(200, "One result for each operation.", results_of_all())
        .writes()
        .fails(&[Code::Erased])
        .fails(GIVING_WAY)
        .fails(REFUSED),
        options(Route::new(
            Method::POST,
            "/v1/transactions/begin",
            "beginTransaction",
            "Begins a transaction. End it with commit or rollback.",
            begin,
        ))
        .gives(
            201,
            "Its id. It is rolled back after `lease_ms` without a request.",
            object(json!({ "transaction": text(), "started_at": time(), "lease_ms": count() })),
        )
        .leads(
            "transaction",
            "id",
            &["operate", "commitTransaction", "rollBackTransaction", "getTransaction"],
        )
        .fails(&[Code::ReadOnly]),
        Route::new(
            Method::GET,
            "/v1/transactions/{id}",
            "getTransaction",
            "Whether a transaction is open, or how it ended.",
            state,
        )
        .gives(200, "The state.", outcome())
        .fails(&[Code::NotFound]),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/operations",
            "operate",
            "Carries out operations in an open transaction, up to the first that fails.",
            operate,
        )
        .takes(list(named("Step")))
        .gives(
            200,
            "One result for each operation.",
            object(json!({ "results": list(named_or_null("StepResult")) })),
        )
        .writes()
        .without_key("if it gets no response, roll the transaction back and run it again, or send all operations to POST /v1/transactions")
        .fails(&[Code::Erased])
        .fails(GIVING_WAY)
        .fails(REFUSED),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/commit",
            "commitTransaction",
            "Commits a transaction: all writes or none.",
            commit,
        )
        .gives(200, "The written records.", named("Commit"))
        .writes().repeatable()
        .fails(GIVING_WAY)
        .fails(REFUSED),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/rollback",
            "rollBackTransaction",
            "Rolls a transaction back.",
            roll_back,
        )
        .gives_nothing(204, "It was rolled back.")
        .fails(&[Code::TransactionExpired]),
    ]
}

/// The schemas of this module. An operation is one object with optional fields, because generators fail on unions. Its
/// lists are nullable, because a Java client sends an empty list for any other list that is not set.
pub fn components() -> Value {
    let operation = json!({
        "op": { "enum": ["insert", "put", "get"] },
        "collection": collection_name(),
        "key?": only_for("insert, put and get", optional_text()),
        "document?": named("Document"),
        "expect?": only_for("put", optional_count()),
    });
    let mut step = operation.clone();
    step["op"] = json!({ "enum": ["insert", "put", "get", "scan", "find", "count", "aggregate"] });
    step["for_update?"] = only_for("get", flag());
    step["prefix?"] = only_for("scan", text());
    step["start?"] = only_for("scan", optional_text());
    step["end?"] = only_for("scan", optional_text());
    step["reverse?"] = only_for("scan", flag());
    step["limit?"] = only_for("scan, find and aggregate", optional_count());
    step["filter?"] = named("Filter");
    step["sort?"] = only_for("find and aggregate", or_null(sort()));
    step["fields?"] = only_for("find", or_null(fields()));
    step["skip?"] = only_for("find", optional_count());
    step["per?"] = only_for(
        "aggregate",
        json!({ "enum": ["minute", "hour", "day", "week", "month", "year"] }),
    );
    for name in ["time?", "time_zone?"] {
        step[name] = only_for("aggregate", optional_text());
    }
    for name in ["by?", "sum?", "min?", "max?", "avg?", "distinct?"] {
        step[name] = only_for("aggregate", or_null(fields()));
    }
    let mut result = object(json!({
        "collection?": text(),
        "key?": key(),
        "seq?": count(),
        "revision?": count(),
        "timestamp?": time(),
        "schema?": count(),
        "transaction?": text(),
        "actor?": text(),
        "document?": named("Document"),
        "records?": only_for("scan and find", list(named("Record"))),
        "has_more?": only_for("scan and find", flag()),
        "count?": only_for("count", count()),
        "groups?": only_for("aggregate", list(named("Document"))),
    }));
    result["description"] = json!(
        "A write returns its key. `get` returns the fields of a record, or null if the key is missing."
    );
    // Without this, the default Java client of openapi-generator throws for null in a list of results.
    result["additionalProperties"] = json!(true);
    json!({ "Operation": closed(operation), "Step": closed(step), "StepResult": result })
}

fn only_for(operations: &str, mut schema: Value) -> Value {
    schema["description"] = json!(format!("Only for {operations}."));
    schema
}

fn results_of_all() -> Value {
    object(json!({
        "transaction": text(),
        "timestamp": { "type": ["string", "null"], "format": "date-time" },
        "results": list(named_or_null("StepResult")),
    }))
}

fn options(call: &Call) -> Result<TransactionOptions> {
    let default = TransactionOptions::default();
    Ok(TransactionOptions {
        read_only: call.flag("read_only")?,
        timeout_ms: call.number("timeout_ms")?.unwrap_or(default.timeout_ms),
        lock_timeout_ms: call.number("lock_timeout_ms")?.unwrap_or(default.lock_timeout_ms),
    })
}

async fn transact(mut call: Call) -> Answer {
    let options = options(&call)?;
    let id = call.request_id()?;
    let body = call.text().await?;
    stream::json(&call, move |app| {
        let list = OperationList::from_json(&body)?.holding_at_most(ANSWER_BYTES_MAX);
        let done = match id {
            Some(id) => app.db.run_once(&list, options, &id)?,
            None => app.db.run(&list, options)?,
        };
        let transaction = json!(done.transaction);
        let timestamp = json!(done.timestamp);
        let begin =
            format!("{{\"transaction\":{transaction},\"timestamp\":{timestamp},\"results\":");
        let app = app.clone();
        let results = done.results.into_iter().map(move |result| -> Result<Item> {
            Ok(Item { text: app.complete(result)?.to_json(), ..Item::default() })
        });
        Ok(Part::WHOLE.texts(begin, results))
    })
    .await
    .map_err(Problem::of_write)
}

async fn begin(call: Call) -> Answer {
    let options = options(&call)?;
    let (id, started_at) = call
        .run(move |app| {
            let transaction = app.db.begin(options)?;
            let started_at = transaction.started_at().to_string();
            Ok((app.transactions.hold(transaction)?, started_at))
        })
        .await?;
    let lease_ms = LEASE.as_millis() as u64;
    let begun = json!({ "transaction": id, "started_at": started_at, "lease_ms": lease_ms });
    Ok(created(&format!("/v1/transactions/{id}"), told(&begun)?))
}

async fn state(call: Call) -> Answer {
    let id = call.path("id");
    let outcome =
        move |app: &App| Ok(json!({ "transaction": id, "state": app.transactions.outcome(&id)? }));
    call.answer(outcome).await
}

async fn operate(mut call: Call) -> Answer {
    let id = call.path("id");
    let body = call.text().await?;
    stream::json(&call, move |app| {
        // Read all operations before the first one is executed.
        let raw: Vec<&RawValue> = parse(&body)?;
        let steps = raw.iter().enumerate().map(|(index, raw)| {
            Step::read(raw.get()).map_err(|error| error.note(format!("in operation {index}")))
        });
        let steps = steps.collect::<Result<Vec<_>>>()?;
        let transaction = app.transactions.using(&id)?;
        let mut results = Spool::new(&app.engine);
        results.push("{\"results\":[")?;
        for (index, step) in steps.into_iter().enumerate() {
            let done = step.carry_out(&transaction);
            let text = done.map_err(|error| error.note(format!("in operation {index}")))?;
            results.push(if index > 0 { "," } else { "" })?;
            results.push(text)?;
        }
        results.push("]}")?;
        results.into_pieces()
    })
    .await
    .map_err(Problem::of_write)
}

async fn commit(call: Call) -> Answer {
    let id = call.path("id");
    let commit = move |app: &App| text_of(&app.transactions.commit(&id)?);
    Ok(json_text(call.app.release(commit).await?))
}

async fn roll_back(call: Call) -> Answer {
    let id = call.path("id");
    let roll_back = move |app: &App| {
        // Fails if the transaction has ended already, so that the client is informed.
        drop(app.transactions.using(&id)?);
        app.transactions.rollback(&id);
        Ok(())
    };
    call.app.release(roll_back).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
