//! The settings of a connection, for `SET`, `SHOW` and the parameters of the login. A value that would change results and
//! is not implemented is refused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::hosting::text::duration::{HOURS, MILLISECONDS, MINUTES, SECONDS, from_parts};
use datafusion::arrow::array::timezone::Tz;

use crate::failure::{Failure, Outcome, state};
use crate::limits::SETTING_BYTES_MAX;

/// Clients choose their catalogue queries by the version of PostgreSQL.
pub const SERVER_VERSION: &str = concat!("16.0 (BlockDB ", env!("CARGO_PKG_VERSION"), ")");

/// Which values a setting accepts.
#[derive(Clone, Copy)]
enum Rule {
    /// All. The setting has no effect on results.
    Any,
    /// Its default, and these other spellings in lower case.
    Fixed(&'static [&'static str]),
    /// Lists that contain this word. The setting keeps its default.
    Contains(&'static str),
    TimeZone,
    Time,
}

/// Name, default, rule, and whether the client gets a message with each new value.
const SETTINGS: [(&str, &str, Rule, bool); 27] = [
    ("application_name", "", Rule::Any, true),
    ("bytea_output", "hex", Rule::Fixed(&[]), false),
    ("client_encoding", "UTF8", Rule::Fixed(&["utf-8", "'utf-8'", "unicode", "sql_ascii"]), true),
    ("client_min_messages", "notice", Rule::Any, false),
    ("DateStyle", "ISO, MDY", Rule::Contains("iso"), true),
    ("default_table_access_method", "heap", Rule::Fixed(&[]), false),
    ("default_transaction_isolation", "read committed", Rule::Fixed(&["read uncommitted"]), false),
    ("default_transaction_read_only", "on", Rule::Fixed(&["off", "true", "false"]), true),
    ("extra_float_digits", "1", Rule::Any, false),
    ("idle_in_transaction_session_timeout", "0", Rule::Any, false),
    ("integer_datetimes", "on", Rule::Fixed(&[]), true),
    ("IntervalStyle", "postgres", Rule::Fixed(&[]), true),
    ("is_superuser", "off", Rule::Fixed(&[]), true),
    ("jit", "off", Rule::Any, false),
    ("lock_timeout", "0", Rule::Any, false),
    ("max_identifier_length", "1024", Rule::Fixed(&[]), false),
    ("max_index_keys", "16", Rule::Fixed(&[]), false),
    ("role", "none", Rule::Fixed(&[]), false),
    ("search_path", "public", Rule::Contains("public"), false),
    ("server_encoding", "UTF8", Rule::Fixed(&[]), true),
    ("server_version", SERVER_VERSION, Rule::Fixed(&[]), true),
    ("server_version_num", "160000", Rule::Fixed(&[]), false),
    ("standard_conforming_strings", "on", Rule::Fixed(&["true"]), true),
    ("statement_timeout", "0", Rule::Time, false),
    ("TimeZone", "UTC", Rule::TimeZone, true),
    ("transaction_isolation", "read committed", Rule::Fixed(&["read uncommitted"]), false),
    ("transaction_read_only", "on", Rule::Fixed(&["off", "true", "false"]), false),
];

/// The values that differ from the defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    changed: BTreeMap<&'static str, String>,
    /// The name that the client has given at the login. It has no effect on rights.
    pub user: String,
}

fn find(name: &str) -> Outcome<(&'static str, &'static str, Rule, bool)> {
    let found = SETTINGS.into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
    found.ok_or_else(|| Failure::new(state::UNKNOWN_OBJECT, format!("unknown setting {name:?}")))
}

impl Settings {
    /// The name in its usual spelling, and the value.
    pub fn get(&self, name: &str) -> Outcome<(&'static str, &str)> {
        let (name, default, ..) = find(name)?;
        Ok((name, self.changed.get(name).map_or(default, String::as_str)))
    }

    pub fn set(&mut self, name: &str, value: &str) -> Outcome<()> {
        let (name, default, rule, _) = find(name)?;
        if value.len() > SETTING_BYTES_MAX {
            let message = format!("the value of {name} has more than {SETTING_BYTES_MAX} bytes");
            return Err(Failure::new(state::INVALID_PARAMETER, message));
        }
        let lower = value.to_lowercase();
        let (accepted, expected) = match rule {
            Rule::Any => (Some(value.to_owned()), ""),
            Rule::Fixed(others) => {
                let is_same = lower == default.to_lowercase() || others.contains(&lower.as_str());
                (is_same.then(|| default.to_owned()), default)
            }
            Rule::Contains(word) => {
                let has_word = lower.split(',').any(|it| it.trim().trim_matches('"') == word);
                (has_word.then(|| default.to_owned()), default)
            }
            Rule::TimeZone => (time_zone(value), "a name such as Europe/Zurich"),
            Rule::Time => {
                (duration(value).map(|_| value.to_owned()), "a time such as 500ms or 30s")
            }
        };
        let value = accepted.ok_or_else(|| {
            let message = format!("the value {value:?} of {name} is not supported; use {expected}");
            Failure::new(state::INVALID_PARAMETER, message)
        })?;
        self.changed.insert(name, value);
        Ok(())
    }

    /// Gives a setting the value that it has in `other`.
    pub fn take_from(&mut self, other: &Settings, name: &str) -> Outcome<()> {
        let (name, value) = other.get(name)?;
        self.changed.insert(name, value.to_owned());
        Ok(())
    }

    /// All settings with their values.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        SETTINGS.into_iter().filter_map(|(name, ..)| self.get(name).ok())
    }

    /// The settings that the client must know, with their values.
    pub fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let reported = SETTINGS.into_iter().filter(|(.., is_reported)| *is_reported);
        reported.filter_map(|(name, ..)| self.get(name).ok())
    }

    pub fn time_zone(&self) -> Arc<str> {
        self.changed.get("TimeZone").map_or("UTC", String::as_str).into()
    }

    /// The time limit of a statement. The client can only lower `limit`.
    pub fn time_limit(&self, limit: Duration) -> Duration {
        let own = self.changed.get("statement_timeout").and_then(|text| duration(text));
        own.filter(|own| !own.is_zero()).map_or(limit, |own| own.min(limit))
    }
}

/// The name of the zone for Arrow. Offsets are refused, except in the form that JDBC sends: PostgreSQL reads `+01:00`
/// as west of Greenwich, and most people as east.
pub fn time_zone(name: &str) -> Option<String> {
    let name = match name.strip_prefix("GMT").and_then(|offset| offset.split_at_checked(1)) {
        Some(("+", offset)) if offset.contains(':') => format!("-{offset}"),
        Some(("-", offset)) if offset.contains(':') => format!("+{offset}"),
        _ if name.eq_ignore_ascii_case("utc") => "UTC".to_owned(),
        _ if name.starts_with(['+', '-']) => return None,
        _ => name.to_owned(),
    };
    name.parse::<Tz>().is_ok().then_some(name)
}

/// Milliseconds, or a number with a unit.
fn duration(text: &str) -> Option<Duration> {
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("", MILLISECONDS.1), MILLISECONDS, SECONDS, ("min", MINUTES.1), HOURS];
    let time = from_parts(number, unit.trim(), &units)?;
    u64::try_from(time.as_millis()).is_ok().then_some(time)
}
