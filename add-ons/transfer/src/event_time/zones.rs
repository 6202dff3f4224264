//! The time zones in the names and the cells of columns.

use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::{date_words, lenient_parser};

/// The zone with a name of the IANA database, or with a fixed offset such as `GMT-08:00`.
pub fn parse_zone(text: &str) -> Option<TimeZone> {
    if text.contains('/') || text == "UTC" {
        return TimeZoneDatabase::bundled().get(text).ok();
    }
    let offset = text.strip_prefix("UTC").or(text.strip_prefix("GMT")).unwrap_or(text).trim();
    let offset = Some(offset).filter(|it| it.starts_with(['+', '-']))?;
    let seconds =
        lenient_parser::parse(&format!("2026-01-01 00:00 {offset}"), None)?.offset_seconds?;
    Some(TimeZone::fixed(jiff::tz::Offset::from_seconds(seconds).ok()?))
}

/// The zone in a header such as `Created (UTC)`, `time_utc` or `Date [PST]`, in a form that [`parse_zone`] reads.
pub fn zone_in_header(header: &str) -> Option<String> {
    let in_brackets = header.split(['(', '[']).skip(1).filter_map(|it| it.split([')', ']']).next());
    let zone = |text: &str| match date_words::find_zone(text) {
        Some(abbreviation) => Some(abbreviation.zone.to_owned()),
        None => parse_zone(text).map(|_| text.to_owned()),
    };
    // Other abbreviations are also words, such as `EST` for estimated.
    let mut words = header.split(|it: char| !it.is_alphanumeric() && it != '+' && it != '-');
    let is_utc = |word: &str| word.eq_ignore_ascii_case("UTC") || word.eq_ignore_ascii_case("GMT");
    let offset = header.split_whitespace().last().filter(|it| it.starts_with(['U', 'G']));
    (in_brackets.chain(offset).find_map(|it| zone(it.trim())))
        .or_else(|| words.any(is_utc).then(|| "UTC".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_zone_in_a_header_is_taken_for_one() {
        for (header, zone) in [
            ("Created date (UTC)", Some("UTC")),
            ("created_utc", Some("UTC")),
            ("Date [PST]", Some("America/Los_Angeles")),
            ("Time (Europe/Zurich)", Some("Europe/Zurich")),
            ("Time (GMT-08:00)", Some("GMT-08:00")),
            ("Time UTC+2", Some("UTC+2")),
            ("EST DELIVERY", None),
            ("Outcome date (dd/mm/yyyy)", None),
        ] {
            assert_eq!(zone_in_header(header).as_deref(), zone, "{header}");
        }
    }
}
