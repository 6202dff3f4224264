//! Decides about text with bytes that are invalid in UTF-8. A few of them are stray bytes, such as a client can write into a log.
//! They are stored as `\xFC`. Many of them mean that the file is in a code page.

use std::borrow::Cow;
use std::collections::BTreeSet;

use blockdb::unstable::text::escape_invalid_utf8;
use blockdb::{Error, Result};
use encoding_rs::{BIG5, EUC_KR, GBK, SHIFT_JIS, UTF_8, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};

use super::{Encoding, TableOptions};
use crate::ambiguity::{AmbiguityChoice, ImportSetting};
use crate::event_time::date_words::is_date_name;

/// The note about stray bytes.
pub const INVALID_BYTES_NOTE: &str =
    r"some bytes are not UTF-8, and are stored as text such as \xFC";
/// Lines that are not UTF-8 are accidents in a file of UTF-8, and not a sign of another encoding, if they are fewer
/// than this number, or fewer than one in this number of lines.
const STRAY_LINE_THRESHOLD: usize = 20;
/// The lines from which a language is detected.
const DETECTION_SAMPLE_LINES: usize = 200;
/// The different bytes beyond ASCII that this needs, in languages with Latin letters and in others.
const DISTINCT_LATIN_BYTES_MIN: usize = 3;
const DISTINCT_NON_LATIN_BYTES_MIN: usize = 16;
/// The characters of an example in a question.
const EXAMPLE_CHARS: usize = 24;

/// The lines of a text.
#[derive(Default)]
struct LineStats<'t> {
    count: usize,
    /// The number of valid lines that are not ASCII.
    non_ascii_count: usize,
    invalid: Vec<&'t [u8]>,
    has_invalid_header: bool,
}

/// Whether a text has an invalid byte. A character at its end may be incomplete.
fn is_invalid(text: &[u8]) -> bool {
    std::str::from_utf8(text).is_err_and(|error| error.error_len().is_some())
}

/// Whether a line can be the header of a bank statement.
fn is_header(line: &[u8]) -> bool {
    !line.iter().any(u8::is_ascii_digit) && is_date_name(&String::from_utf8_lossy(line))
}

impl<'t> LineStats<'t> {
    fn from_text(text: &'t [u8]) -> Self {
        let mut lines = LineStats::default();
        for line in text.split_inclusive(|byte| b"\r\n".contains(byte)).filter(|it| it.len() > 1) {
            if is_invalid(line) {
                lines.has_invalid_header |=
                    lines.count == 0 || (lines.count < 2 * STRAY_LINE_THRESHOLD && is_header(line));
                lines.invalid.push(line);
            } else if !line.is_ascii() {
                lines.non_ascii_count += 1;
            }
            lines.count += 1;
        }
        lines
    }

    /// Whether the invalid lines are exceptions. Logs with a document in each line can have more of them.
    fn has_only_stray_bytes(&self, is_log: bool) -> bool {
        let invalid = self.invalid.len();
        let is_rare = invalid * STRAY_LINE_THRESHOLD < self.count;
        match is_log {
            true => {
                invalid == 1
                    || is_rare
                    || (invalid < STRAY_LINE_THRESHOLD && invalid * 2 <= self.count)
            }
            false => !self.has_invalid_header && (invalid == 1 || is_rare),
        }
    }
}

/// The code page of an input that begins with `text`. Returns `None` for UTF-8, and an ambiguity error if
/// several are possible.
pub fn detect_code_page(
    text: &[u8],
    is_json: bool,
    is_whole_input: bool,
    options: &TableOptions,
) -> Result<Option<Encoding>> {
    if !is_invalid(text) {
        return Ok(None);
    }
    let lines = LineStats::from_text(text);
    let is_log = is_json
        && text.split(|byte| *byte == b'\n').next().is_some_and(|it| it.trim_ascii().len() > 1);
    let are_stray = lines.has_only_stray_bytes(is_log);
    // Texts contain the other control characters: tabs, line ends, colours and the marks of text sequences.
    if !is_json
        && !are_stray
        && text.iter().any(|byte| matches!(byte, 0..=8 | 14..=25 | 28 | 29 | 31))
    {
        return Err(Error::invalid(
            "the input is a binary file in an unknown format, and not text",
        ));
    }
    // A short line in an Asian code page can be valid UTF-8 by chance.
    if lines.non_ascii_count * STRAY_LINE_THRESHOLD >= lines.invalid.len()
        && (is_json || !lines.has_invalid_header)
    {
        return Ok(None);
    }
    // These options tell how the earlier files of the collection were read.
    let remembered_encoding =
        options.remembered.encoding.as_deref().and_then(|it| Encoding::parse(it).ok());
    if let Some(encoding) =
        remembered_encoding.filter(|it| !it.is_utf8() || is_json || !lines.has_invalid_header)
    {
        return Ok(Some(encoding).filter(|it| !it.is_utf8()));
    }
    // If all other lines are ASCII, the code page changes none of them.
    let is_harmless = lines.non_ascii_count == 0 && (is_whole_input || !are_stray);
    if !is_json && is_harmless && is_western(&lines.invalid.concat()) {
        return Ok(Some(Encoding(WINDOWS_1252)));
    }
    if let Some(encoding) = detect_by_headings(&lines).filter(|_| !is_json && !are_stray) {
        return Ok(Some(encoding));
    }
    if are_stray {
        return Ok(None);
    }
    let text = lines.invalid[..lines.invalid.len().min(DETECTION_SAMPLE_LINES)].concat();
    let mut detector = chardetng::EncodingDetector::new(chardetng::Iso2022JpDetection::Allow);
    detector.feed(&text, false);
    let likeliest = detector.guess(None, chardetng::Utf8Detection::Deny);
    let non_ascii_bytes: BTreeSet<&u8> = text.iter().filter(|it| !it.is_ascii()).collect();
    let distinct_bytes_min =
        if is_latin(&text) { DISTINCT_LATIN_BYTES_MIN } else { DISTINCT_NON_LATIN_BYTES_MIN };
    // In a log, a client could choose the bytes.
    if !is_json && lines.non_ascii_count == 0 && non_ascii_bytes.len() >= distinct_bytes_min {
        return Ok(Some(Encoding(likeliest)));
    }
    Err(options.doubts.record_and_make_error(
        "the input is not UTF-8, but in a code page".to_owned(),
        encoding_choices(&lines, likeliest),
    ))
}

/// Whether most characters beyond ASCII are single ones, as in languages with Latin letters.
fn is_latin(text: &[u8]) -> bool {
    let runs = || text.split(u8::is_ascii).filter(|run| !run.is_empty());
    runs().all(|run| run.len() <= 3)
        && runs().filter(|run| run.len() == 1).count() * 2 > runs().count()
}

/// Whether windows-1252 is the only plausible reading: its characters are the same in Central Europe, or prove the West.
fn is_western(text: &[u8]) -> bool {
    let decoded = WINDOWS_1252.decode_without_bom_handling(text).0;
    let has_pounds =
        text.windows(2).any(|pair| pair[0] == 0xA3 && matches!(pair[1], b'0'..=b'9' | b')'));
    let is_proven = has_pounds || decoded.contains(['à', 'å', 'Å']) || decoded.contains("ão");
    let is_usual = |it: char| {
        it.is_ascii()
            || "äöüÄÖÜßáéíóúÁÉÍÓÚâîôëÂÎÔË—çÇ€°§´®–‘’“”\u{A0}".contains(it)
            || (is_proven && "£àèêòùûïåæøãõñÀÈÊÅÆØÃÕÑºª".contains(it))
    };
    is_latin(text) && decoded.chars().all(is_usual)
}

/// The code page in which the first lines have a usual heading of bank statements. These bytes mean nothing
/// in the others.
fn detect_by_headings(lines: &LineStats<'_>) -> Option<Encoding> {
    let text = lines.invalid[..lines.invalid.len().min(2 * STRAY_LINE_THRESHOLD)].concat();
    let headings = [
        (GBK, "日期 时间 金额"),
        (SHIFT_JIS, "日付 金額 残高 利用日"),
        (BIG5, "日期 金額"),
        (EUC_KR, "거래일 금액 잔액"),
        (WINDOWS_1251, "Дата Сумма"),
        (WINDOWS_1250, "Částka částka účtu Měna księgowania Tytuł"),
    ];
    headings.into_iter().find_map(|(encoding, words)| {
        let decoded = encoding.decode_without_bom_handling_and_without_replacement(&text)?;
        words.split(' ').any(|word| decoded.contains(word)).then_some(Encoding(encoding))
    })
}

/// The common code pages that can read the lines, each with an example.
fn encoding_choices(
    lines: &LineStats<'_>,
    likeliest: &'static encoding_rs::Encoding,
) -> Vec<AmbiguityChoice> {
    let text = lines.invalid[..lines.invalid.len().min(STRAY_LINE_THRESHOLD)].concat();
    let mut candidates = match is_latin(&text) {
        true => vec![WINDOWS_1252, WINDOWS_1250],
        false => vec![GBK, SHIFT_JIS, EUC_KR, BIG5, WINDOWS_1251, WINDOWS_1252, WINDOWS_1250],
    };
    if !candidates.contains(&likeliest) {
        candidates.push(likeliest);
    }
    let choice = |encoding: &'static encoding_rs::Encoding| {
        let decoded = encoding.decode_without_bom_handling_and_without_replacement(&text)?;
        let words = decoded.split(|it: char| it.is_ascii() && !it.is_ascii_alphabetic());
        let words: Vec<&str> = words.filter(|word| !word.is_ascii()).take(EXAMPLE_CHARS).collect();
        let example: String = words.join(" ").chars().take(EXAMPLE_CHARS).collect();
        Some(AmbiguityChoice::new(
            format!("it contains {example:?}"),
            [ImportSetting::Encoding(Encoding(encoding))],
        ))
    };
    let escaping = AmbiguityChoice::new(
        r"store such bytes as \xFC",
        [ImportSetting::Encoding(Encoding(UTF_8))],
    );
    candidates.into_iter().filter_map(choice).chain([escaping]).collect()
}

/// Replaces each invalid byte by `backslash`, `x` and its digits. Returns `None` if the text has none.
pub fn escape_stray_bytes(text: &[u8], backslash: &str) -> Option<String> {
    match escape_invalid_utf8(text, |byte| format!("{backslash}x{byte:02X}")) {
        Cow::Owned(escaped) => Some(escaped),
        Cow::Borrowed(_) => None,
    }
}
