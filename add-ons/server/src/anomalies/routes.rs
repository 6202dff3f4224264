//! The route that returns the hours with unusually many or few records, as `blockdb unusual` finds them.

use axum::http::Method;
use blockdb::{Aggregate, Code, Error, Result, Timestamp};
use blockdb_arguments::period::COMMIT_TIME_FIELD;
use blockdb_server::app::App;
use blockdb_server::http::call::{HttpCall, parse_json_body};
use blockdb_server::http::route::{HttpResult, Route, collection_route};
use blockdb_server::http::routes::queries::parse_filter;
use blockdb_server::http::schema::{
    array_of, bool_schema, count_schema, nullable_count_schema, nullable_text_schema,
    object_schema, or_null, schema_ref, schema_ref_or_null, strict_object_schema, text_schema,
    time_schema,
};
use blockdb_unusual::collection_analysis::{self, AnomalyQuery, Episode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let episode = object_schema(json!({
        "from": time_schema(), "to": time_schema(), "seen": count_schema(), "usual": count_schema(), "strong": bool_schema(),
    }));
    vec![
        collection_route!(
            Method::POST,
            "/unusual",
            "findUnusual",
            "Returns the hours with unusually many or few matching records.",
            find_anomalies
        )
        .json_body(strict_object_schema(json!({
            "filter?": schema_ref_or_null("Filter"),
            "time?": nullable_text_schema(),
            "time_zone?": nullable_text_schema(),
            "since?": or_null(time_schema()),
            "until?": or_null(time_schema()),
            "as_of?": or_null(time_schema()),
            "as_of_seq?": nullable_count_schema(),
            "all_revisions?": bool_schema(),
        })))
        .with_json_response(
            200,
            "The episodes, the oldest first. `judged_hours` is 0 if the history is too short. `time` names the clock.",
            object_schema(json!({
                "time": text_schema(), "judged_hours": count_schema(), "left_out": count_schema(), "untimed": count_schema(),
                "notes": array_of(schema_ref("LeftOut")), "episodes": array_of(episode),
            })),
        )
        .with_error_codes(&[Code::PreconditionFailed]),
    ]
}

/// The body of a request that looks for unusual hours.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AnomalyRequestBody<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    time: Option<String>,
    time_zone: Option<String>,
    since: Option<String>,
    until: Option<String>,
    as_of: Option<String>,
    as_of_seq: Option<u64>,
    #[serde(default)]
    all_revisions: bool,
}

async fn find_anomalies(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path_param("collection");
    call.run_to_json(move |app| detect_anomalies(app, &name, &body)).await
}

fn detect_anomalies(app: &App, name: &str, body: &str) -> Result<Value> {
    let AnomalyRequestBody {
        filter: raw_filter,
        time,
        time_zone,
        since,
        until,
        as_of,
        as_of_seq,
        all_revisions,
    } = parse_json_body(body)?;
    let filter = parse_filter(raw_filter)?;
    let collection = app.db.collection(name);
    let time =
        time.or(collection.describe()?.settings.time_field).filter(|it| it != COMMIT_TIME_FIELD);
    // Without a field for the time, the commit time counts.
    let aggregate =
        Aggregate { filter, time, time_zone, as_of, as_of_seq, all_revisions, ..Aggregate::new() };
    let parse_time =
        |text: &str| Timestamp::parse_loosely(text).map_or_else(|| Timestamp::parse(text), Ok);
    let optional_time = |text: Option<String>| text.as_deref().map(parse_time).transpose();
    let (since, until) = (optional_time(since)?, optional_time(until)?);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Error::invalid("`since` is after `until`"));
    }
    let query = AnomalyQuery { aggregate, since, until };
    let report = collection_analysis::find_anomalies(&collection, &query)?;
    if let Some(field) = &query.aggregate.time
        && report.end.is_none()
        && report.untimed_records > 0
    {
        return Err(Error::invalid(format!("no record has a time in {field:?}")));
    }
    let episode_json = |Episode { from, to, observed, baseline, is_strong, .. }| {
        let (from, to) = (from.to_string(), to.to_string());
        json!({ "from": from, "to": to, "seen": observed, "usual": baseline, "strong": is_strong })
    };
    let episodes: Vec<Value> = report.episodes.into_iter().map(episode_json).collect();
    Ok(json!({
        "time": query.aggregate.time.as_deref().unwrap_or(COMMIT_TIME_FIELD),
        "judged_hours": report.analyzed_hours, "left_out": report.untimed_records + report.time_outliers,
        "untimed": report.untimed_records, "notes": report.skipped, "episodes": episodes,
    }))
}
