//! Notes about changes of the event time's settings that do not do what the user may expect.

use blockdb::{Collection, CollectionInfo, Result, Value};

use super::DERIVED_TIME_FIELD;
use super::zones::zone_in_header;
use crate::import_profile::StoredProfile;
use crate::option_names::format_configure_call;

/// The notes about `changes`, after which `info` describes the collection.
pub fn event_time_setting_notes(
    collection: &Collection,
    info: &CollectionInfo,
    changes: &[(String, Value)],
) -> Result<Vec<String>> {
    let settings = &info.settings;
    let is_changed = |name: &str| changes.iter().any(|(key, _)| key == name);
    let Some(field) = settings.time_field.as_deref() else { return Ok(Vec::new()) };
    let mut notes = Vec::new();
    if field == DERIVED_TIME_FIELD
        && is_changed("time_format")
        && let Some(format) = settings.time_format.as_deref()
    {
        let derivation = StoredProfile::read(collection)?.profile.conversions.time;
        let date_field = derivation.and_then(|it| it.fields.into_iter().next());
        let date_field = date_field.as_deref().unwrap_or("FIELD");
        let call = format_configure_call(
            collection.name(),
            &[("time_field", date_field.into()), ("time_format", format.into())],
        );
        notes.push(format!(
            "time_format has no effect, because import has computed {DERIVED_TIME_FIELD} and stored it in each record; import \
             the files into a new collection, or use only {date_field:?} as the event time: {call}"
        ));
    }
    if (is_changed("time_zone") || is_changed("time_field"))
        && let Some(column_zone) = zone_in_header(field)
        && let zone = settings.time_zone.as_deref().unwrap_or("UTC")
        && zone != column_zone
    {
        notes.push(format!(
            "the name {field:?} says {column_zone}, but its times without an offset are now read in {zone}; to change only \
             where days begin, give --time-zone to each query instead"
        ));
    }
    Ok(notes)
}
