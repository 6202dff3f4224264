//! The route that returns the hours with unusually many or few records, as `blockdb unusual` finds them.

use axum::http::Method;
use blockdb::{Aggregate, Code, Error, Result, Timestamp};
use blockdb_transfer::period::COMMIT_TIME;
use blockdb_unusual::stored::{self, Episode, Question};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::app::App;
use crate::http::call::{Call, parse};
use crate::http::route::{Answer, Route, on};
use crate::http::routes::queries::filter;
use crate::http::schema::{
    closed, count, flag, list, named, named_or_null, object, optional_count, optional_text,
    or_null, text, time,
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
        .takes(closed(json!({
            "filter?": named_or_null("Filter"),
            "time?": optional_text(),
            "since?": or_null(time()),
            "until?": or_null(time()),
            "as_of?": or_null(time()),
            "as_of_seq?": optional_count(),
            "all_revisions?": flag(),
        })))
        .gives(
            200,
            "The episodes, the oldest first. `judged_hours` is 0 if the history is too short. `time` names the clock.",
            object(json!({
                "time": text(), "judged_hours": count(), "left_out": count(), "untimed": count(),
                "notes": list(named("LeftOut")), "episodes": list(episode),
            })),
        )
        .fails(&[Code::PreconditionFailed]),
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

async fn find(mut call: Call) -> Answer {
    let body = call.text().await?;
    let name = call.path("collection");
    call.answer(move |app| judge(app, &name, &body)).await
}

fn judge(app: &App, name: &str, body: &str) -> Result<Value> {
    let Body { filter: raw, time, since, until, as_of, as_of_seq, all_revisions } = parse(body)?;
    let filter = filter(raw)?;
    let collection = app.db.collection(name);
    let time = time.or(collection.describe()?.settings.time_field).filter(|it| it != COMMIT_TIME);
    let records = Aggregate { filter, time, as_of, as_of_seq, all_revisions, ..Aggregate::new() };
    let read =
        |text: &str| Timestamp::parse_loosely(text).map_or_else(|| Timestamp::parse(text), Ok);
    let moment = |text: Option<String>| text.as_deref().map(read).transpose();
    let (since, until) = (moment(since)?, moment(until)?);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Error::invalid("`since` is after `until`"));
    }
    let question = Question { records, since, until };
    let judgement = stored::judge(&collection, &question)?;
    if let Some(field) = &question.records.time
        && judgement.end.is_none()
        && judgement.untimed > 0
    {
        return Err(Error::invalid(format!("no record has a time in {field:?}")));
    }
    let shown = |Episode { from, to, seen, usual, is_strong, .. }| {
        let (from, to) = (from.to_string(), to.to_string());
        json!({ "from": from, "to": to, "seen": seen, "usual": usual, "strong": is_strong })
    };
    let episodes: Vec<Value> = judgement.episodes.into_iter().map(shown).collect();
    Ok(json!({
        "time": question.records.time.as_deref().unwrap_or(COMMIT_TIME),
        "judged_hours": judgement.judged_hours, "left_out": judgement.untimed + judgement.strays,
        "untimed": judgement.untimed, "notes": judgement.left_out, "episodes": episodes,
    }))
}
