//! The logs that a witness accepts, from a file with one log per line:
//!
//! ```text
//! # A key: all logs whose origin is the name of the key, or one level below it. `blockdb verifier-key` prints such lines.
//! blockdb.local/01980000-0000-7000-8000-000000000000+b47e2f55+AQOh…
//! # An origin and a key, for a log whose key has another name.
//! go.sum database tree sum.golang.org+033de0ae+Ac4z…
//! # A log that need not continue the earlier one of its name.
//! accept blockdb.local/01980000-0000-7000-8000-000000000000/orders~2
//! ```

use blockdb::proof::{KeyKind, VerifierKey, VerifierKeys};
use blockdb::{Error, Result};

/// The accepted logs and their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedLogs {
    /// Keys for all origins that they cover.
    keys: VerifierKeys,
    /// Keys for one origin each.
    keys_by_origin: Vec<(String, VerifierKey)>,
}

impl AcceptedLogs {
    /// Parses the text of the file. Errors name the line.
    pub fn parse(text: &str) -> Result<Self> {
        let mut logs = AcceptedLogs::default();
        for (number, line) in text.lines().enumerate() {
            let line = line.trim_start_matches('\u{FEFF}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            logs.add(line).map_err(|error| {
                Error::invalid(format!("line {}: {}", number + 1, error.detail()))
            })?;
        }
        let has_keys = logs.keys.iter().any(|key| key.kind() == KeyKind::Log);
        if has_keys || !logs.keys_by_origin.is_empty() {
            Ok(logs)
        } else {
            Err(Error::invalid("no log found; write the verifier key of a log per line"))
        }
    }

    fn add(&mut self, line: &str) -> Result<()> {
        // Only a key contains a plus sign. The origin before it can begin with any word.
        // A rule is a line `accept ORIGIN` or `witnesses N`.
        if (!line.contains('+') || line.contains('\0')) && self.keys.add_rule(line)? {
            return Ok(());
        }
        let first_word = line.split_whitespace().next();
        let last_word = line.split_whitespace().next_back();
        if let Some(Ok(key)) = first_word.map(VerifierKey::parse) {
            if key.kind() == KeyKind::Witness {
                // Logs can sign with the keys of witnesses too (C2SP tlog-checkpoint).
                self.keys_by_origin.push((key.name().to_owned(), key));
                return Ok(());
            }
            return VerifierKeys::parse(line)?
                .iter()
                .try_for_each(|key| self.keys.push(key.clone()));
        }
        let last_word = last_word.unwrap_or_default();
        let key = VerifierKey::parse(last_word)?;
        if key.kind() == KeyKind::Cose {
            return Err(Error::invalid("a key for COSE receipts does not sign checkpoints"));
        }
        let origin = line.strip_suffix(last_word).unwrap_or_default().trim_end();
        self.keys_by_origin.push((origin.to_owned(), key));
        Ok(())
    }

    /// The keys that may sign checkpoints of `origin`; empty if the log is unknown.
    pub fn keys_for_origin(&self, origin: &str) -> Vec<VerifierKey> {
        let exact_matches = self.keys_by_origin.iter().filter(|(name, _)| name == origin);
        let mut keys = self.keys.log_keys_for(origin);
        keys.extend(exact_matches.map(|(_, key)| key.clone()));
        keys
    }

    /// The keys and accepted logs, if `origin` is a log of a database. `None` if only lines with exactly this origin name the
    /// log: the owner of the witness has then chosen this very log, and a `~` in its origin may mean anything.
    pub fn database_keys(&self, origin: &str) -> Option<&VerifierKeys> {
        let mut keys = self.keys.iter().filter(|key| key.kind() == KeyKind::Log);
        keys.any(|key| key.name() != origin && key.covers(origin)).then_some(&self.keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str =
        "blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4";
    const WITNESS: &str =
        "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";

    #[test]
    fn a_key_accepts_the_logs_below_its_name_or_the_one_that_is_named() {
        let text = format!("# logs\n{KEY} until 9\n\ngo.sum database tree {KEY}\n{WITNESS}\n");
        let logs = AcceptedLogs::parse(&text).unwrap();
        let child_log_keys = logs.keys_for_origin("blockdb.example/orders/2");
        assert_eq!(
            (child_log_keys.len(), child_log_keys[0].name()),
            (1, "blockdb.example/orders/2")
        );
        assert_eq!(child_log_keys[0].trusted_until_size(), Some(9));
        let exact_matches = logs.keys_for_origin("go.sum database tree");
        assert_eq!((exact_matches.len(), exact_matches[0].name()), (1, "blockdb.example/orders"));
        assert_eq!(logs.keys_for_origin("witness.example/w1").len(), 1);
        assert!(logs.keys_for_origin("witness.example/w1/below").is_empty());
        assert!(logs.keys_for_origin("blockdb.example").is_empty());
    }

    #[test]
    fn a_wrong_line_is_named() {
        for text in ["", "# nothing\n"] {
            assert!(AcceptedLogs::parse(text).unwrap_err().detail().contains("no log found"));
        }
        let error = AcceptedLogs::parse(&format!("{KEY}\nlog.example notakey\n")).unwrap_err();
        assert!(error.detail().starts_with("line 2: "), "{error}");
    }
}
