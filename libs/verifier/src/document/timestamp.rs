//! A time in microseconds, UTC, and its RFC 3339 text. Parsing follows the RFC 3339 grammar
//! exactly. It never rounds: times finer than a microsecond are refused. Queries and imports also
//! read the similar notations of other programs ([`Timestamp::parse_loosely`]).

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::error::{Error, Result};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const US_PER_SECOND: i64 = 1_000_000;

/// Microseconds since 1970-01-01T00:00:00Z. The type can hold any `i64`. Documents accept only
/// times with an RFC 3339 text, from [`Timestamp::MIN`] to [`Timestamp::MAX`].
///
/// It converts from and to [`SystemTime`], as do the times of chrono, jiff and time. With serde, it
/// also reads the texts of [`Timestamp::parse_loosely`], such as those that chrono writes.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::document::Timestamp;
///
/// let time: Timestamp = "2026-11-24T06:00:00+01:00".parse()?;
/// assert_eq!(time.to_string(), "2026-11-24T05:00:00.000000Z");
/// assert_eq!(time.micros(), 1_795_496_400_000_000);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(i64);

impl Timestamp {
    /// 0000-01-01T00:00:00Z, the earliest time in RFC 3339.
    pub const MIN: Timestamp = Timestamp(-62_167_219_200 * US_PER_SECOND);
    /// 9999-12-31T23:59:59.999999Z, the latest time in RFC 3339.
    pub const MAX: Timestamp = Timestamp(253_402_300_800 * US_PER_SECOND - 1);

    /// The present time of this machine's clock. WebAssembly in a browser has no such clock.
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    #[allow(clippy::disallowed_methods, reason = "for programs; the engine uses its host's clock")]
    pub fn now() -> Self {
        SystemTime::now().into()
    }

    /// The time `micros` microseconds after the Unix epoch.
    pub const fn from_micros(micros: i64) -> Self {
        Timestamp(micros)
    }

    /// Microseconds since the Unix epoch.
    pub const fn micros(self) -> i64 {
        self.0
    }

    /// Whether the time has an RFC 3339 text, so that documents can contain it.
    pub fn has_text(self) -> bool {
        (Timestamp::MIN..=Timestamp::MAX).contains(&self)
    }

    /// Parses an RFC 3339 text with any offset. Returns `invalid_argument` if it is malformed, is
    /// outside the years 0 to 9999 in UTC, has a leap second, or is finer than a microsecond.
    pub fn parse(text: &str) -> Result<Self> {
        parse_rfc3339(text.as_bytes()).ok_or_else(|| {
            let excerpt: String = text.chars().take(48).collect();
            Error::invalid(format!(
                "{excerpt:?} is not a time in RFC 3339 with at most six decimals, such as \
                 2026-11-24T05:00:00Z"
            ))
        })
    }

    /// Parses a time as other programs write it: a date, `T` or a space, a time of day, and an
    /// offset, `Z`, `UTC` or `GMT`. Seconds and the colon of the offset are optional. Decimals after
    /// the sixth are dropped. Returns `None` for other texts, also for a time without an offset.
    ///
    /// ```
    /// # use blockdb_verifier as blockdb;
    /// use blockdb::document::Timestamp;
    ///
    /// let time = Timestamp::parse("2026-03-05T04:00:00Z").ok();
    /// assert_eq!(Timestamp::parse_loosely("2026-03-04 23:00:00 -0500"), time);
    /// assert_eq!(Timestamp::parse_loosely("2026-03-05 04:00 UTC"), time);
    /// assert_eq!(Timestamp::parse_loosely("2026-03-05 04:00"), None);
    /// ```
    pub fn parse_loosely(text: &str) -> Option<Self> {
        Timestamp::from_nanos(Timestamp::nanos_of_text(text)?)
    }

    /// Like [`Timestamp::parse_loosely`], in nanoseconds since the epoch. Every such text begins with
    /// its local date as `YYYY-MM-DD`, and its offset is below 24 hours. The query planner needs both.
    #[doc(hidden)]
    pub fn nanos_of_text(text: &str) -> Option<i128> {
        parse_lenient_nanos(text.as_bytes())
    }

    /// The time, rounded down to a microsecond. Returns `None` if it is out of range.
    #[doc(hidden)]
    pub fn from_nanos(nanos: i128) -> Option<Self> {
        Some(Timestamp(nanos.div_euclid(1000).try_into().ok()?)).filter(|time| time.has_text())
    }

    /// Nanoseconds since the epoch.
    #[doc(hidden)]
    pub fn nanos(self) -> i128 {
        i128::from(self.0) * 1000
    }

    /// Whole seconds since the epoch, rounded down, and the remaining microseconds.
    pub(super) fn seconds_and_micros(self) -> (i64, i64) {
        (self.0.div_euclid(US_PER_SECOND), self.0.rem_euclid(US_PER_SECOND))
    }

    /// The inverse of [`Timestamp::seconds_and_micros`]. Returns `None` if the time is out of
    /// range.
    pub(super) fn from_seconds_and_micros(seconds: i64, micros: i64) -> Option<Self> {
        if !(0..US_PER_SECOND).contains(&micros) {
            return None;
        }
        let time = Timestamp(seconds.checked_mul(US_PER_SECOND)?.checked_add(micros)?);
        time.has_text().then_some(time)
    }
}

fn parse_rfc3339(text: &[u8]) -> Option<Timestamp> {
    let (date_and_time, fraction_and_offset) = text.split_at_checked(19)?;
    let separators = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')];
    if separators
        .iter()
        .any(|&(index, separator)| date_and_time[index].to_ascii_uppercase() != separator)
    {
        return None;
    }
    let field = |index: usize| {
        parse_digits(&date_and_time[index..index + 2]).and_then(|n| i8::try_from(n).ok())
    };
    let year = i16::try_from(parse_digits(&date_and_time[..4])?).ok()?;
    let civil =
        DateTime::new(year, field(5)?, field(8)?, field(11)?, field(14)?, field(17)?, 0).ok()?;
    let (micros, offset) = match fraction_and_offset.strip_prefix(b".") {
        Some(rest) => parse_fraction(rest)?,
        None => (0, fraction_and_offset),
    };
    let seconds = civil.duration_since(EPOCH).as_secs() - parse_offset_seconds(offset)?;
    Timestamp::from_seconds_and_micros(seconds, micros)
}

fn parse_lenient_nanos(text: &[u8]) -> Option<i128> {
    let (date_and_minute, mut remaining_text) = text.split_at_checked(16)?;
    let has_separators =
        date_and_minute[4] == b'-' && date_and_minute[7] == b'-' && date_and_minute[13] == b':';
    if !has_separators || !matches!(date_and_minute[10], b'T' | b't' | b' ') {
        return None;
    }
    let mut second = 0;
    let mut nanos = 0;
    if let [b':', s1, s2, rest @ ..] = remaining_text {
        second = i8::try_from(parse_digits(&[*s1, *s2])?).ok()?;
        remaining_text = rest;
        if let [b'.' | b',', rest @ ..] = remaining_text {
            let length = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
            let significant = &rest[..length.min(9)];
            nanos = parse_digits(significant)? * 10_i64.pow(9 - significant.len() as u32);
            remaining_text = &rest[length..];
        }
    }
    let field = |offset: usize| {
        parse_digits(&date_and_minute[offset..offset + 2]).and_then(|n| i8::try_from(n).ok())
    };
    let year = i16::try_from(parse_digits(&date_and_minute[..4])?).ok()?;
    let civil =
        DateTime::new(year, field(5)?, field(8)?, field(11)?, field(14)?, second, 0).ok()?;
    let seconds =
        civil.duration_since(EPOCH).as_secs() - parse_lenient_offset_seconds(remaining_text)?;
    Some(i128::from(seconds) * 1_000_000_000 + i128::from(nanos))
}

/// Parses the end of a time. The name of a zone may follow its offset, as Go and Java write it:
/// `-0500 EST`, `+01:00[Europe/Zurich]`.
fn parse_lenient_offset_seconds(text: &[u8]) -> Option<i64> {
    let text = text.strip_prefix(b" ").unwrap_or(text);
    let end = text.iter().position(|byte| matches!(byte, b' ' | b'[')).unwrap_or(text.len());
    let (offset, zone) = text.split_at(end);
    let seconds = match *offset {
        [b'U', b'T', b'C'] | [b'G', b'M', b'T'] => return zone.is_empty().then_some(0),
        [sign, h1, h2] => parse_offset_seconds(&[sign, h1, h2, b':', b'0', b'0'])?,
        [sign, h1, h2, m1, m2] => parse_offset_seconds(&[sign, h1, h2, b':', m1, m2])?,
        _ => parse_offset_seconds(offset)?,
    };
    let is_valid_zone_name = match zone {
        [] | [b'[', .., b']'] => true,
        [b' ', name @ ..] => {
            (3..=5).contains(&name.len()) && name.iter().all(u8::is_ascii_uppercase)
        }
        _ => false,
    };
    is_valid_zone_name.then_some(seconds)
}

/// Parses a fraction of a second. Returns its microseconds and the remaining text.
fn parse_fraction(text: &[u8]) -> Option<(i64, &[u8])> {
    let length = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (decimals, rest) = text.split_at(length);
    let (significant, submicro_digits) = decimals.split_at(length.min(6));
    if submicro_digits.iter().any(|&digit| digit != b'0') {
        return None;
    }
    Some((parse_digits(significant)? * 10_i64.pow(6 - significant.len() as u32), rest))
}

fn parse_offset_seconds(text: &[u8]) -> Option<i64> {
    match text {
        b"Z" | b"z" => Some(0),
        [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2] => {
            let hours = parse_digits(&[*h1, *h2])?;
            let minutes = parse_digits(&[*m1, *m2])?;
            let seconds = hours * 3600 + minutes * 60;
            let is_valid = hours < 24 && minutes < 60;
            is_valid.then_some(if *sign == b'-' { -seconds } else { seconds })
        }
        _ => None,
    }
}

/// Parses one to nine decimal digits.
fn parse_digits(text: &[u8]) -> Option<i64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(text.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0')))
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, micros) = self.seconds_and_micros();
        let civil = EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok();
        let Some(civil) = civil.filter(|_| self.has_text()) else {
            return write!(f, "{} microseconds from 1970", self.0);
        };
        write!(f, "{:04}-{:02}-{:02}", civil.year(), civil.month(), civil.day())?;
        write!(f, "T{:02}:{:02}:{:02}", civil.hour(), civil.minute(), civil.second())?;
        write!(f, ".{micros:06}Z")
    }
}

impl FromStr for Timestamp {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Timestamp::parse(text)
    }
}

/// Rounds down to a microsecond. A time beyond 64 bits of microseconds becomes the first or the
/// last value of the type, which documents refuse.
impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        let nanos = match time.duration_since(UNIX_EPOCH) {
            Ok(after) => after.as_nanos().cast_signed(),
            Err(before) => -before.duration().as_nanos().cast_signed(),
        };
        let micros = nanos.div_euclid(1000).clamp(i64::MIN.into(), i64::MAX.into());
        Timestamp(micros as i64)
    }
}

/// Panics if the system cannot represent the time. On Windows, it begins with the year 1601.
impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        let distance = Duration::from_micros(time.0.unsigned_abs());
        if time.0 < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
    }
}
