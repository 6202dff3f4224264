//! Times as other programs write them.

use blockdb::unstable::collections::Coercion;
use blockdb::{Error, Result, Timestamp, Value};

/// Number of decimals of a second that a timestamp keeps.
const DECIMALS_KEPT: usize = 6;
/// Numbers of digits of seconds, milliseconds and microseconds since 1970. Other lengths could be dates without marks, such
/// as 20260304 and 202603040930.
const EPOCH_DIGITS: [usize; 4] = [9, 10, 13, 16];
/// Number of characters of a value that the error shows.
const SHOWN_CHARS: usize = 48;

/// Parses a time with an offset, see [`Timestamp::parse_loosely`]. A time that would be rounded is refused.
pub fn parse(text: &str) -> Result<Timestamp> {
    Timestamp::parse_loosely(text).filter(|_| fits_microseconds(text)).ok_or_else(|| {
        let shown: String = text.chars().take(SHOWN_CHARS).collect();
        Error::invalid(format!(
            "{shown:?} is not a time with an offset from UTC and at most six decimals, such as \
             2026-03-04 10:30:00 +0100"
        ))
    })
}

/// Like [`parse`], but also reads seconds, milliseconds and microseconds since 1970.
pub fn parse_text_or_epoch(text: &str) -> Result<Timestamp> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    if EPOCH_DIGITS.contains(&digits)
        && fits_microseconds(text)
        && let Value::Timestamp(time) = Coercion::Time.coerce(&Value::from(text))
    {
        return Ok(time);
    }
    parse(text)
}

/// Whether all decimals after the sixth are zeros.
fn fits_microseconds(text: &str) -> bool {
    let decimals = text.split_once(['.', ',']).map_or("", |(_, decimals)| decimals);
    decimals.bytes().take_while(u8::is_ascii_digit).skip(DECIMALS_KEPT).all(|digit| digit == b'0')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_the_same_in_every_notation() {
        for text in [
            "2026-03-04T09:30:00Z",
            "2026-03-04 09:30:00Z",
            "2026-03-04 10:30:00+01",
            "2026-03-04T04:00:00.0-0530",
            "2026-03-04T10:30:00.000000+01:00",
        ] {
            assert_eq!(parse(text).unwrap().to_string(), "2026-03-04T09:30:00.000000Z", "{text}");
        }
        for text in ["2026-03-04T09:30:00", "2026-03-04", "infinity", "2026-03-04  9:30:00Z"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
