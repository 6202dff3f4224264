//! Compatibility with older servers, and the only code that parses BlockDB's own messages. Servers of the commits
//! `afe84c7`, `1852cce0`, `02196c40` and `85918c81` send no reasons and lack some fields of reports, so this file
//! derives them from the texts.
//!
//! The clients and nodes of these commits decide by the same texts. So the messages of this build must keep the phrases
//! below, which the tests check. A new reason needs no entry here.

#![cfg_attr(not(feature = "client"), allow(dead_code))]

use crate::error::{BulkStop, Code, Reason};
use crate::verify::{NotCompared, VerifyReport};

/// The messages of errors. The first match decides.
const ERROR_PATTERNS: &[(Reason, &str)] = &[
    (Reason::RequestIdReused, "another request had this name*"),
    (Reason::UniqueValue, r#"*: unique index "" on *"#),
    (Reason::UniqueValue, r#"index "" could not be built*"#),
    (Reason::IdenticalDocument, "* with an identical document*"),
    (Reason::KeyExists, "* with a different document*"),
    (Reason::KeyErased, "* belongs to the erased record *"),
    (Reason::TimeAhead, "* ahead of the clock of its leader*"),
    (Reason::OtherHistory, ACCEPT_ADVICE_PATTERN),
    (Reason::OtherGroup, "* is not in this group of the cluster*"),
    (Reason::ArchiveUnavailable, "*the archive * is not available: *"),
    (Reason::MapsBuilding, r#"*the maps of collection "" are being built*"#),
];

/// The faults of a verification.
const FAULT_PATTERNS: &[(Reason, &str)] = &[
    (Reason::InvalidSignature, "invalid signature: *"),
    (Reason::OtherHistory, ACCEPT_ADVICE_PATTERN),
];

/// The advice to add a line to a file of keys.
const ACCEPT_ADVICE_PATTERN: &str = "*`accept *";
/// The sentences of `not_checked` about the caller's checkpoint, receipt or completeness proof ("answer"),
/// after the name of the collection.
const NOT_COMPARED_PATTERNS: &[&str] =
    &["the checkpoint given of *", "the checkpoint of the * given of *", "the answer given of *"];
const NOT_AUDITED_PATTERN: &str = "the answer given of * was not audited*";
/// The end of an entry of `not_searched`, after the name of a collection and a number.
const DAMAGED_LEAVES_SUFFIX: &str = " damaged leaves)";
/// The remark of an error that has ended a bulk insert has a number after the first and before the second.
const BULK_STOP_MARKERS: [&str; 2] = ["it is item ", " items were inserted before"];

/// The reason of an error that came without one.
pub fn infer_reason(code: Code, detail: &str) -> Option<Reason> {
    first_matching_reason(ERROR_PATTERNS.iter().filter(|(reason, _)| reason.code() == code), detail)
}

/// The progress of a bulk insert, from an error that came without it.
pub fn infer_bulk_stop(detail: &str) -> Option<BulkStop> {
    let text = without_quoted_text(detail);
    let remark = text.rsplit_once(BULK_STOP_MARKERS[1])?.0.rsplit_once("; ")?.1;
    let Some(numbers) = remark.strip_prefix(BULK_STOP_MARKERS[0]) else {
        return Some(BulkStop { item: None, inserted: remark.parse().ok()? });
    };
    let (item, inserted) = numbers.split_once(", ")?;
    Some(BulkStop { item: Some(item.parse().ok()?), inserted: inserted.parse().ok()? })
}

/// Fills the typed fields that a report of a verification lacks.
pub fn backfill_verify_report(report: &mut VerifyReport) {
    for fault in &mut report.faults {
        fault.reason =
            fault.reason.or_else(|| first_matching_reason(FAULT_PATTERNS.iter(), &fault.what));
    }
    let parse_not_compared = |line: &String| {
        // The name of a collection has no colon.
        let (collection, description) = line.split_once(": ")?;
        NOT_COMPARED_PATTERNS.iter().any(|pattern| matches_pattern(pattern, description)).then(
            || NotCompared {
                collection: collection.to_owned(),
                what: description.to_owned(),
                is_unaudited: matches_pattern(NOT_AUDITED_PATTERN, description),
            },
        )
    };
    if report.not_compared.is_none() {
        report.not_compared = report.not_checked.iter().find_map(parse_not_compared);
    }
}

/// Fills `damaged_collections` of a report about a person, if it lacks them.
pub fn backfill_damaged_collections(damaged: &mut Vec<String>, not_searched: &[String]) {
    if damaged.is_empty() {
        let entries = not_searched
            .iter()
            .filter_map(|it| it.strip_suffix(DAMAGED_LEAVES_SUFFIX)?.split_once(" ("));
        damaged.extend(entries.map(|(name, _)| name.to_owned()));
    }
}

/// Whether the response of a witness names the line that accepts a log. The protocol of witnesses has only text, so
/// this holds for all builds.
pub fn names_accept_line(response: &str) -> bool {
    matches_pattern(ACCEPT_ADVICE_PATTERN, response)
}

fn first_matching_reason<'a>(
    mut patterns: impl Iterator<Item = &'a (Reason, &'static str)>,
    message: &str,
) -> Option<Reason> {
    let text = without_quoted_text(message);
    patterns.find(|(_, pattern)| matches_pattern(pattern, &text)).map(|(reason, _)| *reason)
}

/// Whether `text` matches `pattern`, which ends with `*`. Each `*` stands for any text.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let rest = text.strip_prefix(parts.next().unwrap_or_default());
    rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

/// Empties all quotations. Messages quote the keys and values of users, which could imitate a phrase.
fn without_quoted_text(message: &str) -> String {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut characters = message.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => {
                is_quoted = !is_quoted;
                text.push(character);
            }
            '\\' if is_quoted => _ = characters.next(),
            _ if is_quoted => {}
            _ => text.push(character),
        }
    }
    text
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
