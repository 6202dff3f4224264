//! What the reader of a page requires of a file: a collection, a period and a filter.

use serde::Deserialize;

use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Error, Result};
use crate::proof::answer::{AnswerOptions, ResultForm};
use crate::proof::{Reader, VerifierKeys};

/// The texts in the fields of the page. Each can be empty.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FormFields {
    collection: String,
    since: String,
    until: String,
    /// The field whose times the days limit. Empty for the commit time.
    time: String,
    filter: String,
}

/// The reader's requirements and clock.
pub struct Requirements {
    collection: String,
    filter: Option<Document>,
    is_period: bool,
    now_us: i64,
}

impl Requirements {
    /// Reads `Asked` of `node/verifier/page/report.ts`.
    pub fn parse(json: &[u8], now_us: i64) -> Result<Requirements> {
        let fields: FormFields =
            serde_json::from_slice(json).map_err(|it| Error::invalid(it.to_string()))?;
        let mut time_bounds = Object::new();
        for (operator, text, time_of_day) in
            [("$gte", &fields.since, "00:00:00"), ("$lte", &fields.until, "23:59:59.999999")]
        {
            if text.is_empty() {
                continue;
            }
            // A day can have an offset, as in `2026-03-01+01:00`.
            let day_bound = text.split_at_checked("2026-03-01".len()).map(|(day, offset)| {
                let offset = if offset.is_empty() { "Z" } else { offset.trim() };
                format!("{day}T{time_of_day}{offset}")
            });
            let bound = day_bound.filter(|it| Timestamp::parse(it).is_ok()).unwrap_or(text.clone());
            let time = Timestamp::parse_loosely(&bound).ok_or_else(|| {
                Error::invalid(format!("{text:?} is not a day; write it like 2026-03-01"))
            })?;
            // The offset says which days are meant if a field has local days.
            let keeps_offset = !["", "$time"].contains(&&*fields.time);
            time_bounds
                .insert(operator, if keeps_offset { Value::from(bound) } else { time.into() });
        }
        let mut filter = match &*fields.filter {
            "" => None,
            json => Some(
                Document::from_json(json).map_err(|it| it.with_context("the filter"))?.to_object(),
            ),
        };
        let field = if fields.time.is_empty() { "$time" } else { &fields.time };
        let is_period = filter.is_none() && !time_bounds.is_empty() && field == "$time";
        if !time_bounds.is_empty() {
            if filter.as_ref().is_some_and(|it| it.contains(field)) {
                return Err(Error::invalid(format!(
                    "the filter has {field}, and days are given too; use one of them"
                )));
            }
            filter.get_or_insert_with(Object::new).insert(field, Value::Object(time_bounds));
        }
        let filter = filter.as_ref().map(Document::from_value).transpose()?;
        Ok(Requirements { collection: fields.collection, filter, is_period, now_us })
    }

    /// Returns the party that checks a proof: these trusted keys, with the clock and the required collection.
    pub fn reader<'a>(&'a self, keys: &'a VerifierKeys) -> Reader<'a> {
        let collection = Some(&*self.collection).filter(|it| !it.is_empty());
        Reader { now_us: Some(self.now_us), collection, ..Reader::new(keys) }
    }

    /// The result that must be complete, if any. The page shows whether it has records or totals.
    pub fn expected_query(&self) -> Option<AnswerOptions<'_>> {
        let form = self.is_period.then_some(ResultForm::History);
        self.filter.as_ref().map(|it| AnswerOptions {
            filter: Some(it),
            form,
            ..AnswerOptions::default()
        })
    }
}
