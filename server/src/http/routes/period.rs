//! The fields `since`, `until`, `time` and `time_zone`, which mean the same in queries, exports, evidence and periods.

use blockdb::unstable::system::Host;
use blockdb::{Collection, Error, Object, QueryWarnings, Result, Timestamp};
use blockdb_arguments::period::Period;
use serde_json::Value;

use super::warning_header::HeaderWarnings;
use crate::http::call::HttpCall;
use crate::http::schema::{nullable_text_schema, strict_object_schema};

/// Separates the engine's cursor from the time of the first page.
const CURSOR_SEPARATOR: char = '~';
/// The names of the fields.
const FIELD_NAMES: [&str; 4] = ["since", "until", "time", "time_zone"];

/// The period of a request.
#[derive(Clone, Debug, Default)]
pub struct RequestedPeriod {
    /// The inclusive beginning.
    pub since: Option<String>,
    /// The inclusive end.
    pub until: Option<String>,
    /// The field with the times. A collection with an event time needs it. In others, the default is the commit time.
    pub time: Option<String>,
    /// The zone in which days begin. The default is UTC.
    pub time_zone: Option<String>,
    /// The moment to which `7d` and `today` refer. The default is the time of the request.
    pub present: Option<Timestamp>,
}

/// The schema of a body with `fields` and a period.
pub fn body_schema_with_period(mut fields: Value) -> Value {
    for name in FIELD_NAMES {
        fields[format!("{name}?")] = nullable_text_schema();
    }
    strict_object_schema(fields)
}

impl RequestedPeriod {
    /// Whether it has neither a beginning nor an end.
    pub fn is_unbounded(&self) -> bool {
        self.since.is_none() && self.until.is_none()
    }

    /// Whether it limits the times in a field, and not the commit times.
    pub fn is_by_field(&self) -> bool {
        !self.is_unbounded() && self.time.as_deref().is_some_and(|field| field != "$time")
    }

    /// Lets all pages of a query have the period of the first one, because a cursor is valid for only one filter. Takes
    /// the client's cursor, and returns that of the engine.
    pub fn resume_at(&mut self, cursor: Option<String>) -> Result<Option<String>> {
        if self.is_unbounded() {
            return Ok(cursor);
        }
        let Some(cursor) = cursor else {
            self.present = Some(Timestamp::from_micros(Host::real().clock.wall_us()));
            return Ok(None);
        };
        let parts = cursor.rsplit_once(CURSOR_SEPARATOR);
        let (cursor, present_us) =
            parts.and_then(|(cursor, time)| Some((cursor, time.parse().ok()?))).ok_or_else(
                || Error::invalid("the cursor belongs to a query without `since` and `until`"),
            )?;
        self.present = Some(Timestamp::from_micros(present_us));
        Ok(Some(cursor.to_owned()))
    }

    /// The cursor for the client, which [`RequestedPeriod::resume_at`] reads.
    pub fn client_cursor(&self, cursor: String) -> String {
        match self.present {
            Some(present) => format!("{cursor}{CURSOR_SEPARATOR}{}", present.micros()),
            None => cursor,
        }
    }

    /// Adds the period to the filter of a request for a collection.
    pub async fn add_to_filter(self, call: &HttpCall, filter: Object) -> Result<Object> {
        if self.is_unbounded() && self.time.is_none() && self.time_zone.is_none() {
            return Ok(filter);
        }
        let name = call.path_param("collection");
        call.run(move |app| self.restrict(&app.db.collection(&name), filter)).await
    }

    /// [`RequestedPeriod::add_to_filter`] for lines or a file. These have no field for the records that were left out
    /// because their time is unreadable. So the query first runs as a count, which gives the warnings for the header.
    pub async fn add_to_download_filter(
        self,
        call: &HttpCall,
        filter: Object,
    ) -> Result<(Object, HeaderWarnings)> {
        let is_by_field = self.is_by_field();
        let filter = self.add_to_filter(call, filter).await?;
        if !is_by_field {
            return Ok((filter, HeaderWarnings::default()));
        }
        let name = call.path_param("collection");
        call.run(move |app| {
            let left_out = QueryWarnings::default();
            app.db.collection(&name).find(filter.clone())?.with_warnings(&left_out).count()?;
            Ok((filter, HeaderWarnings(left_out.take())))
        })
        .await
    }

    /// [`RequestedPeriod::add_to_filter`] on a thread that may block.
    pub fn restrict(&self, collection: &Collection, filter: Object) -> Result<Object> {
        if self.is_unbounded() && self.time.is_some() {
            return Err(Error::invalid(
                "`time` names the field of a period; add `since` or `until`",
            ));
        }
        let period =
            Period::parse(self.since.as_deref(), self.until.as_deref(), self.time_zone.as_deref())?;
        let period = match self.present {
            Some(present) => period.with_present(present),
            None => period,
        };
        let option = |field: &str| format!("\"time\": {}", Value::from(field));
        period.for_chosen_time(collection, self.time.as_deref(), &option)?.add_to_filter(filter)
    }
}
