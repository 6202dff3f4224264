//! Parses a configuration file. TOML forbids a second table of one name, but operators append snippets of the manual
//! to their file. So a repeated table adds to the earlier one, and a repeated setting replaces the earlier value.

use std::path::Path;

use blockdb::{Error, Result};
use toml::Table;

use super::{Config, SETTINGS};

pub(super) const REMOVED_COPY_STEP: &str = "the setting backup.copy was removed; delete it, and its folder. The server converts the \
                                            backup in the bucket, with all its states";

/// Parses `text`, the content of the file at `path`. An error names its line.
pub fn parse(text: &str, path: &Path) -> Result<Config> {
    let error_at = |offset: usize, message: &str| {
        let line = text.get(..offset).unwrap_or_default().matches('\n').count() + 1;
        Error::invalid(format!("{} line {line}: {}", path.display(), message.replace('\n', " ")))
    };
    let toml_error = |part_offset: usize, error: toml::de::Error| {
        let span = error.span().unwrap_or_default();
        let is_copy = text.get(part_offset + span.start..part_offset + span.end) == Some("copy");
        error_at(
            part_offset + span.start,
            if is_copy { REMOVED_COPY_STEP } else { error.message() },
        )
    };
    if text.parse::<Table>().is_ok() {
        return toml::from_str(text).map_err(|error| toml_error(0, error));
    }

    let defaults = Table::try_from(Config::default()).expect("every setting has a form in TOML");
    let mut merged = defaults.clone();
    for (part_offset, part) in split_tables(text) {
        // This refuses unknown names, so all others have a default.
        toml::from_str::<Config>(part).map_err(|error| toml_error(part_offset, error))?;
        for (section, settings) in
            part.parse::<Table>().map_err(|error| toml_error(part_offset, error))?
        {
            let settings =
                settings.as_table().ok_or_else(|| error_at(part_offset, "expected a table"))?;
            for (name, value) in settings {
                let merged_value = &mut merged[&section][name];
                let default = &defaults[&section][name];
                // A snippet above the output of `--print-config` would have no effect.
                if value == default && merged_value != default {
                    let message = format!(
                        "this table resets {section}.{name}, which an earlier one sets; delete one of the two lines"
                    );
                    return Err(error_at(part_offset, &message));
                }
                merged_value.clone_from(value);
            }
        }
    }
    merged.try_into().map_err(|error| toml_error(0, error))
}

/// Cuts `text` before each line that begins a section. Returns the parts with their offsets.
fn split_tables(text: &str) -> Vec<(usize, &str)> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        let header = line.trim_start().strip_prefix('[').and_then(|rest| rest.split_once(']'));
        if header.is_some_and(|(name, _)| SETTINGS.iter().any(|it| it.section == name.trim())) {
            parts.push((start, &text[start..end]));
            start = end;
        }
        end += line.len();
    }
    parts.push((start, &text[start..]));
    parts
}
