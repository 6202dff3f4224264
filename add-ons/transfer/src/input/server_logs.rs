//! Identifies the logs of servers. Their lines can contain commas or semicolons like rows, and brackets like JSON.

use blockdb::Error;

use super::table::values;
use crate::option_names::INPUT_FORMAT;

/// The words with which programs mark the level of a message.
const LEVELS: [&str; 10] =
    ["TRACE", "DEBUG", "INFO", "NOTICE", "LOG", "WARN", "WARNING", "ERROR", "FATAL", "CRITICAL"];
/// The first lines of the W3C Extended Log File Format.
const W3C_DIRECTIVES: [&str; 4] = ["#Software:", "#Version:", "#Date:", "#Fields:"];
/// Length of the text that is searched.
const SEARCHED_BYTES: usize = 4096;

// The commands that convert a log to a format with fields and a time.
const ACCESS_LOG_CONVERTER: &str = "jc --clf-s < FILE";
const SYSLOG_CONVERTER: &str = "jc --syslog-s < FILE";
/// The times of RFC 3164 have no year.
const BSD_SYSLOG_CONVERTER: &str = r#"jc --syslog-bsd-s < FILE | jq -c '.date += " YEAR"'"#;
const W3C_LOG_CONVERTER: &str =
    r#"awk -v OFS='\t' '/^#Fields:/ && !n++ {sub(/^#Fields: /, "")} !/^#/ {$1=$1; print}' FILE"#;
const RSYSLOG_CONVERTER: &str = r#"jq -cR 'capture("^(?<time>\\S+) (?<host>\\S+) (?<program>[^ :\\[]+)(\\[(?<pid>\\d+)\\])?: (?<message>.*)") // {message: .}' FILE"#;
/// Keeps each line, and adds the first time in it.
pub const LINE_CONVERTER: &str = r#"jq -cR '{line: .} + (capture("(?<time>\\d{4}[-/]\\d\\d[-/]\\d\\d[T ][0-9:.,]*\\d(Z|[-+][0-9:]+)?|\\w{3} \\w{3} +\\d+ [0-9:.]+ \\d{4})") // {})' FILE"#;

/// The error for a text that begins like a log of a known kind.
pub fn log_format_error(beginning: &[u8]) -> Option<Error> {
    let text = String::from_utf8_lossy(&beginning[..beginning.len().min(SEARCHED_BYTES)]);
    if text.lines().next().is_some_and(has_prefixed_json) {
        return Some(Error::invalid(
            "the lines have a text before their JSON; remove it, and import the result: sed -n 's/^[^{]*{/{/p' FILE > NEW_FILE",
        ));
    }
    detect_log_kind(text.trim_start()).map(|(kind, converter)| log_error(kind, converter))
}

/// The error for lines of text. `kind` names them.
pub fn unstructured_text_error(kind: &str) -> Error {
    log_error(kind, LINE_CONVERTER)
}

fn log_error(kind: &str, converter: &str) -> Error {
    let remark = match converter {
        BSD_SYSLOG_CONVERTER => " (pip install jc; replace YEAR, which these times lack)",
        ACCESS_LOG_CONVERTER | SYSLOG_CONVERTER => " (pip install jc)",
        _ => "",
    };
    Error::invalid(format!(
        "the input is neither JSON nor a table, but seems to be {kind}; convert it, and import the result: \
         {converter} > NEW_FILE{remark}; if it is a table, add {}",
        INPUT_FORMAT.with_value("csv")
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

/// The name of a kind of logs, and the command that converts them.
fn detect_log_kind(text: &str) -> Option<(&'static str, &'static str)> {
    let line = text.lines().next()?;
    if W3C_DIRECTIVES.iter().any(|directive| line.starts_with(directive))
        && text.lines().any(|line| line.starts_with("#Fields:"))
    {
        return Some((
            "a log in the W3C format, as IIS and CloudFront write it",
            W3C_LOG_CONVERTER,
        ));
    }
    // The Common Log Format: host, identity and user, then the time in brackets and the request in quotes.
    if let Some((before, after)) = line.split_once(" [")
        && let Some((time, _)) = after.split_once("] \"")
        && !before.contains('"')
        && values::has_time_of_day(time)
    {
        return Some(("the access log of a web server", ACCESS_LOG_CONVERTER));
    }
    if is_syslog(line) {
        let has_version = line.split_once('>').is_some_and(|(_, rest)| rest.starts_with("1 "));
        return Some((
            "a syslog",
            if has_version { SYSLOG_CONVERTER } else { BSD_SYSLOG_CONVERTER },
        ));
    }
    let is_level = |word: &str| LEVELS.iter().any(|level| word.eq_ignore_ascii_case(level));
    if let Some((first, rest)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        if values::has_time_of_day(first) && !first.contains(['"', '\'', '{']) {
            return Some(("the log of a server, such as the error log of Apache", LINE_CONVERTER));
        }
        // The kernel writes the seconds since its start.
        let is_log = is_level(first.trim()) || first.trim().parse::<f64>().is_ok();
        return (is_log && rest.contains(char::is_alphabetic) && !rest.contains('{'))
            .then_some(("the log of a program", LINE_CONVERTER));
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
    let is_rsyslog = line.split(' ').nth(2).is_some_and(|it| it.ends_with(':'))
        && line.split(' ').next().is_some_and(|it| it.contains('T'));
    let converter = if is_rsyslog { RSYSLOG_CONVERTER } else { LINE_CONVERTER };
    is_log.then_some(("the log of a program", converter))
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
