//! An auditor who keeps the last checkpoint of each collection, and compares the database and new receipts with it.

use std::collections::BTreeMap;

use blockdb::proof::{CheckOptions, LogName, VerifierKeys};
use blockdb::{Code, Error, ProveOptions, VerifyOptions, check_with};

use super::{Defence, Refusals, Shown};
use crate::model::key_text;
use crate::outcome::Outcome;

#[derive(Default)]
pub struct Checkpoints {
    notes: BTreeMap<String, String>,
}

/// The first line of a checkpoint is its origin.
fn log_of(note: &str) -> LogName<'_> {
    LogName::of(note.lines().next().unwrap_or_default())
}

impl Defence for Checkpoints {
    fn name(&self) -> &'static str {
        "verify against a checkpoint"
    }

    fn look(&mut self, shown: &Shown<'_>) -> Outcome<Refusals> {
        let db = shown.site.db();
        let keys = VerifierKeys::parse(shown.keys)?;
        shown.each(|name| {
            let collection = db.collection(name);
            let newest = collection.checkpoint()?;
            let since = self.notes.get(name).cloned();
            let options = VerifyOptions {
                collection: Some(name.to_owned()),
                threads: 1,
                verifier_keys: Some(keys.clone()),
                against: since.clone(),
                ..VerifyOptions::default()
            };
            let faults = db.verify(&options, &|_, _| {})?.faults;
            if !faults.is_empty() {
                let whats: Vec<String> = faults.into_iter().map(|fault| fault.what).collect();
                return Ok(Err(Error::new(Code::IntegrityViolation, whats.join("; "))));
            }
            // No proof connects an accepted log with the earlier ones.
            let is_accepted = |note: &String| keys.separates(log_of(note), log_of(&newest));
            let since = since.filter(|note| !is_accepted(note));
            if let Some(entry) = shown.model.and_then(|model| model.logs[name].live().last()) {
                let options = ProveOptions { since: since.clone(), ..ProveOptions::default() };
                let receipt = collection.prove_with(&key_text(entry.key), &options)?;
                let options = CheckOptions { since: since.as_deref(), ..CheckOptions::default() };
                check_with(&receipt, &keys, options)?;
            }
            self.notes.insert(name.to_owned(), newest);
            Ok(Ok(()))
        })
    }
}
