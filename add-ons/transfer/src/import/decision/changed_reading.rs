//! Notices that an input is read differently from the earlier ones of its collection, so that equal rows can
//! get other values. The profile is what the collection remembers of earlier imports, and its `reading` has
//! the options with which they were read.

use blockdb::Result;

use super::time::InputSample;
use crate::import::ReadingChanges;
use crate::import::run::ImportRequest;
use crate::spreadsheet::value_to_text;

/// Whether the first date in `field` begins with two short numbers. Only such dates depend on the order of day and month.
pub fn has_numeric_dates(input: &InputSample<'_>, field: &str) -> Result<Option<bool>> {
    for item in input.items {
        let Some(value) = item.document.get(field)? else { continue };
        let date = value_to_text(&value);
        if date.contains(|it: char| it.is_ascii_digit()) {
            let parts = date.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty());
            return Ok(Some(parts.take(2).all(|it| it.parse::<u8>().is_ok())));
        }
    }
    Ok(None)
}

impl ImportRequest {
    /// The changes that this import makes, in a collection whose log has this `leaf_count`.
    pub(super) fn reading_changes(
        &self,
        has_numeric_dates: Option<bool>,
        leaf_count: u64,
    ) -> ReadingChanges {
        let options = &self.options;
        let profile = &self.stored_import_profile.profile;
        let reading = &profile.read_options;
        let has_number_change = options.decimal.is_some_and(|it| Some(it) != reading.decimal)
            || options
                .types
                .iter()
                .any(|(name, kind)| reading.declared_types.get(name) != Some(kind));
        let has_encoding_change = options
            .encoding
            .map(|it| it.name())
            .is_some_and(|it| !it.starts_with("utf-16") && Some(it) != reading.encoding);
        let has_date_change = (options.time_format.is_some()
            && options.time_format != profile.time_format)
            || has_numeric_dates
                .zip(profile.has_numeric_dates)
                .is_some_and(|(new, old)| new != old);
        // A text stays packed if its JSON needs an option that the import lacks.
        let unpacks_differently = options.unpack.is_some()
            && (options.keep_all != profile.keep_all
                || options.round_decimals != profile.round_decimals);
        // Without either option, a long decimal is rejected, so no record has it.
        let rounds_differently = options.round_decimals != profile.round_decimals
            && (options.keep_all || profile.keep_all);
        let has_nesting_change = leaf_count > 0
            && (options.unpack != profile.unpack
                || options.expand_dots != profile.expand_dots
                || unpacks_differently
                || rounds_differently);
        if leaf_count > 0 && (has_number_change || has_encoding_change || has_date_change) {
            ReadingChanges {
                log_size_at_last_change: leaf_count,
                has_number_change,
                has_encoding_change,
                has_nesting_change,
            }
        } else {
            ReadingChanges { has_nesting_change, ..Default::default() }
        }
    }
}
