//! Checks the content of a collection after writes with unknown outcomes. Acknowledged records must exist exactly once;
//! records with an unknown outcome may exist.

use std::collections::BTreeMap;

use blockdb::{Code, Error};

/// Keys with the number each was written with. No two records have the same number.
#[derive(Debug, Default)]
pub struct InsertOutcomes {
    /// Acknowledged records.
    acknowledged_records: BTreeMap<String, i64>,
    /// Records with an unknown outcome.
    in_doubt: BTreeMap<String, Vec<i64>>,
}

impl InsertOutcomes {
    /// Records the outcome of an insert. Returns an error if that outcome is impossible.
    pub fn record(
        &mut self,
        key: &str,
        number: i64,
        outcome: &Result<(), Error>,
    ) -> Result<(), String> {
        let is_taken = self.acknowledged_records.contains_key(key)
            || self.acknowledged_records.values().any(|taken| *taken == number);
        let may_be_taken = || {
            self.in_doubt.contains_key(key)
                || self.in_doubt.values().flatten().any(|taken| *taken == number)
        };
        match outcome {
            Ok(()) if is_taken => Err(format!("{key} with {number} was inserted twice")),
            Ok(()) => {
                self.acknowledged_records.insert(key.to_owned(), number);
                Ok(())
            }
            Err(error) => match error.code() {
                Code::DuplicateKey if is_taken || may_be_taken() => Ok(()),
                Code::NotLeader | Code::Conflict => Ok(()),
                Code::Timeout => {
                    self.in_doubt.entry(key.to_owned()).or_default().push(number);
                    Ok(())
                }
                _ => Err(format!("insert {key}: {error}")),
            },
        }
    }

    /// How many writes were acknowledged.
    pub fn acknowledged_count(&self) -> usize {
        self.acknowledged_records.len()
    }

    /// Checks the records found, given as key and number.
    pub fn check(&self, found: &BTreeMap<String, i64>) -> Result<(), String> {
        for (key, number) in &self.acknowledged_records {
            if found.get(key) != Some(number) {
                return Err(format!("{key} has {:?} and not {number}", found.get(key)));
            }
        }
        let mut key_by_number = BTreeMap::new();
        for (key, number) in found {
            let is_possible =
                self.in_doubt.get(key).is_some_and(|numbers| numbers.contains(number));
            if !is_possible && self.acknowledged_records.get(key) != Some(number) {
                return Err(format!("{key} with {number} was never written"));
            }
            if let Some(other) = key_by_number.insert(number, key) {
                return Err(format!("{key} and {other} both have the unique number {number}"));
            }
        }
        Ok(())
    }
}
