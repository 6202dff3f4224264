//! Routes for transactions. A client sends all operations in one request, or begins a transaction and ends it in later
//! requests. Abandoned transactions are rolled back, see [`crate::requests::transactions`].

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use blockdb::hosting::limits::{RESPONSE_BYTES_MAX, TRANSACTION_MS_MAX};
use blockdb::{Code, OperationList, Result, TransactionOptions};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::transaction_ops::TransactionOp;
use crate::app::App;
use crate::http::call::{HttpCall, parse};
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::{created, json as json_text, serialize_response, to_json_text};
use crate::http::route::{HttpResult, Route};
use crate::http::schema::{
    collection_name, count, fields, flag, key, list, object, optional_count, optional_text,
    or_null, reference, reference_or_null, sort, strict_object, text, time,
};
use crate::http::spool::Spool;
use crate::http::stream;
use crate::requests::problem::Problem;
use crate::requests::transactions::LEASE;

/// Errors that concurrent transactions can cause.
const CONTENTION_ERRORS: &[Code] =
    &[Code::Conflict, Code::Deadlock, Code::LockTimeout, Code::TransactionExpired];
/// Errors that a write can cause.
const WRITE_ERRORS: &[Code] = &[
    Code::CollectionNotFound,
    Code::DuplicateKey,
    Code::PreconditionFailed,
    Code::SchemaViolation,
    Code::Unsupported,
];

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let with_options = |route: Route| {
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
        with_options(Route::new(
            Method::POST,
            "/v1/transactions",
            "transact",
            "Carries out operations in order, all or nothing.",
            transact,
        ))
        .accepts_idempotency_key()
        .json_body(list(reference("Operation")))
        .responds(200, "One result for each operation.", transact_result_schema())
        .with_write_errors()
        .fails_with(&[Code::Erased])
        .fails_with(CONTENTION_ERRORS)
        .fails_with(WRITE_ERRORS),
        with_options(Route::new(
            Method::POST,
            "/v1/transactions/begin",
            "beginTransaction",
            "Begins a transaction. End it with commit or rollback.",
            begin,
        ))
        .responds(
            201,
            "Its id. It is rolled back after `lease_ms` without a request.",
            object(json!({ "transaction": text(), "started_at": time(), "lease_ms": count() })),
        )
        .links_to(
            "transaction",
            "id",
            &["operate", "commitTransaction", "rollBackTransaction", "getTransaction"],
        )
        .fails_with(&[Code::ReadOnly]),
        Route::new(
            Method::GET,
            "/v1/transactions/{id}",
            "getTransaction",
            "Whether a transaction is open, or how it ended.",
            get_state,
        )
        .responds(200, "The state.", outcome())
        .fails_with(&[Code::NotFound]),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/operations",
            "operate",
            "Carries out operations in an open transaction, up to the first that fails.",
            execute_operations,
        )
        .json_body(list(reference("Step")))
        .responds(
            200,
            "One result for each operation.",
            object(json!({ "results": list(reference_or_null("StepResult")) })),
        )
        .with_write_errors()
        .refuses_idempotency_key("if it gets no response, roll the transaction back and run it again, or send all operations to POST /v1/transactions")
        .fails_with(&[Code::Erased])
        .fails_with(CONTENTION_ERRORS)
        .fails_with(WRITE_ERRORS),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/commit",
            "commitTransaction",
            "Commits a transaction: all writes or none.",
            commit,
        )
        .responds(200, "The written records.", reference("Commit"))
        .with_write_errors().idempotent()
        .fails_with(CONTENTION_ERRORS)
        .fails_with(WRITE_ERRORS),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/rollback",
            "rollBackTransaction",
            "Rolls a transaction back.",
            roll_back,
        )
        .responds_empty(204, "It was rolled back.")
        .fails_with(&[Code::TransactionExpired]),
    ]
}

/// The schemas of this module. An operation is one object with optional fields, because generators fail on unions. Its
/// lists are nullable, because a Java client sends an empty list for any other list that is not set.
pub fn components() -> Value {
    let operation = json!({
        "op": { "enum": ["insert", "put", "get"] },
        "collection": collection_name(),
        "key?": only_for("insert, put and get", optional_text()),
        "document?": reference("Document"),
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
    step["filter?"] = reference("Filter");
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
        "document?": reference("Document"),
        "records?": only_for("scan and find", list(reference("Record"))),
        "has_more?": only_for("scan and find", flag()),
        "count?": only_for("count", count()),
        "groups?": only_for("aggregate", list(reference("Document"))),
    }));
    result["description"] = json!(
        "A write returns its key. `get` returns the fields of a record, or null if the key is missing."
    );
    // Without this, the default Java client of openapi-generator throws for null in a list of results.
    result["additionalProperties"] = json!(true);
    json!({ "Operation": strict_object(operation), "Step": strict_object(step), "StepResult": result })
}

fn only_for(operations: &str, mut schema: Value) -> Value {
    schema["description"] = json!(format!("Only for {operations}."));
    schema
}

fn transact_result_schema() -> Value {
    object(json!({
        "transaction": text(),
        "timestamp": { "type": ["string", "null"], "format": "date-time" },
        "results": list(reference_or_null("StepResult")),
    }))
}

fn options(call: &HttpCall) -> Result<TransactionOptions> {
    let default = TransactionOptions::default();
    Ok(TransactionOptions {
        read_only: call.flag("read_only")?,
        timeout_ms: call.number("timeout_ms")?.unwrap_or(default.timeout_ms),
        lock_timeout_ms: call.number("lock_timeout_ms")?.unwrap_or(default.lock_timeout_ms),
    })
}

async fn transact(mut call: HttpCall) -> HttpResult {
    let options = options(&call)?;
    let id = call.request_id()?;
    let body = call.body_text().await?;
    stream::json(&call, move |app| {
        let list = OperationList::from_json(&body)?.holding_at_most(RESPONSE_BYTES_MAX);
        let outcome = match id {
            Some(id) => app.db.run_once(&list, options, &id)?,
            None => app.db.run(&list, options)?,
        };
        let transaction = json!(outcome.transaction);
        let timestamp = json!(outcome.timestamp);
        let prefix =
            format!("{{\"transaction\":{transaction},\"timestamp\":{timestamp},\"results\":");
        let app = app.clone();
        let results = outcome.results.into_iter().map(move |result| -> Result<ListItem> {
            Ok(ListItem { text: app.reload_document(result)?.to_json(), ..ListItem::default() })
        });
        Ok(PageLimits::UNLIMITED.json_fragments(prefix, results))
    })
    .await
    .map_err(Problem::for_write)
}

async fn begin(call: HttpCall) -> HttpResult {
    let options = options(&call)?;
    let (id, started_at) = call
        .run(move |app| {
            let transaction = app.db.begin(options)?;
            let started_at = transaction.started_at().to_string();
            Ok((app.transactions.register(transaction)?, started_at))
        })
        .await?;
    let lease_ms = LEASE.as_millis() as u64;
    let body = json!({ "transaction": id, "started_at": started_at, "lease_ms": lease_ms });
    Ok(created(&format!("/v1/transactions/{id}"), serialize_response(&body)?))
}

async fn get_state(call: HttpCall) -> HttpResult {
    let id = call.path("id");
    let outcome =
        move |app: &App| Ok(json!({ "transaction": id, "state": app.transactions.outcome(&id)? }));
    call.run_to_json(outcome).await
}

async fn execute_operations(mut call: HttpCall) -> HttpResult {
    let id = call.path("id");
    let body = call.body_text().await?;
    stream::json(&call, move |app| {
        // Read all operations before the first one is executed.
        let raw: Vec<&RawValue> = parse(&body)?;
        let steps = raw.iter().enumerate().map(|(index, raw)| {
            TransactionOp::parse(raw.get())
                .map_err(|error| error.note(format!("in operation {index}")))
        });
        let steps = steps.collect::<Result<Vec<_>>>()?;
        let transaction = app.transactions.acquire(&id)?;
        let mut results = Spool::new(&app.engine);
        results.push("{\"results\":[")?;
        for (index, step) in steps.into_iter().enumerate() {
            let outcome = step.execute(&transaction);
            let text = outcome.map_err(|error| error.note(format!("in operation {index}")))?;
            results.push(if index > 0 { "," } else { "" })?;
            results.push(text)?;
        }
        results.push("]}")?;
        results.into_chunks()
    })
    .await
    .map_err(Problem::for_write)
}

async fn commit(call: HttpCall) -> HttpResult {
    let id = call.path("id");
    let commit = move |app: &App| to_json_text(&app.transactions.commit(&id)?);
    Ok(json_text(call.app.call_unqueued(commit).await?))
}

async fn roll_back(call: HttpCall) -> HttpResult {
    let id = call.path("id");
    let roll_back = move |app: &App| {
        // Fails if the transaction has ended already, so that the client is informed.
        drop(app.transactions.acquire(&id)?);
        app.transactions.rollback(&id);
        Ok(())
    };
    call.app.call_unqueued(roll_back).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
