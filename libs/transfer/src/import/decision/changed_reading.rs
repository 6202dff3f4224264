//! Notices that an input is read differently from the earlier ones of its collection, so that equal rows can get other values.

use blockdb::Result;

use super::time::Beginning;
use crate::import::ReadingChanges;
use crate::import::run::Request;
use crate::spreadsheet::text;

/// Whether the first date in `field` begins with two short numbers. Only such dates depend on the order of day and month.
pub fn has_numeric_dates(input: &Beginning<'_>, field: &str) -> Result<Option<bool>> {
    for item in input.items {
        let Some(value) = item.document.get(field)? else { continue };
        let date = text(&value);
        if date.contains(|it: char| it.is_ascii_digit()) {
            let parts = date.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty());
            return Ok(Some(parts.take(2).all(|it| it.parse::<u8>().is_ok())));
        }
    }
    Ok(None)
}

impl Request {
    /// The changes that this import makes, in a collection whose log has this `size`.
    pub(super) fn reading_changes(
        &self,
        has_numeric_dates: Option<bool>,
        size: u64,
    ) -> ReadingChanges {
        let options = &self.options;
        let profile = &self.stored.profile;
        let reading = &profile.reading;
        let numbers = options.decimal.is_some_and(|it| Some(it) != reading.decimal)
            || options.types.iter().any(|(name, kind)| reading.declared.get(name) != Some(kind));
        let letters = options
            .encoding
            .map(|it| it.name())
            .is_some_and(|it| !it.starts_with("utf-16") && Some(it) != reading.encoding);
        let dates = (options.time_format.is_some() && options.time_format != profile.time_format)
            || has_numeric_dates
                .zip(profile.has_numeric_dates)
                .is_some_and(|(new, old)| new != old);
        // A text stays packed if its JSON needs an option that the import lacks.
        let unpacks_others = options.unpack.is_some()
            && (options.keep_all != profile.keep_all
                || options.round_decimals != profile.round_decimals);
        // Without either option, a long decimal is rejected, so no record has it.
        let rounds_others = options.round_decimals != profile.round_decimals
            && (options.keep_all || profile.keep_all);
        let nesting = size > 0
            && (options.unpack != profile.unpack
                || options.expand_dots != profile.expand_dots
                || unpacks_others
                || rounds_others);
        match size > 0 && (numbers || letters || dates) {
            true => ReadingChanges { before_seq: size, numbers, letters, nesting },
            false => ReadingChanges { nesting, ..Default::default() },
        }
    }
}
