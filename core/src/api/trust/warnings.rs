//! Collects the warnings of verified reads, whose results have no field for an assessment.

use std::collections::BTreeSet;

use super::Trust;
use crate::proof::{Assessment, VerifierKeys};

/// The maximum number of stored warnings. A server chooses parts of their texts, so it could otherwise fill the
/// memory.
const WARNINGS_MAX: usize = 256;

const OPTIONAL_WITNESSES_WARNING: &str = "the witnesses in the verifier keys are not required, so a verified read can return a second history; \
    add the line `witnesses 1` to the keys";

/// The warnings of one handle.
/// The mutex `Trust::warnings` guards them.
#[derive(Default)]
pub(super) struct ProofWarnings {
    /// The warnings that were returned already. They are not repeated.
    reported: BTreeSet<String>,
    /// The warnings since the last `take_warnings`, at most `WARNINGS_MAX`.
    pending: BTreeSet<String>,
}

impl Trust {
    /// Keeps the warnings that `assess` adds.
    pub(crate) fn collect_warnings(&self, assess: impl FnOnce(&mut Assessment, &VerifierKeys)) {
        let mut assessment = Assessment::default();
        assess(&mut assessment, &self.keys);
        for warning in assessment.warnings() {
            let pending = &mut self.warnings.lock().pending;
            if pending.len() < WARNINGS_MAX {
                pending.insert(warning.text.clone());
            }
        }
    }

    /// Returns the warnings that no call has returned yet.
    pub(crate) fn take_warnings(&self) -> Vec<String> {
        let has_optional_witnesses =
            self.keys.witnesses_min() == 0 && self.keys.witnesses().next().is_some();
        let mut warnings = self.warnings.lock();
        let ProofWarnings { reported, pending } = &mut *warnings;
        if reported.len() >= WARNINGS_MAX {
            reported.clear();
        }
        let witness_warning =
            has_optional_witnesses.then(|| OPTIONAL_WITNESSES_WARNING.to_owned()).into_iter();
        witness_warning
            .chain(std::mem::take(pending))
            .filter(|text| reported.insert(text.clone()))
            .collect()
    }
}
