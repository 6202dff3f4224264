//! The route that returns the hours with unusually many or few records, as `blockdb unusual` finds them.

use axum::http::Method;
use blockdb::{Aggregate, Code, Error, Result, Timestamp};
use blockdb_transfer::period::COMMIT_TIME;
use blockdb_unusual::stored::{self, AnomalyQuery, Episode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::call::{HttpCall, parse};
use crate::http::route::{HttpResult, Route, on};
use crate::http::routes::queries::parse_filter;
use crate::http::schema::{
    count, flag, list, object, optional_count, optional_text, or_null, reference,
    reference_or_null, strict_object, text, time,
};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let episode = object(json!({
        "from": time(), "to": time(), "seen": count(), "usual": count(), "strong": flag(),
    }));
    vec![
        on!(
            Method::POST,
            "/unusual",
            "findUnusual",
            "Returns the hours with unusually many or few matching records.",
            find
        )
        .json_body(strict_object(json!({
            "filter?": reference_or_null("Filter"),
            "time?": optional_text(),
            "since?": or_null(time()),
            "until?": or_null(time()),
            "as_of?": or_null(time()),
            "as_of_seq?": optional_count(),
            "all_revisions?": flag(),
        })))
        .responds(
            200,
            "The episodes, the oldest first. `judged_hours` is 0 if the history is too short. `time` names the clock.",
            object(json!({
                "time": text(), "judged_hours": count(), "left_out": count(), "untimed": count(),
                "notes": list(reference("LeftOut")), "episodes": list(episode),
            })),
        )
        .fails_with(&[Code::PreconditionFailed]),
    ]
}

/// The body of a request that looks for unusual hours.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    time: Option<String>,
    since: Option<String>,
    until: Option<String>,
    as_of: Option<String>,
    as_of_seq: Option<u64>,
    #[serde(default)]
    all_revisions: bool,
}

async fn find(mut call: HttpCall) -> HttpResult {
    let body = call.body_text().await?;
    let name = call.path("collection");
    call.run_to_json(move |app| detect_anomalies(app, &name, &body)).await
}

fn detect_anomalies(app: &App, name: &str, body: &str) -> Result<Value> {
    let Body { filter: raw, time, since, until, as_of, as_of_seq, all_revisions } = parse(body)?;
    let filter = parse_filter(raw)?;
    let collection = app.db.collection(name);
    let time = time.or(collection.describe()?.settings.time_field).filter(|it| it != COMMIT_TIME);
    let records = Aggregate { filter, time, as_of, as_of_seq, all_revisions, ..Aggregate::new() };
    let parse_time =
        |text: &str| Timestamp::parse_loosely(text).map_or_else(|| Timestamp::parse(text), Ok);
    let optional_time = |text: Option<String>| text.as_deref().map(parse_time).transpose();
    let (since, until) = (optional_time(since)?, optional_time(until)?);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Error::invalid("`since` is after `until`"));
    }
    let query = AnomalyQuery { records, since, until };
    let report = stored::find_anomalies(&collection, &query)?;
    if let Some(field) = &query.records.time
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
        "time": query.records.time.as_deref().unwrap_or(COMMIT_TIME),
        "judged_hours": report.analyzed_hours, "left_out": report.untimed_records + report.time_outliers,
        "untimed": report.untimed_records, "notes": report.skipped, "episodes": episodes,
    }))
}
