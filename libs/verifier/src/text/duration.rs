//! Durations such as `500ms` or `90d`: a whole number and a unit. Each caller lists the units that it accepts, because
//! `m` is a minute in an option and a millisecond in a header of gRPC.

use std::time::Duration;

/// The name of a unit, and its length. Names have only letters, and their case matters.
pub type DurationUnit = (&'static str, Duration);

/// `ms`
pub const MILLISECONDS: DurationUnit = ("ms", Duration::from_millis(1));
/// `s`
pub const SECONDS: DurationUnit = ("s", Duration::from_secs(1));
/// `m`
pub const MINUTES: DurationUnit = ("m", Duration::from_secs(60));
/// `h`
pub const HOURS: DurationUnit = ("h", Duration::from_secs(3600));
/// `d`: always 24 hours.
pub const DAYS: DurationUnit = ("d", Duration::from_secs(24 * 3600));
/// `w`: 7 days.
pub const WEEKS: DurationUnit = ("w", Duration::from_secs(7 * 24 * 3600));

/// Parses one number that is followed by one of `units`. Returns `None` for other text, and for a time that does not
/// fit a [`Duration`].
pub fn parse_duration(text: &str, units: &[DurationUnit]) -> Option<Duration> {
    let number = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    from_number_and_unit(number, &text[number.len()..], units)
}

/// Like [`parse_duration`], for one or more durations without spaces, such as `1h30m`. The names of `units` have one letter.
pub fn parse_compound_duration(text: &str, units: &[DurationUnit]) -> Option<Duration> {
    let mut parts = text.split_inclusive(|end: char| !end.is_ascii_digit());
    let first = parse_duration(parts.next()?, units)?;
    parts.try_fold(first, |sum, part| sum.checked_add(parse_duration(part, units)?))
}

/// Like [`parse_duration`], for a caller whose syntax separates the number from the unit in another way.
pub fn from_number_and_unit(number: &str, unit: &str, units: &[DurationUnit]) -> Option<Duration> {
    const SECOND_NS: u128 = 1_000_000_000;
    let (_, unit_duration) = units.iter().find(|(name, _)| *name == unit)?;
    let total_ns = unit_duration.as_nanos().checked_mul(u128::from(number.parse::<u64>().ok()?))?;
    Some(Duration::new(u64::try_from(total_ns / SECOND_NS).ok()?, (total_ns % SECOND_NS) as u32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_one_number_with_a_listed_unit() {
        let parse = |text: &str| parse_duration(text, &[MILLISECONDS, SECONDS, DAYS]);
        assert_eq!(parse("1500ms"), Some(Duration::from_millis(1500)));
        assert_eq!(parse("0s"), Some(Duration::ZERO));
        assert_eq!(parse("90d"), Some(Duration::from_secs(7_776_000)));
        assert_eq!(parse("18446744073709551615s"), Some(Duration::from_secs(u64::MAX)));
        for invalid_text in ["", "s", "5", "5m", "5S", "5 s", "-5s", "1.5s", "1d5s", "5é"] {
            assert_eq!(parse(invalid_text), None, "{invalid_text}");
        }
        assert_eq!(parse("18446744073709551615d"), None);
    }

    #[test]
    fn the_parts_of_a_sum_are_added_and_each_needs_a_unit() {
        let parse = |text: &str| parse_compound_duration(text, &[SECONDS, MINUTES, HOURS, WEEKS]);
        assert_eq!(parse("1h30m"), Some(Duration::from_secs(5400)));
        assert_eq!(parse("2w"), Some(Duration::from_secs(1_209_600)));
        for invalid_text in ["", "h", "1h30", "1h 30m", "+1h", "1ms", "18446744073709551615s1s"] {
            assert_eq!(parse(invalid_text), None, "{invalid_text}");
        }
    }
}
