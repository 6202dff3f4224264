//! Collects the warnings of verified reads, whose results have no field for an assessment.

use std::collections::BTreeSet;

use super::Trust;
use crate::proof::{Assessment, VerifierKeys};

/// The maximum number of stored warnings. A server chooses parts of their texts, so it could otherwise fill the
/// memory.
const REMEMBERED_MAX: usize = 256;

const UNREQUIRED: &str = "the witnesses in the verifier keys are not required, so a verified read can return a second history; \
    add the line `witnesses 1` to the keys";

/// The warnings of one handle.
/// The mutex `Trust::warnings` guards them.
#[derive(Default)]
pub(super) struct Warnings {
    /// The warnings that were returned already. They are not repeated.
    taken: BTreeSet<String>,
    /// The warnings since the last `take_warnings`, at most `WARNINGS_MAX`.
    waiting: BTreeSet<String>,
}

impl Trust {
    /// Keeps the warnings that `assess` adds.
    pub(crate) fn warn(&self, assess: impl FnOnce(&mut Assessment, &VerifierKeys)) {
        let mut assessment = Assessment::default();
        assess(&mut assessment, &self.keys);
        for warning in assessment.warnings() {
            let waiting = &mut self.warnings.lock().waiting;
            if waiting.len() < REMEMBERED_MAX {
                waiting.insert(warning.text.clone());
            }
        }
    }

    /// Returns the warnings that no call has returned yet.
    pub(crate) fn take_warnings(&self) -> Vec<String> {
        let is_unrequired =
            self.keys.witnesses_min() == 0 && self.keys.witnesses().next().is_some();
        let mut warnings = self.warnings.lock();
        let Warnings { taken, waiting } = &mut *warnings;
        if taken.len() >= REMEMBERED_MAX {
            taken.clear();
        }
        let all = is_unrequired.then(|| UNREQUIRED.to_owned()).into_iter();
        all.chain(std::mem::take(waiting)).filter(|text| taken.insert(text.clone())).collect()
    }
}
