//! The words in dates and in the names of their columns, in common languages.

/// The names of each month. An abbreviation has their first three or more letters.
const MONTHS: [&str; 12] = [
    "january januari jänner janvier enero gennaio janeiro ianuarie stycznia ocak ledna января",
    "february februari février fevrier febrero febbraio fevereiro februarie lutego şubat února февраля",
    "march märz mrz maart mrt mars marzo março martie marts marca března maret марта",
    "april aprile aprilie avril abril kwietnia nisan dubna апреля",
    "may mai maio mayo mei maggio maja mayıs května мая май",
    "june juni junio junho juin giugno iunie czerwca haziran června июня",
    "july juli julio julho juillet luglio iulie lipca temmuz července июля",
    "august augustus augusti août aout agosto sierpnia ağustos srpna agustus августа",
    "september septembre septiembre settembre setembro septembrie września eylül září сентября",
    "october oktober octobre octubre ottobre outubro octombrie października ekim října октября",
    "november novembre noviembre novembro noiembrie listopada kasım listopadu ноября",
    "december dezember desember décembre decembre diciembre dicembre dezembro decembrie grudnia aralık prosince декабря",
];
/// Words that add nothing to a date.
const FILLERS: &str = "t at um à de of st nd rd th г kl uhr mo di mi do fr sa so mon tue tues wed thu thur thurs fri sat sun \
    monday tuesday wednesday thursday friday saturday sunday";
/// Parts of the names of dates.
const DATE_NAME_PARTS: &str = "date datum dátum data dato fecha buchung bucht booked created valuta tarih tanggal päivä dag day posted дата ημερομηνία תאריך \
    ngày วันที่ 日 일자 일시 거래일 날짜";
/// Parts of the names of times of day.
const TIME_OF_DAY_NAME_PARTS: &str =
    "time zeit tijd tid heure hora ora hour godzina czas čas saat aika время 时间 時間 時刻 시간";

/// An abbreviation of a time zone that has one meaning. `CST` and `IST` have several.
pub struct ZoneAbbreviation {
    abbreviation: &'static str,
    pub offset_hours: i8,
    /// A zone that uses it.
    pub zone: &'static str,
}

const fn abbreviation(
    letters: &'static str,
    offset_hours: i8,
    zone: &'static str,
) -> ZoneAbbreviation {
    ZoneAbbreviation { abbreviation: letters, offset_hours, zone }
}

static ABBREVIATIONS: [ZoneAbbreviation; 25] = [
    abbreviation("Z", 0, "UTC"),
    abbreviation("UTC", 0, "UTC"),
    abbreviation("GMT", 0, "UTC"),
    abbreviation("BST", 1, "Europe/London"),
    abbreviation("CET", 1, "Europe/Berlin"),
    abbreviation("CEST", 2, "Europe/Berlin"),
    abbreviation("MEZ", 1, "Europe/Berlin"),
    abbreviation("MESZ", 2, "Europe/Berlin"),
    abbreviation("EET", 2, "Europe/Athens"),
    abbreviation("EEST", 3, "Europe/Athens"),
    abbreviation("JST", 9, "Asia/Tokyo"),
    abbreviation("KST", 9, "Asia/Seoul"),
    abbreviation("MSK", 3, "Europe/Moscow"),
    abbreviation("WIB", 7, "Asia/Jakarta"),
    abbreviation("SGT", 8, "Asia/Singapore"),
    abbreviation("HKT", 8, "Asia/Hong_Kong"),
    abbreviation("SAST", 2, "Africa/Johannesburg"),
    abbreviation("AEST", 10, "Australia/Sydney"),
    abbreviation("AEDT", 11, "Australia/Sydney"),
    abbreviation("EST", -5, "America/New_York"),
    abbreviation("EDT", -4, "America/New_York"),
    abbreviation("MST", -7, "America/Denver"),
    abbreviation("MDT", -6, "America/Denver"),
    abbreviation("PST", -8, "America/Los_Angeles"),
    abbreviation("PDT", -7, "America/Los_Angeles"),
];

pub fn find_zone(word: &str) -> Option<&'static ZoneAbbreviation> {
    ABBREVIATIONS.iter().find(|it| it.abbreviation == word)
}

/// The number of a month, from 1.
pub fn parse_month(word: &str) -> Option<u32> {
    word.chars().nth(2)?;
    // In French and Czech, these begin both June and July.
    let word =
        Some(word.to_lowercase()).filter(|it| !["jui", "čer", "červ"].contains(&it.as_str()))?;
    (1..)
        .zip(MONTHS)
        .find(|(_, names)| names.split(' ').any(|it| it.starts_with(&word)))
        .map(|it| it.0)
}

pub fn is_filler(word: &str) -> bool {
    !word.is_empty() && FILLERS.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

/// Whether a name can be that of a time of day.
pub fn is_time_of_day_name(name: &str) -> bool {
    super::name_contains_any(name, TIME_OF_DAY_NAME_PARTS)
}

/// Whether a name can be that of a date.
pub fn is_date_name(name: &str) -> bool {
    super::name_contains_any(name, DATE_NAME_PARTS) || is_time_of_day_name(name)
}
