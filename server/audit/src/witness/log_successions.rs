//! The logs that a witness has cosigned under each name. A name has one history ([`blockdb::proof::history`]), so the first
//! checkpoint of a later log must continue the last one of the log before it.

use std::collections::{BTreeSet, HashMap};

use blockdb::Result;
use blockdb::proof::history::{given_up_log_error, replaced_log_error};
use blockdb::proof::{LogName, VerifierKeys};
use blockdb::unstable::system::Mutex;

/// The generations (`LogName::number`) of the cosigned logs of each name. The first log of a name is not
/// listed, because its origin is known.
#[derive(Debug, Default)]
pub struct CosignedLineages(Mutex<HashMap<String, BTreeSet<u64>>>);

impl CosignedLineages {
    /// Records that the log `origin` has a cosigned checkpoint.
    pub fn record(&self, origin: &str) {
        let LogName { name, number } = LogName::of(origin);
        if number > 1 {
            self.0.lock().entry(name.to_owned()).or_default().insert(number);
        }
    }

    /// Returns the log that `log` must continue, if it has no cosigned checkpoint of its own yet. `keys` have the lines with
    /// which the owner of the witness has accepted logs. Fails if a later log has replaced `log`.
    pub fn predecessor<'a>(
        &self,
        log: LogName<'a>,
        keys: &VerifierKeys,
    ) -> Result<Option<LogName<'a>>> {
        // The owner has given a log up by accepting an earlier one instead.
        if keys.has_given_up(log) {
            return Err(given_up_log_error(&log.to_string()));
        }
        if let Some(successor) = keys.successor(log) {
            return Err(replaced_log_error(&log.to_string(), &successor.to_string()));
        }
        let generations_by_name = self.0.lock();
        let generations =
            generations_by_name.get(log.name).into_iter().flatten().rev().copied().chain([1]);
        let mut lineage_logs = generations.map(|number| LogName { number, ..log });
        match lineage_logs.find(|other| !keys.has_given_up(*other)) {
            Some(newest) if newest.number > log.number => {
                Err(replaced_log_error(&log.to_string(), &newest.to_string()))
            }
            newest => Ok(newest.filter(|newest| {
                *newest != log && !keys.accepts_as_separate_histories(*newest, log)
            })),
        }
    }
}
