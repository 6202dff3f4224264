//! The settings of a connection, for `SET`, `SHOW` and the parameters of the login. A value that would change results and
//! is not implemented is refused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::unstable::text::duration::{
    HOURS, MILLISECONDS, MINUTES, SECONDS, from_number_and_unit,
};
use datafusion::arrow::array::timezone::Tz;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::SETTING_BYTES_MAX;

/// Clients choose their catalogue queries by the version of PostgreSQL.
pub const SERVER_VERSION: &str = concat!("16.0 (BlockDB ", env!("CARGO_PKG_VERSION"), ")");

/// Which values a setting accepts.
#[derive(Clone, Copy)]
enum SettingRule {
    /// All. The setting has no effect on results.
    Any,
    /// Its default, and these other spellings in lower case.
    Fixed(&'static [&'static str]),
    /// Lists that contain this word. The setting keeps its default.
    Contains(&'static str),
    TimeZone,
    Duration,
}

/// Name, default, rule, and whether the client gets a message with each new value.
const SETTINGS: [(&str, &str, SettingRule, bool); 27] = [
    ("application_name", "", SettingRule::Any, true),
    ("bytea_output", "hex", SettingRule::Fixed(&[]), false),
    (
        "client_encoding",
        "UTF8",
        SettingRule::Fixed(&["utf-8", "'utf-8'", "unicode", "sql_ascii"]),
        true,
    ),
    ("client_min_messages", "notice", SettingRule::Any, false),
    ("DateStyle", "ISO, MDY", SettingRule::Contains("iso"), true),
    ("default_table_access_method", "heap", SettingRule::Fixed(&[]), false),
    (
        "default_transaction_isolation",
        "read committed",
        SettingRule::Fixed(&["read uncommitted"]),
        false,
    ),
    ("default_transaction_read_only", "on", SettingRule::Fixed(&["off", "true", "false"]), true),
    ("extra_float_digits", "1", SettingRule::Any, false),
    ("idle_in_transaction_session_timeout", "0", SettingRule::Any, false),
    ("integer_datetimes", "on", SettingRule::Fixed(&[]), true),
    ("IntervalStyle", "postgres", SettingRule::Fixed(&[]), true),
    ("is_superuser", "off", SettingRule::Fixed(&[]), true),
    ("jit", "off", SettingRule::Any, false),
    ("lock_timeout", "0", SettingRule::Any, false),
    ("max_identifier_length", "1024", SettingRule::Fixed(&[]), false),
    ("max_index_keys", "16", SettingRule::Fixed(&[]), false),
    ("role", "none", SettingRule::Fixed(&[]), false),
    ("search_path", "public", SettingRule::Contains("public"), false),
    ("server_encoding", "UTF8", SettingRule::Fixed(&[]), true),
    ("server_version", SERVER_VERSION, SettingRule::Fixed(&[]), true),
    ("server_version_num", "160000", SettingRule::Fixed(&[]), false),
    ("standard_conforming_strings", "on", SettingRule::Fixed(&["true"]), true),
    ("statement_timeout", "0", SettingRule::Duration, false),
    ("TimeZone", "UTC", SettingRule::TimeZone, true),
    ("transaction_isolation", "read committed", SettingRule::Fixed(&["read uncommitted"]), false),
    ("transaction_read_only", "on", SettingRule::Fixed(&["off", "true", "false"]), false),
];

/// The values that differ from the defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SessionSettings {
    overrides: BTreeMap<&'static str, String>,
    /// The name that the client has given at the login. It has no effect on rights.
    pub user: String,
}

fn find_setting(name: &str) -> SqlResult<(&'static str, &'static str, SettingRule, bool)> {
    let found = SETTINGS.into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(name));
    found
        .ok_or_else(|| SqlError::new(sqlstate::UNKNOWN_OBJECT, format!("unknown setting {name:?}")))
}

impl SessionSettings {
    /// The name in its usual spelling, and the value.
    pub fn get(&self, name: &str) -> SqlResult<(&'static str, &str)> {
        let (name, default, ..) = find_setting(name)?;
        Ok((name, self.overrides.get(name).map_or(default, String::as_str)))
    }

    pub fn set(&mut self, name: &str, value: &str) -> SqlResult<()> {
        let (name, default, rule, _) = find_setting(name)?;
        if value.len() > SETTING_BYTES_MAX {
            let message = format!("the value of {name} has more than {SETTING_BYTES_MAX} bytes");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER, message));
        }
        let lower = value.to_lowercase();
        let (accepted, suggestion) = match rule {
            SettingRule::Any => (Some(value.to_owned()), ""),
            SettingRule::Fixed(alternative_spellings) => {
                let is_same = lower == default.to_lowercase()
                    || alternative_spellings.contains(&lower.as_str());
                (is_same.then(|| default.to_owned()), default)
            }
            SettingRule::Contains(word) => {
                let has_word = lower.split(',').any(|it| it.trim().trim_matches('"') == word);
                (has_word.then(|| default.to_owned()), default)
            }
            SettingRule::TimeZone => (parse_time_zone(value), "a name such as Europe/Zurich"),
            SettingRule::Duration => {
                (parse_duration(value).map(|_| value.to_owned()), "a time such as 500ms or 30s")
            }
        };
        let value = accepted.ok_or_else(|| {
            let message =
                format!("the value {value:?} of {name} is not supported; use {suggestion}");
            SqlError::new(sqlstate::INVALID_PARAMETER, message)
        })?;
        self.overrides.insert(name, value);
        Ok(())
    }

    /// Gives a setting the value that it has in `other`.
    pub fn copy_setting_from(&mut self, other: &SessionSettings, name: &str) -> SqlResult<()> {
        let (name, value) = other.get(name)?;
        self.overrides.insert(name, value.to_owned());
        Ok(())
    }

    /// All settings with their values.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        SETTINGS.into_iter().filter_map(|(name, ..)| self.get(name).ok())
    }

    /// The settings that the client must know, with their values.
    pub fn reported_to_client(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let reported = SETTINGS.into_iter().filter(|(.., is_reported)| *is_reported);
        reported.filter_map(|(name, ..)| self.get(name).ok())
    }

    pub fn time_zone(&self) -> Arc<str> {
        self.overrides.get("TimeZone").map_or("UTC", String::as_str).into()
    }

    /// The time limit of a statement. The client can only lower `limit`.
    pub fn time_limit(&self, limit: Duration) -> Duration {
        let client_timeout =
            self.overrides.get("statement_timeout").and_then(|text| parse_duration(text));
        client_timeout
            .filter(|client_timeout| !client_timeout.is_zero())
            .map_or(limit, |client_timeout| client_timeout.min(limit))
    }
}

/// The name of the zone for Arrow. Offsets are refused, except in the form that JDBC sends: PostgreSQL reads `+01:00`
/// as west of Greenwich, and most people as east.
pub fn parse_time_zone(name: &str) -> Option<String> {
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
fn parse_duration(text: &str) -> Option<Duration> {
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("", MILLISECONDS.1), MILLISECONDS, SECONDS, ("min", MINUTES.1), HOURS];
    let time = from_number_and_unit(number, unit.trim(), &units)?;
    u64::try_from(time.as_millis()).is_ok().then_some(time)
}
