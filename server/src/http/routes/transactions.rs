//! Routes for transactions. A client sends all operations in one request, or begins a transaction and ends it in later
//! requests. Abandoned transactions are rolled back, see [`crate::requests::transactions`].

use axum::http::{Method, StatusCode};
use axum::response::IntoResponse;
use blockdb::hosting::Hosted;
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
    self, closed, collection_name, count, fields, flag, key, list, named, named_or_null, object,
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
    let within = [write_or_get(true), searches()].concat();
    vec![
        options(Route::new(
            Method::POST,
            "/v1/transactions",
            "transact",
            "Carries out operations in order, all or nothing.",
            transact,
        ))
        .once()
        .takes(list(json!({ "anyOf": write_or_get(false) })))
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
        .takes(list(json!({ "anyOf": within })))
        .gives(
            200,
            "One result for each operation.",
            object(json!({ "results": list(result_within()) })),
        )
        .writes()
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
        .writes()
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

/// The operations that a list may contain. Those in an open transaction (`is_open`) can lock a key for writing.
fn write_or_get(is_open: bool) -> Vec<Value> {
    let insert = json!({ "key?": or_null(key()), "document": named("Document") });
    let put = json!({ "key": key(), "document": named("Document"), "expect?": optional_count() });
    let get = match is_open {
        true => json!({ "key": text(), "for_update?": flag() }),
        false => json!({ "key": text() }),
    };
    vec![operation("insert", insert), operation("put", put), operation("get", get)]
}

/// The operations that only an open transaction accepts.
fn searches() -> Vec<Value> {
    let scan = json!({
        "prefix?": text(),
        "start?": optional_text(),
        "end?": optional_text(),
        "reverse?": flag(),
        "limit?": or_null(schema::page_limit()),
    });
    let find = json!({
        "filter?": named_or_null("Filter"),
        "sort?": or_null(sort()),
        "fields?": or_null(fields()),
        "skip?": optional_count(),
        "limit?": or_null(schema::page_limit()),
    });
    let count = json!({ "filter?": named_or_null("Filter") });
    let aggregate = json!({
        "filter?": named_or_null("Filter"),
        "by?": fields(),
        "per?": { "enum": ["minute", "hour", "day", "week", "month", "year", null] },
        "time?": optional_text(),
        "time_zone?": optional_text(),
        "sum?": fields(),
        "min?": fields(),
        "max?": fields(),
        "avg?": fields(),
        "distinct?": fields(),
        "sort?": fields(),
        "limit?": optional_count(),
    });
    let all = [("scan", scan), ("find", find), ("count", count), ("aggregate", aggregate)];
    all.map(|(name, fields)| operation(name, fields)).into()
}

fn operation(name: &str, mut fields: Value) -> Value {
    fields["op"] = json!({ "const": name });
    fields["collection"] = collection_name();
    closed(fields)
}

fn results_of_all() -> Value {
    let result = json!({ "anyOf": [named("Written"), named("Record"), { "type": "null" }] });
    object(json!({
        "transaction": text(),
        "timestamp": { "type": ["string", "null"], "format": "date-time" },
        "results": list(result),
    }))
}

fn result_within() -> Value {
    json!({ "anyOf": [
        named("Record"),
        object(json!({ "collection": text(), "key": key() })),
        object(json!({ "records": list(named("Record")), "has_more": flag() })),
        object(json!({ "count": count() })),
        object(json!({ "groups": list(named("Document")) })),
        { "type": "null" },
    ] })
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
    let (options, id) = (options(&call)?, call.request_id()?);
    let body = call.text().await?;
    stream::json(&call, move |app| {
        let list = OperationList::from_json(&body)?.holding_at_most(ANSWER_BYTES_MAX);
        let done = match id {
            Some(id) => app.db.run_once(&list, options, &id)?,
            None => app.db.run(&list, options)?,
        };
        let (transaction, timestamp) = (json!(done.transaction), json!(done.timestamp));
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
    let (id, body) = (call.path("id"), call.text().await?);
    stream::json(&call, move |app| {
        // Read all operations before the first one is carried out.
        let raw: Vec<&RawValue> = parse(&body)?;
        let steps = raw.iter().enumerate().map(|(index, raw)| {
            Step::read(raw.get()).map_err(|error| error.note(format!("in operation {index}")))
        });
        let steps = steps.collect::<Result<Vec<_>>>()?;
        let transaction = app.transactions.using(&id)?;
        let mut results = Spool::new(Hosted(&app.engine));
        results.push("{\"results\":[")?;
        for (index, step) in steps.into_iter().enumerate() {
            let done = step.carry_out(&transaction);
            let text = done.map_err(|error| error.note(format!("in operation {index}")))?;
            results.push(if index > 0 { "," } else { "" })?;
            results.push(&text)?;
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
