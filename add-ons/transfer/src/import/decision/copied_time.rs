//! Finds the event time of a CSV file that `export` has written. Its column `$event_time` shows which field and notation the
//! exported collection has used.

use blockdb::unstable::collections::EventTime;
use blockdb::{Result, Value};

use super::time::InputSample;
use crate::event_time::{
    DERIVED_TIME_FIELD, TimeFieldCandidates, TimeFieldGuess, TimeNotation, guess_for_field,
};
use crate::spreadsheet::headings::EVENT_TIME_COLUMN;

/// The length of `2026-03-04 09:30:00`, and of an offset such as `+01:00`.
const LOCAL_TIME_BYTES_MIN: usize = 19;
const OFFSET_BYTES: usize = 6;

/// The event time of an exported collection.
pub struct CopiedTime {
    pub guess: TimeFieldGuess,
    /// An offset of its zone, unless that is UTC.
    pub offset: Option<String>,
}

/// Returns `None` if the input lacks the column, or if no field has its times.
pub fn find(
    input: &InputSample<'_>,
    candidates: &TimeFieldCandidates<'_>,
) -> Result<Option<CopiedTime>> {
    let rows: Vec<_> = (input.items.iter())
        .filter_map(|item| Some((item, item.row.as_ref()?.cell(EVENT_TIME_COLUMN)?)))
        .collect();
    if rows.is_empty() {
        return Ok(None);
    }
    let mut offsets = rows.iter().filter_map(|(_, cell)| Some(split_offset(cell)?.1));
    let offset = offsets.find(|it| *it != "+00:00").map(str::to_owned);
    let iso = EventTime::new("time", None, None)?;
    // The field that an import has computed can have the same times as its source.
    let derived = candidates.fields.get_key_value(DERIVED_TIME_FIELD);
    for (field, values) in derived.into_iter().chain(&candidates.fields) {
        let values: Vec<Value> = values.iter().map(|it| (*it).clone()).collect();
        // An error means that the name cannot be that of an event time.
        let Ok(Some(guess)) = guess_for_field(field, &values, None) else { continue };
        let formats = match guess.notation.clone() {
            TimeNotation::Default => vec![None],
            TimeNotation::Format(format) => vec![Some(format)],
            TimeNotation::Ambiguous { day_first, month_first } => {
                vec![Some(day_first), Some(month_first)]
            }
        };
        for format in formats {
            let time = EventTime::new(field, format.as_deref(), None)?;
            let is_copied = rows.iter().all(|(item, cell)| {
                let own = item.document.get(field).ok().flatten().and_then(|it| time.read(&it));
                let is_time = |text: &str| own.is_some() && own == iso.read(&text.into());
                is_time(cell) || split_offset(cell).is_some_and(|(local, _)| is_time(local))
            });
            if is_copied {
                let notation = format.map_or(TimeNotation::Default, TimeNotation::Format);
                let guess = TimeFieldGuess { notation, needs_lenient_parsing: false, ..guess };
                return Ok(Some(CopiedTime { guess, offset }));
            }
        }
    }
    Ok(None)
}

fn split_offset(cell: &str) -> Option<(&str, &str)> {
    let length = cell.len().checked_sub(OFFSET_BYTES).filter(|it| *it >= LOCAL_TIME_BYTES_MIN)?;
    cell.split_at_checked(length)
}
