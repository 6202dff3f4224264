//! An auditor who keeps the last checkpoint of each collection, and compares the database and new receipts
//! with it. A `Defence` is a party that remembers logs. `Refusals` has its messages for refused collections.

use std::collections::BTreeMap;

use blockdb::proof::{CheckOptions, LogName, VerifierKeys};
use blockdb::{Code, Error, ProveOptions, VerifyOptions, check_with};

use super::{DatabaseView, Defence, Refusals};
use crate::check_result::CheckResult;
use crate::model::key_text;

#[derive(Default)]
pub struct CheckpointAuditor {
    last_checkpoints: BTreeMap<String, String>,
}

/// The first line of a checkpoint is its origin.
fn log_name_of(note: &str) -> LogName<'_> {
    LogName::of(note.lines().next().unwrap_or_default())
}

impl Defence for CheckpointAuditor {
    fn name(&self) -> &'static str {
        "verify against a checkpoint"
    }

    fn inspect(&mut self, view: &DatabaseView<'_>) -> CheckResult<Refusals> {
        let db = view.running_db.db();
        let keys = VerifierKeys::parse(view.verifier_keys)?;
        view.check_each_collection(|name| {
            let collection = db.collection(name);
            let newest = collection.checkpoint()?;
            let previous_checkpoint = self.last_checkpoints.get(name).cloned();
            let options = VerifyOptions {
                collection: Some(name.to_owned()),
                threads: 1,
                verifier_keys: Some(keys.clone()),
                against: previous_checkpoint.clone(),
                ..VerifyOptions::default()
            };
            let faults = db.verify(&options, &|_, _| {})?.faults;
            if !faults.is_empty() {
                let descriptions: Vec<String> =
                    faults.into_iter().map(|fault| fault.what).collect();
                return Ok(Err(Error::new(Code::IntegrityViolation, descriptions.join("; "))));
            }
            // No proof connects an accepted log with the earlier ones.
            let is_accepted_as_other_history = |note: &String| {
                keys.accepts_as_separate_histories(log_name_of(note), log_name_of(&newest))
            };
            let since = previous_checkpoint.filter(|note| !is_accepted_as_other_history(note));
            if let Some(entry) =
                view.model.and_then(|model| model.collections[name].live_records().last())
            {
                let options = ProveOptions { since: since.clone(), ..ProveOptions::default() };
                let receipt = collection.prove_with(&key_text(entry.key), &options)?;
                let options = CheckOptions { since: since.as_deref(), ..CheckOptions::default() };
                check_with(&receipt, &keys, options)?;
            }
            self.last_checkpoints.insert(name.to_owned(), newest);
            Ok(Ok(()))
        })
    }
}
