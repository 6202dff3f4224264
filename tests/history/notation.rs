//! A text notation for histories, as used in the literature: one word for each operation, in the order of execution.
//!
//! | word | meaning |
//! |---|---|
//! | `w1(x=5)` | T1 writes 5 to register x, as the version after the last one written so far |
//! | `w1(x=5@3)`, `w1(x=5@?)` | the same as version 3; the same with an unknown version |
//! | `r1(x=5)`, `r1(x=5@3)`, `r1(x)` | T1 reads 5; reads 5 as version 3; finds no value |
//! | `p1(x+5)`, `l1(x=4,5)`, `l1(x=)` | T1 appends 5 to list x; reads it whole; finds it empty |
//! | `q1(a..n 0..9: x=5, y=6)` | T1 selects keys from a to before n, values 0 to 9: x and y |
//! | `q1(a..n 0..9: x=5; z=77)` | the same, and the read also examined z, which did not match |
//! | `c1`, `a1`, `u1` | T1 commits; aborts; gets no response |
//!
//! A transaction begins with its first operation and ends with its last word. Each word is one tick of the clock.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use super::{
    AnomalyReport, HistoryOp, ObservedVersion, ReadPredicate, RecordedTxn, TxnHistory, TxnOutcome,
};

/// A description of a syntax error.
pub type NotationError = String;

impl TxnHistory {
    /// Parses a history.
    pub fn parse(text: &str) -> Result<Self, NotationError> {
        let words = split_words(text)?;
        let versions = WrittenVersions::from_words(&words)?;
        let mut open_transactions: BTreeMap<u64, RecordedTxn> = BTreeMap::new();
        let mut transactions = Vec::new();
        for (tick, word) in (1..).zip(&words) {
            let transaction = open_transactions.entry(word.txn_id).or_insert_with(|| RecordedTxn {
                id: word.txn_id,
                client: word.txn_id,
                ops: Vec::new(),
                outcome: TxnOutcome::Unknown,
                time_span: Some((tick, tick)),
            });
            match word.parse_outcome()? {
                Some(outcome) => {
                    transaction.outcome = outcome;
                    transaction.time_span = transaction.time_span.map(|(began, _)| (began, tick));
                    transactions.extend(open_transactions.remove(&word.txn_id));
                }
                None => transaction.ops.push(word.parse_op(&versions)?),
            }
        }
        match open_transactions.keys().next() {
            Some(id) => Err(format!("T{id} has no end: write c{id}, a{id} or u{id}")),
            None => Ok(TxnHistory { transactions, unresolved_op_count: 0 }),
        }
    }

    /// Formats a report together with the transactions of each anomaly.
    pub fn explain(&self, report: &AnomalyReport) -> String {
        let mut text = report.to_string().lines().next().unwrap_or_default().to_owned();
        for anomaly in &report.anomalies {
            text += &format!("\n{anomaly}");
            for id in &anomaly.transactions {
                let matching_transactions =
                    self.transactions.iter().filter(|transaction| transaction.id == *id);
                for transaction in matching_transactions {
                    text += &format!("\n    {transaction}    process {}", transaction.client);
                    if let Some((began, ended)) = transaction.time_span {
                        text += &format!(", {began} to {ended}");
                    }
                }
            }
        }
        text
    }
}

/// One word, split but not interpreted.
struct NotationWord<'t> {
    verb: &'t str,
    txn_id: u64,
    /// The text between the brackets.
    body: &'t str,
}

fn split_words(text: &str) -> Result<Vec<NotationWord<'_>>, NotationError> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let end = rest.find(|c: char| c == '(' || c.is_whitespace()).unwrap_or(rest.len());
        let (head, tail) = rest.split_at(end);
        let (body, after) = match tail.strip_prefix('(') {
            Some(tail) => tail.split_once(')').ok_or(format!("no bracket closes after {head}"))?,
            None => ("", tail),
        };
        let split = head.find(|c: char| c.is_ascii_digit()).unwrap_or(head.len());
        let (verb, id) = head.split_at(split);
        words.push(NotationWord { verb, txn_id: parse_number(id, head)?, body });
        rest = after.trim_start();
    }
    Ok(words)
}

fn parse_number<T: std::str::FromStr>(text: &str, context: &str) -> Result<T, NotationError> {
    text.trim().parse().map_err(|_| format!("{text:?} of {context:?} is not a number"))
}

/// A parsed value with its version: `x=5`, `x=5@3`, `x=5@?`, `x`.
struct ParsedValue<'t> {
    key: &'t str,
    value: Option<i64>,
    version: VersionSpec,
}

enum VersionSpec {
    Explicit(u64),
    Unknown,
    Implied,
}

fn parse_value(text: &str) -> Result<ParsedValue<'_>, NotationError> {
    let Some((key, value_text)) = text.split_once('=') else {
        return Ok(ParsedValue { key: text.trim(), value: None, version: VersionSpec::Implied });
    };
    let (value, version) = match value_text.split_once('@') {
        None => (value_text, VersionSpec::Implied),
        Some((value, "?")) => (value, VersionSpec::Unknown),
        Some((value, version)) => (value, VersionSpec::Explicit(parse_number(version, text)?)),
    };
    Ok(ParsedValue { key: key.trim(), value: Some(parse_number(value, text)?), version })
}

/// The version of each value that was written.
struct WrittenVersions<'t>(HashMap<(&'t str, i64), u64>);

impl<'t> WrittenVersions<'t> {
    fn from_words(words: &[NotationWord<'t>]) -> Result<Self, NotationError> {
        let mut last: HashMap<&str, u64> = HashMap::new();
        let mut versions_by_write = HashMap::new();
        for word in words.iter().filter(|word| word.verb == "w") {
            let parsed = parse_value(word.body)?;
            let Some(value) = parsed.value else { continue };
            let last = last.entry(parsed.key).or_default();
            let version = match parsed.version {
                VersionSpec::Explicit(version) => version,
                VersionSpec::Implied => *last + 1,
                VersionSpec::Unknown => continue,
            };
            *last = version.max(*last);
            versions_by_write.insert((parsed.key, value), version);
        }
        Ok(WrittenVersions(versions_by_write))
    }

    fn parse_observed(
        &self,
        text: &str,
    ) -> Result<(String, Option<ObservedVersion>), NotationError> {
        let ParsedValue { key, value, version } = parse_value(text)?;
        let Some(value) = value else { return Ok((key.to_owned(), None)) };
        let version = match version {
            VersionSpec::Explicit(version) => version,
            _ => *self.0.get(&(key, value)).ok_or(format!("{text:?} needs a version"))?,
        };
        Ok((key.to_owned(), Some(ObservedVersion { value, version })))
    }

    fn parse_observed_list(
        &self,
        text: &str,
    ) -> Result<Vec<(String, ObservedVersion)>, NotationError> {
        let parts = text.split(',').filter(|part| !part.trim().is_empty());
        let seen = parts.map(|part| {
            let (key, seen) = self.parse_observed(part)?;
            Ok((key, seen.ok_or(format!("{part:?} needs a value"))?))
        });
        seen.collect()
    }
}

impl NotationWord<'_> {
    fn parse_outcome(&self) -> Result<Option<TxnOutcome>, NotationError> {
        match self.verb {
            "c" => Ok(Some(TxnOutcome::Committed)),
            "a" => Ok(Some(TxnOutcome::Aborted)),
            "u" => Ok(Some(TxnOutcome::Unknown)),
            "w" | "r" | "p" | "l" | "q" => Ok(None),
            other => Err(format!("{other:?} is not an operation")),
        }
    }

    fn parse_op(&self, versions: &WrittenVersions<'_>) -> Result<HistoryOp, NotationError> {
        let body = self.body;
        let syntax_error = || format!("{}{}({body}) is not understood", self.verb, self.txn_id);
        match self.verb {
            "w" => {
                let ParsedValue { key, value, version } = parse_value(body)?;
                let value = value.ok_or_else(syntax_error)?;
                let known = versions.0.get(&(key, value)).copied();
                let version = known.filter(|_| !matches!(version, VersionSpec::Unknown));
                Ok(HistoryOp::Write { key: key.to_owned(), value, version })
            }
            "r" => {
                let (key, seen) = versions.parse_observed(body)?;
                Ok(HistoryOp::Read { key, seen })
            }
            "p" => {
                let (key, element) = body.split_once('+').ok_or_else(syntax_error)?;
                Ok(HistoryOp::Append { key: key.to_owned(), element: parse_number(element, body)? })
            }
            "l" => {
                let (key, list) = body.split_once('=').ok_or_else(syntax_error)?;
                let parts = list.split(',').filter(|part| !part.trim().is_empty());
                let elements =
                    parts.map(|part| parse_number(part, body)).collect::<Result<_, _>>()?;
                Ok(HistoryOp::ReadList { key: key.to_owned(), elements })
            }
            _ => {
                let (predicate, results) = body.split_once(':').ok_or_else(syntax_error)?;
                let (keys, values) = predicate.trim().split_once(' ').ok_or_else(syntax_error)?;
                let (from, to) = keys.split_once("..").ok_or_else(syntax_error)?;
                let (min, max) = values.split_once("..").ok_or_else(syntax_error)?;
                let (matched, unmatched) = results.split_once(';').unwrap_or((results, ""));
                Ok(HistoryOp::ReadWhere {
                    predicate: ReadPredicate::from_value_range(
                        from,
                        to,
                        parse_number(min, body)?,
                        parse_number(max, body)?,
                    ),
                    matched: versions.parse_observed_list(matched)?,
                    unmatched: versions.parse_observed_list(unmatched)?,
                })
            }
        }
    }
}

impl fmt::Display for RecordedTxn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        for op in &self.ops {
            match op {
                HistoryOp::Write { key, value, version: Some(version) } => {
                    write!(f, "w{id}({key}={value}@{version}) ")?;
                }
                HistoryOp::Write { key, value, version: None } => {
                    write!(f, "w{id}({key}={value}@?) ")?
                }
                HistoryOp::Read { key, seen: None } => write!(f, "r{id}({key}) ")?,
                HistoryOp::Read { key, seen: Some(seen) } => {
                    write!(f, "r{id}({}) ", format_observed(key, seen))?
                }
                HistoryOp::Append { key, element } => write!(f, "p{id}({key}+{element}) ")?,
                HistoryOp::ReadList { key, elements } => {
                    let elements: Vec<String> = elements.iter().map(i64::to_string).collect();
                    write!(f, "l{id}({key}={}) ", elements.join(","))?;
                }
                HistoryOp::ReadWhere { predicate, matched, unmatched } => {
                    let description = predicate.description();
                    write!(f, "q{id}({description}: {}", format_observed_list(matched))?;
                    if unmatched.is_empty() {
                        write!(f, ") ")?
                    } else {
                        write!(f, "; {}) ", format_observed_list(unmatched))?
                    }
                }
            }
        }
        let end = match self.outcome {
            TxnOutcome::Committed => 'c',
            TxnOutcome::Aborted => 'a',
            TxnOutcome::Unknown => 'u',
        };
        write!(f, "{end}{id}")
    }
}

fn format_observed(key: &str, seen: &ObservedVersion) -> String {
    format!("{key}={}@{}", seen.value, seen.version)
}

fn format_observed_list(seen: &[(String, ObservedVersion)]) -> String {
    let formatted: Vec<String> =
        seen.iter().map(|(key, seen)| format_observed(key, seen)).collect();
    formatted.join(", ")
}
