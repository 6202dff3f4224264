//! The file of verifier keys that a caller trusts, and the choice of the keys for a log.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use super::pinned_checkpoint::KeptCheckpoint;
use super::{KeyKind, LogStateHash, ML_DSA_44_TYPE, VerifierKey, split_key_text};
use crate::error::{Error, Result};
use crate::limits::VERIFIER_KEYS_MAX;
use crate::proof::history::{Acceptance, LogName};
use crate::proof::text_encoding::parse_decimal;
use crate::proof::{Checkpoint, VerifiedCheckpoint, integrity_error};

/// The keys that a caller trusts: keys of databases and logs, keys for COSE receipts, and keys of
/// witnesses.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::proof::VerifierKeys;
///
/// let keys = VerifierKeys::parse(
///     "# auditor.key\n\
///      blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4\n\
///      witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X\n",
/// )?;
/// assert_eq!(keys.iter().count(), 2);
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifierKeys {
    keys: Vec<VerifierKey>,
    /// Names and signature types of keys with an unknown type.
    skipped_keys: Vec<String>,
    /// The logs that need not continue the earlier ones of their names.
    acceptances: Vec<Acceptance>,
    /// The number of witnesses that must have signed everything that is proven with these keys.
    witnesses_min: usize,
    /// The checkpoints that every log must continue.
    checkpoints: Vec<KeptCheckpoint>,
    /// Hashes of the earlier states of these logs that the reader has seen.
    seen_states: BTreeSet<LogStateHash>,
}

/// The most lines of a wrapped key. They are enough for an ML-DSA-44 key in lines of 40 characters.
const WRAPPED_LINES_MAX: usize = 50;

/// Whether a line begins with a keyword of C2SP tlog-policy. The name of a key contains no space.
fn is_policy_line(line: &str) -> bool {
    let keyword = line.split_once([' ', '\t']).map(|(keyword, _)| keyword);
    matches!(keyword, Some("log" | "witness" | "group" | "quorum"))
}

impl VerifierKeys {
    /// An empty set. Nothing can be verified with it.
    pub fn new() -> Self {
        VerifierKeys::default()
    }

    /// Parses the text of a file or a single line. Each line contains one key, usually the newest first. Empty lines
    /// and lines that begin with `#` are skipped. ` until SIZE` after a key means that it was revoked: it is not
    /// trusted for checkpoints of more leaves. The lines `accept ORIGIN` and `witnesses N` are rules, see
    /// [`VerifierKeys::add_rule`]. Signed checkpoints can stand between the lines.
    pub fn parse(text: &str) -> Result<Self> {
        let mut keys = VerifierKeys::new();
        // A concatenated file may have a byte-order mark on any line.
        let lines: Vec<&str> =
            text.lines().map(|line| line.trim_start_matches('\u{FEFF}').trim()).collect();
        let mut next_unread_line = 0;
        for (line_index, &line) in lines.iter().enumerate() {
            keys.seen_states.extend(LogStateHash::parse(line));
            if line_index < next_unread_line || line.is_empty() || line.starts_with('#') {
                continue;
            }
            let line_error = |error: Error| {
                Error::invalid(format!("line {}: {}", line_index + 1, error.detail()))
            };
            if let Some((pinned, line_count)) =
                KeptCheckpoint::parse_at_start(&lines[line_index..]).map_err(line_error)?
            {
                keys.checkpoints.push(pinned);
                next_unread_line = line_index + line_count;
                continue;
            }
            if keys.add_rule(line).map_err(line_error)? {
                continue;
            }
            if is_policy_line(line) {
                return Err(Error::invalid(format!(
                    "line {}: this is a C2SP tlog-policy file, which is not supported; write its keys into a file, one \
                     per line, and require a number of witnesses instead of its groups",
                    line_index + 1
                )));
            }
            if let Some(unknown) = describe_unknown_key(line) {
                keys.skipped_keys.push(unknown);
                continue;
            }
            let key = parse_key_line(line).map(|key| (key, 1));
            let key = key.or_else(|error| parse_wrapped_key(&lines[line_index..]).ok_or(error));
            let (key, line_count) = key.map_err(line_error)?;
            keys.push(key)?;
            next_unread_line = line_index + line_count;
        }
        if keys.is_empty() {
            let skipped = match &keys.skipped_keys[..] {
                [] => String::new(),
                skipped => format!("; unknown ones were skipped: {}", skipped.join(", ")),
            };
            let detail = format!("no verifier key found: write one per line{skipped}");
            return Err(Error::invalid(detail));
        }
        keys.require_witnesses(keys.witnesses_min)?;
        Ok(keys)
    }

    /// Fails unless `text` has only keys of logs, as a database lists them. Witnesses, rules and checkpoints are the
    /// reader's choice, and a server under audit must not add any to the reader's file.
    pub fn require_only_logs(text: &str) -> Result<()> {
        let is_log_key_line = |line: &str| {
            line.is_empty()
                || describe_unknown_key(line).is_some()
                || parse_key_line(line).is_ok_and(|key| key.kind() != KeyKind::Witness)
        };
        match text.lines().position(|line| !is_log_key_line(line.trim())) {
            None => Ok(()),
            Some(index) => Err(integrity_error(format!(
                "line {} of the verifier keys of this database is not the key of a log; do not trust this server",
                index + 1
            ))),
        }
    }

    /// Adds a line that is a rule. Returns false for all other lines.
    /// - `accept ORIGIN`: this log need not continue the earlier ones of its name ([`Acceptance`]).
    /// - `witnesses N`: nothing is proven without the signatures of N witnesses.
    pub fn add_rule(&mut self, line: &str) -> Result<bool> {
        if line.contains('\0') {
            return Err(Error::invalid(
                "it is in UTF-16, but earlier lines are not, as after `>>` in Windows PowerShell; write it with an editor",
            ));
        }
        match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            ["accept", ref words @ ..] => self.accept(Acceptance::parse(words)?)?,
            ["witnesses", ref words @ ..] => {
                let count = words.join(" ").parse::<usize>().map_err(|_| {
                    Error::invalid("invalid words after `witnesses`; write how many must sign")
                })?;
                self.witnesses_min = self.witnesses_min.max(count);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Accepts a log that does not continue the earlier ones of its name.
    pub fn accept(&mut self, acceptance: Acceptance) -> Result<()> {
        if self.acceptances.len() >= VERIFIER_KEYS_MAX {
            let limit_name = "the number of accepted logs";
            let max = VERIFIER_KEYS_MAX as u64;
            return Err(Error::too_large(limit_name, max + 1, max));
        }
        self.acceptances.push(acceptance);
        Ok(())
    }

    /// Whether the owner of these keys has accepted that two logs of one name are different histories.
    pub fn accepts_as_separate_histories(&self, one: LogName<'_>, other: LogName<'_>) -> bool {
        self.acceptances.iter().any(|acceptance| acceptance.separates_histories(one, other))
    }

    /// The later log that the owner of these keys has accepted in the place of `log`, which must not grow any more.
    /// Otherwise one line would allow two histories for ever.
    pub fn successor<'a>(&self, log: LogName<'a>) -> Option<LogName<'a>> {
        let later = self.acceptances.iter().filter_map(|acceptance| acceptance.successor(log));
        later.filter(|later| !self.has_given_up(*later)).max_by_key(|later| later.number)
    }

    /// Whether the owner of these keys has accepted an earlier log instead of `log`.
    pub fn has_given_up(&self, log: LogName<'_>) -> bool {
        self.acceptances.iter().any(|acceptance| acceptance.abandons(log))
    }

    /// Requires the signatures of at least `count` witnesses. Returns `invalid_argument` if fewer have a key here.
    pub fn require_witnesses(&mut self, count: usize) -> Result<()> {
        let known_count = self.witness_count();
        if count > known_count {
            let subject = if count == 1 { "witness is" } else { "witnesses are" };
            return Err(Error::invalid(format!(
                "{count} {subject} required, but the verifier keys contain {known_count}; add the keys of the witnesses"
            )));
        }
        self.witnesses_min = self.witnesses_min.max(count);
        Ok(())
    }

    /// Adds the keys of witnesses, and requires the signatures of all witnesses.
    pub fn add_witnesses(&mut self, keys: &[VerifierKey]) -> Result<()> {
        for key in keys {
            super::check_key_kind(key, KeyKind::Witness)?;
            if !self.keys.contains(key) {
                self.push(key.clone())?;
            }
        }
        self.require_witnesses(self.witness_count())
    }

    /// Removes the keys of the witnesses, and requires none.
    pub fn remove_witnesses(&mut self) {
        self.keys.retain(|key| key.kind != KeyKind::Witness);
        self.witnesses_min = 0;
    }

    /// The checkpoints in the file, in its order. The logs must continue them.
    pub fn checkpoints(&self) -> &[KeptCheckpoint] {
        &self.checkpoints
    }

    /// The checkpoints of all logs with the name of `origin`, without those that a line `accept` separates from it.
    pub fn checkpoints_of(&self, origin: &str) -> Vec<&KeptCheckpoint> {
        let log = LogName::of(origin);
        let is_same_history = |other: LogName<'_>| {
            other == log
                || other.name == log.name && !self.accepts_as_separate_histories(other, log)
        };
        self.checkpoints
            .iter()
            .filter(|it| is_same_history(LogName::of(&it.checkpoint.origin)))
            .collect()
    }

    /// The newest of these checkpoints. A file of the log `origin` needs a consistency proof from it.
    pub fn kept_checkpoint_for(&self, origin: &str) -> Option<&KeptCheckpoint> {
        let candidates = self.checkpoints_of(origin).into_iter();
        candidates.max_by_key(|it| (LogName::of(&it.checkpoint.origin).number, it.checkpoint.size))
    }

    /// Whether the file lists `presented` as an earlier state of the history of its own checkpoints.
    pub fn lists_as_earlier_state(&self, presented: &Checkpoint) -> bool {
        let Checkpoint { origin, size, root, .. } = presented;
        let number = |origin: &str| LogName::of(origin).number;
        self.kept_checkpoint_for(origin)
            .is_some_and(|it| number(origin) <= number(&it.checkpoint.origin))
            && self.seen_states.contains(&LogStateHash::of(origin, *size, root))
    }

    /// Adds a signed checkpoint. Fails unless one of these keys has signed it.
    pub fn keep_checkpoint(&mut self, note: &str) -> Result<()> {
        let checkpoint = VerifiedCheckpoint::verify(note, self)?.checkpoint().clone();
        self.checkpoints.push(KeptCheckpoint { checkpoint, note: note.to_owned() });
        Ok(())
    }

    /// The same keys without checkpoints and required witnesses, for a caller that judges these itself.
    pub fn without_requirements(&self) -> Cow<'_, VerifierKeys> {
        if self.witnesses_min == 0 && self.checkpoints.is_empty() {
            return Cow::Borrowed(self);
        }
        let keys = self.keys.clone();
        let acceptances = self.acceptances.clone();
        Cow::Owned(VerifierKeys { keys, acceptances, ..VerifierKeys::default() })
    }

    /// Removes the checkpoints for which `keep` is false.
    pub fn retain_checkpoints(&mut self, keep: impl FnMut(&KeptCheckpoint) -> bool) {
        self.checkpoints.retain(keep);
    }

    /// The number of witnesses that must have signed.
    pub fn witnesses_min(&self) -> usize {
        self.witnesses_min
    }

    /// The number of witnesses with a key. A witness can have several keys.
    pub fn witness_count(&self) -> usize {
        let mut names: Vec<&str> = self.witnesses().map(VerifierKey::name).collect();
        names.sort_unstable();
        names.dedup();
        names.len()
    }

    /// Names and types of keys that were skipped because this version does not support their
    /// signature type. Later witnesses may use other types. A note is valid without their signatures
    /// (C2SP signed-note).
    pub fn unsupported_keys(&self) -> &[String] {
        &self.skipped_keys
    }

    /// Adds a key.
    pub fn push(&mut self, key: VerifierKey) -> Result<()> {
        if self.keys.len() >= VERIFIER_KEYS_MAX {
            let limit_name = "the number of verifier keys";
            let key_count = self.keys.len() as u64 + 1;
            return Err(Error::too_large(limit_name, key_count, VERIFIER_KEYS_MAX as u64));
        }
        self.keys.push(key);
        Ok(())
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// All keys.
    pub fn iter(&self) -> impl Iterator<Item = &VerifierKey> {
        self.keys.iter()
    }

    /// The keys that may sign checkpoints of `origin`, with the origin as their name. If a key is
    /// on several lines, the line with the longest name determines up to which size it is trusted.
    pub fn log_keys_for(&self, origin: &str) -> Vec<VerifierKey> {
        self.most_specific_keys(KeyKind::Log, origin)
            .into_iter()
            .filter_map(|key| key.for_origin(origin).ok())
            .collect()
    }

    /// The keys that may sign COSE receipts of `origin`. A key is returned once for each of its
    /// lines, with the name in that line, because a receipt contains the id of one of them. As for
    /// logs, the longest name determines up to which size a key is trusted.
    pub fn cose_keys_for(&self, origin: &str) -> Vec<VerifierKey> {
        let most_specific = self.most_specific_keys(KeyKind::Cose, origin);
        let revoked_after_size = |key: &VerifierKey| {
            most_specific
                .iter()
                .find(|other| other.public_key == key.public_key)
                .and_then(|key| key.revoked_after_size)
        };
        // A key covers the origin that equals its name, and those one level below it.
        let lines = self.keys.iter().filter(|key| key.kind == KeyKind::Cose && key.covers(origin));
        lines
            .map(|key| VerifierKey { revoked_after_size: revoked_after_size(key), ..key.clone() })
            .collect()
    }

    /// The keys of witnesses.
    pub fn witnesses(&self) -> impl Iterator<Item = &VerifierKey> {
        self.keys.iter().filter(|key| key.kind == KeyKind::Witness)
    }

    fn most_specific_keys(&self, kind: KeyKind, origin: &str) -> Vec<&VerifierKey> {
        let mut most_specific: Vec<&VerifierKey> = Vec::new();
        for key in self.keys.iter().filter(|key| key.kind == kind && key.covers(origin)) {
            match most_specific.iter_mut().find(|other| other.public_key == key.public_key) {
                Some(other) if is_more_specific(key, other) => *other = key,
                Some(_) => {}
                None => most_specific.push(key),
            }
        }
        most_specific
    }
}

impl fmt::Display for VerifierKeys {
    /// Writes the lines that [`VerifierKeys::parse`] reads, without keys of unknown types and earlier states.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for key in &self.keys {
            match key.revoked_after_size {
                Some(until) => writeln!(f, "{key} until {until}")?,
                None => writeln!(f, "{key}")?,
            }
        }
        self.acceptances.iter().try_for_each(|acceptance| writeln!(f, "{acceptance}"))?;
        if self.witnesses_min > 0 {
            writeln!(f, "witnesses {}", self.witnesses_min)?;
        }
        self.checkpoints.iter().try_for_each(|pinned| write!(f, "\n{}", pinned.note))
    }
}

/// Whether `key` has the longer name, or the same name and a smaller trusted size.
fn is_more_specific(key: &VerifierKey, other: &VerifierKey) -> bool {
    let until = |key: &VerifierKey| key.revoked_after_size.unwrap_or(u64::MAX);
    (key.name.len(), until(other)) > (other.name.len(), until(key))
}

/// The name and type of a key with an unknown signature type; `None` for any other line.
fn describe_unknown_key(line: &str) -> Option<String> {
    let (name, _, bytes) = split_key_text(line.split_ascii_whitespace().next()?).ok()?;
    let known = [KeyKind::Log, KeyKind::Witness, KeyKind::Cose].map(|kind| kind.type_prefix()[0]);
    let is_known = |kind: u8| kind == ML_DSA_44_TYPE || known.contains(&kind);
    let kind = bytes.first().filter(|kind| !is_known(**kind))?;
    Some(format!("{name} (type {kind:#04x})"))
}

/// The key that `lines` begin with, if a mail program has wrapped it, and its number of lines. The id in a key rules
/// out a wrong join.
fn parse_wrapped_key(lines: &[&str]) -> Option<(VerifierKey, usize)> {
    let mut line_counts = 2..=lines.len().min(WRAPPED_LINES_MAX);
    line_counts.find_map(|count| Some((parse_key_line(&lines[..count].concat()).ok()?, count)))
}

fn parse_key_line(line: &str) -> Result<VerifierKey> {
    let mut words = line.split_ascii_whitespace();
    let key = VerifierKey::parse(words.next().unwrap_or_default())?;
    match (words.next(), words.next(), words.next()) {
        (None, None, None) => Ok(key),
        (Some("until"), Some(size), None) => {
            Ok(key.revoked_after(parse_decimal(size, "the size")?))
        }
        _ => Err(Error::invalid("unexpected text after the key; only `until <size>` is allowed")),
    }
}
