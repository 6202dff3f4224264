//! The logs that a client has seen under each name. A client that has seen a later log knows that the earlier one has
//! ended. If a database presents the earlier log as the current one, it was rolled back.

use std::collections::{BTreeSet, HashMap};

use crate::host::sync::RwLock;
use crate::proof::LogName;

/// The logs of each name.
#[derive(Default)]
pub(super) struct SeenLogs(RwLock<HashMap<String, LogGenerations>>);

/// The logs of one name, guarded by the lock of `SeenLogs`.
#[derive(Default)]
struct LogGenerations {
    /// The numbers of all logs that were seen under this name. A later log has a higher number.
    generations: BTreeSet<u64>,
    /// The highest number of a log that this client has dropped itself, or 0.
    last_dropped_generation: u64,
}

impl SeenLogs {
    /// Records that a log was seen.
    pub fn record(&self, origin: &str) {
        let LogName { name, number } = LogName::of(origin);
        self.0.write().entry(name.to_owned()).or_default().generations.insert(number);
    }

    /// Records that this client has dropped `collection`, and so ended the logs of it that were seen.
    pub fn record_dropped(&self, collection: &str) {
        for (name, logs) in self.0.write().iter_mut() {
            if LogName::of(name).collection() == collection {
                logs.last_dropped_generation = logs.generations.last().copied().unwrap_or(0);
            }
        }
    }

    /// Whether this client has dropped the earlier of two logs of one name, but not the later one.
    pub fn has_drop_between(&self, one: LogName<'_>, other: LogName<'_>) -> bool {
        let last_dropped =
            self.0.read().get(one.name).map_or(0, |logs| logs.last_dropped_generation);
        (one.number <= last_dropped) != (other.number <= last_dropped)
    }

    /// The other logs that were seen with the name of `log`, the newest first.
    pub fn other_generations<'a>(&self, log: LogName<'a>) -> Vec<LogName<'a>> {
        let names = self.0.read();
        let numbers =
            names.get(log.name).into_iter().flat_map(|logs| logs.generations.iter().rev());
        let others = numbers.filter(|number| **number != log.number);
        others.map(|number| LogName { number: *number, ..log }).collect()
    }
}
