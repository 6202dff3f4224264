//! Identifies the logs of servers. Their lines can contain commas or semicolons like rows, and brackets like JSON.

use blockdb::Error;

use super::table::values;
use crate::option_names::{INPUT_FORMAT, import_command_suffix};

/// The words with which programs mark the level of a message.
const LEVELS: [&str; 10] =
    ["TRACE", "DEBUG", "INFO", "NOTICE", "LOG", "WARN", "WARNING", "ERROR", "FATAL", "CRITICAL"];
/// The first lines of the W3C Extended Log File Format.
const W3C_DIRECTIVES: [&str; 4] = ["#Software:", "#Version:", "#Date:", "#Fields:"];
/// Length of the text that is searched.
const SEARCHED_BYTES: usize = 4096;

/// The error for a text that begins like a log of a known kind.
pub fn log_format_error(beginning: &[u8]) -> Option<Error> {
    let text = String::from_utf8_lossy(&beginning[..beginning.len().min(SEARCHED_BYTES)]);
    if text.lines().next().is_some_and(has_prefixed_json) {
        return Some(Error::invalid(
            "the lines have a text before their JSON; remove it, and import the result: sed -n 's/^[^{]*{/{/p' FILE > NEW_FILE",
        ));
    }
    detect_log_kind(text.trim_start_matches('\u{FEFF}').trim_start()).map(unstructured_text_error)
}

/// The error for lines of text. `kind` names them.
pub fn unstructured_text_error(kind: &str) -> Error {
    Error::invalid(format!(
        "the input is neither JSON nor a table, but seems to be {kind}; to store each line, write it as JSON \
         first: jq -cR '{{line: .}}' FILE {advice}; if it is a table, add {other}",
        advice = import_command_suffix(),
        other = INPUT_FORMAT.with_value("csv")
    ))
}

/// Whether a line ends with a document after other words, as in the output of `docker compose logs`.
fn has_prefixed_json(line: &str) -> bool {
    line.find(" {\"").is_some_and(|offset| {
        !line[..offset].contains(['"', '{'])
            && !values::has_time_of_day(&line[..offset])
            && serde_json::from_str::<serde::de::IgnoredAny>(&line[offset..]).is_ok()
    })
}

fn detect_log_kind(text: &str) -> Option<&'static str> {
    let line = text.lines().next()?;
    if W3C_DIRECTIVES.iter().any(|directive| line.starts_with(directive))
        && text.lines().any(|line| line.starts_with("#Fields:"))
    {
        return Some("a log in the W3C format, as IIS and CloudFront write it");
    }
    // The Common Log Format: host, identity and user, then the time in brackets and the request in quotes.
    if let Some((before, after)) = line.split_once(" [")
        && let Some((time, _)) = after.split_once("] \"")
        && !before.contains('"')
        && values::has_time_of_day(time)
    {
        return Some("the access log of a web server");
    }
    if is_syslog(line) {
        return Some("a syslog");
    }
    let is_level = |word: &str| LEVELS.iter().any(|level| word.eq_ignore_ascii_case(level));
    if let Some((first, rest)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        if values::has_time_of_day(first) && !first.contains(['"', '\'', '{']) {
            return Some("the log of a server, such as the error log of Apache");
        }
        // The kernel writes the seconds since its start.
        let is_log = is_level(first.trim()) || first.trim().parse::<f64>().is_ok();
        return (is_log && rest.contains(char::is_alphabetic) && !rest.contains('{'))
            .then_some("the log of a program");
    }
    let has_level = |word: &str| match word.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(word) => is_level(word),
        None => LEVELS.contains(&word.trim_end_matches(':')),
    };
    // In a row, a separator follows the time. rsyslog writes a host and a program after it.
    let first_field = line.split([',', ';', '\t', '|']).next().unwrap_or_default();
    let is_log = line.starts_with(|first: char| first.is_ascii_digit())
        && values::has_time_of_day(first_field)
        && (line.split(' ').any(has_level) || first_field.contains(": "));
    is_log.then_some("the log of a program")
}

/// Whether a line begins with a priority such as `<34>`, or with a time such as `Mar  4 09:30:00` (RFC 3164, RFC 5424).
fn is_syslog(line: &str) -> bool {
    let is_number = |text: &str| text.parse::<u8>().is_ok();
    if let Some((priority, _)) = line.strip_prefix('<').and_then(|rest| rest.split_once('>')) {
        return is_number(priority);
    }
    let words: Vec<&str> = line.split(' ').filter(|word| !word.is_empty()).take(4).collect();
    matches!(words[..], [month, day, time, _] if values::is_month(month) && is_number(day) && values::has_time_of_day(time))
}
