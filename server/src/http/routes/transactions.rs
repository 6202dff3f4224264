//! Routes for transactions. A client sends all operations in one request, or begins a transaction and ends it in later
//! requests. Abandoned transactions are rolled back, see [`crate::requests::transactions`].

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use blockdb::unstable::BoundedList;
use blockdb::unstable::limits::{ARGUMENT_VALUES_MAX, RESPONSE_BYTES_MAX, TRANSACTION_MS_MAX};
use blockdb::{Code, OperationList, Result, TransactionOptions};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::transaction_ops::TransactionOp;
use crate::app::App;
use crate::http::call::{HttpCall, parse_json_body};
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::{
    created_response, json_response as json_text, serialize_response, to_json_text,
};
use crate::http::route::{HttpResult, Route};
use crate::http::schema::{
    array_of, bool_schema, collection_name_schema, count_schema, field_paths_schema, key_schema,
    nullable_count_schema, nullable_text_schema, object_schema, or_null, schema_ref,
    schema_ref_or_null, sort_schema, strict_object_schema, text_schema, time_schema,
};
use crate::http::spool::SpooledText;
use crate::http::stream;
use crate::requests::problem::HttpProblem;
use crate::requests::transactions::LEASE_DURATION;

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
            .with_query_param("read_only", bool_schema(), "Read one snapshot, and lock nothing.")
            .with_query_param(
                "timeout_ms",
                timeout_ms,
                "Roll the transaction back after this time.",
            )
            .with_query_param(
                "lock_timeout_ms",
                count_schema(),
                "How long one operation waits for locks.",
            )
    };
    let state_schema = || {
        let states = json!({ "enum": ["active", "committed", "rolled_back"] });
        object_schema(json!({ "transaction": text_schema(), "state": states }))
    };
    vec![
        with_options(Route::new(
            Method::POST,
            "/v1/transactions",
            "transact",
            "Carries out operations in order, all or nothing.",
            transact,
        ))
        .with_idempotency_key_header()
        .json_body(array_of(schema_ref("Operation")))
        .with_json_response(200, "One result for each operation.", transact_result_schema())
        .with_write_errors()
        .with_error_codes(&[Code::Erased])
        .with_error_codes(CONTENTION_ERRORS)
        .with_error_codes(WRITE_ERRORS),
        with_options(Route::new(
            Method::POST,
            "/v1/transactions/begin",
            "beginTransaction",
            "Begins a transaction. End it with commit or rollback.",
            begin,
        ))
        .with_json_response(
            201,
            "Its id. It is rolled back after `lease_ms` without a request.",
            object_schema(json!({ "transaction": text_schema(), "started_at": time_schema(), "lease_ms": count_schema() })),
        )
        .links_to(
            "transaction",
            "id",
            &["operate", "commitTransaction", "rollBackTransaction", "getTransaction"],
        )
        .with_error_codes(&[Code::ReadOnly]),
        Route::new(
            Method::GET,
            "/v1/transactions/{id}",
            "getTransaction",
            "Whether a transaction is open, or how it ended.",
            get_state,
        )
        .with_json_response(200, "The state.", state_schema())
        .with_error_codes(&[Code::NotFound]),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/operations",
            "operate",
            "Carries out operations in an open transaction, up to the first that fails.",
            execute_operations,
        )
        .json_body(array_of(schema_ref("Step")))
        .with_json_response(
            200,
            "One result for each operation.",
            object_schema(json!({ "results": array_of(schema_ref_or_null("StepResult")) })),
        )
        .with_write_errors()
        .with_idempotency_key_refused("if it gets no response, roll the transaction back and run it again, or send all operations to POST /v1/transactions")
        .with_error_codes(&[Code::Erased])
        .with_error_codes(CONTENTION_ERRORS)
        .with_error_codes(WRITE_ERRORS),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/commit",
            "commitTransaction",
            "Commits a transaction: all writes or none.",
            commit,
        )
        .with_json_response(200, "The written records.", schema_ref("Commit"))
        .with_write_errors().idempotent()
        .with_error_codes(CONTENTION_ERRORS)
        .with_error_codes(WRITE_ERRORS),
        Route::new(
            Method::POST,
            "/v1/transactions/{id}/rollback",
            "rollBackTransaction",
            "Rolls a transaction back.",
            roll_back,
        )
        .responds_empty(204, "It was rolled back.")
        .with_error_codes(&[Code::TransactionExpired]),
    ]
}

/// The schemas of this module. An operation is one object with optional fields, because generators fail on unions. Its
/// lists and objects are nullable, because a Java client sends any other list or object that is not set as an empty one.
pub fn components() -> Value {
    let operation = json!({
        "op": { "enum": ["insert", "put", "update", "get"] },
        "collection": collection_name_schema(),
        "key?": only_for("insert, put, update and get", nullable_text_schema()),
        "document?": schema_ref_or_null("Document"),
        "add?": schema_ref_or_null("Document"),
        "set?": schema_ref_or_null("Document"),
        "expect?": only_for("put and update", nullable_count_schema()),
    });
    // A step is an operation in an open transaction, which can also scan, find, count and aggregate.
    let mut step = operation.clone();
    step["op"] =
        json!({ "enum": ["insert", "put", "update", "get", "scan", "find", "count", "aggregate"] });
    step["for_update?"] = only_for("get", bool_schema());
    step["prefix?"] = only_for("scan", text_schema());
    step["start?"] = only_for("scan", nullable_text_schema());
    step["end?"] = only_for("scan", nullable_text_schema());
    step["reverse?"] = only_for("scan", bool_schema());
    step["limit?"] = only_for("scan, find and aggregate", nullable_count_schema());
    step["filter?"] = schema_ref_or_null("Filter");
    step["sort?"] = only_for("find and aggregate", or_null(sort_schema()));
    step["fields?"] = only_for("find", or_null(field_paths_schema()));
    step["skip?"] = only_for("find", nullable_count_schema());
    step["per?"] = only_for(
        "aggregate",
        json!({ "enum": ["minute", "hour", "day", "week", "month", "year"] }),
    );
    for name in ["time?", "time_zone?"] {
        step[name] = only_for("aggregate", nullable_text_schema());
    }
    for name in ["by?", "sum?", "min?", "max?", "avg?", "distinct?"] {
        step[name] = only_for("aggregate", or_null(field_paths_schema()));
    }
    let mut result = object_schema(json!({
        "collection?": text_schema(),
        "key?": key_schema(),
        "seq?": count_schema(),
        "revision?": count_schema(),
        "timestamp?": time_schema(),
        "schema?": count_schema(),
        "transaction?": text_schema(),
        "actor?": text_schema(),
        "document?": schema_ref("Document"),
        "records?": only_for("scan and find", array_of(schema_ref("Record"))),
        "has_more?": only_for("scan and find", bool_schema()),
        "count?": only_for("count", count_schema()),
        "groups?": only_for("aggregate", array_of(schema_ref("Document"))),
    }));
    result["description"] = json!(
        "A write returns its key. `get` returns the fields of a record, or null if the key is missing."
    );
    // Without this, the default Java client of openapi-generator throws for null in a list of results.
    result["additionalProperties"] = json!(true);
    json!({ "Operation": strict_object_schema(operation), "Step": strict_object_schema(step), "StepResult": result })
}

fn only_for(operations: &str, mut schema: Value) -> Value {
    schema["description"] = json!(format!("Only for {operations}."));
    schema
}

fn transact_result_schema() -> Value {
    object_schema(json!({
        "transaction": text_schema(),
        "timestamp": { "type": ["string", "null"], "format": "date-time" },
        "results": array_of(schema_ref_or_null("StepResult")),
    }))
}

fn parse_transaction_options(call: &HttpCall) -> Result<TransactionOptions> {
    let default = TransactionOptions::default();
    Ok(TransactionOptions {
        read_only: call.bool_param("read_only")?,
        timeout_ms: call.number_param("timeout_ms")?.unwrap_or(default.timeout_ms),
        lock_timeout_ms: call.number_param("lock_timeout_ms")?.unwrap_or(default.lock_timeout_ms),
    })
}

async fn transact(mut call: HttpCall) -> HttpResult {
    let options = parse_transaction_options(&call)?;
    let request_id = call.request_id()?;
    let body = call.body_text().await?;
    stream::json_response(&call, move |app| {
        // Documents beyond this size are dropped from the results, and read again for the response.
        let list = OperationList::from_json(&body)?.holding_at_most(RESPONSE_BYTES_MAX);
        let outcome = match request_id {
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
    .map_err(HttpProblem::with_status_for_write)
}

async fn begin(call: HttpCall) -> HttpResult {
    let options = parse_transaction_options(&call)?;
    let (id, started_at) = call
        .run(move |app| {
            let transaction = app.db.begin(options)?;
            let started_at = transaction.started_at().to_string();
            Ok((app.transactions.register(transaction)?, started_at))
        })
        .await?;
    let lease_ms = LEASE_DURATION.as_millis() as u64;
    let body = json!({ "transaction": id, "started_at": started_at, "lease_ms": lease_ms });
    Ok(created_response(&format!("/v1/transactions/{id}"), serialize_response(&body)?))
}

async fn get_state(call: HttpCall) -> HttpResult {
    let id = call.path_param("id");
    let read_state =
        move |app: &App| Ok(json!({ "transaction": id, "state": app.transactions.outcome(&id)? }));
    call.run_to_json(read_state).await
}

async fn execute_operations(mut call: HttpCall) -> HttpResult {
    let id = call.path_param("id");
    let body = call.body_text().await?;
    stream::json_response(&call, move |app| {
        // Read all operations before the first one is executed.
        let raw: BoundedList<&RawValue, ARGUMENT_VALUES_MAX> = parse_json_body(&body)?;
        let raw = raw.into_items("the number of operations in a request")?;
        let steps = raw.iter().enumerate().map(|(index, raw)| {
            TransactionOp::parse(raw.get())
                .map_err(|error| error.note(format!("in operation {index}")))
        });
        let steps = steps.collect::<Result<Vec<_>>>()?;
        let transaction = app.transactions.acquire(&id)?;
        let mut results = SpooledText::new(&app.unrestricted_engine);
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
    .map_err(HttpProblem::with_status_for_write)
}

async fn commit(call: HttpCall) -> HttpResult {
    let id = call.path_param("id");
    let commit = move |app: &App| to_json_text(&app.transactions.commit(&id)?);
    Ok(json_text(call.app.call_without_admission(commit).await?))
}

async fn roll_back(call: HttpCall) -> HttpResult {
    let id = call.path_param("id");
    let roll_back = move |app: &App| {
        // Fails if the transaction has ended already, so that the client is informed.
        drop(app.transactions.acquire(&id)?);
        app.transactions.rollback(&id);
        Ok(())
    };
    call.app.call_without_admission(roll_back).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
