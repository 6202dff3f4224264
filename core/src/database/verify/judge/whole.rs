//! Judges a whole log for `verify`, as a monitor does in its first round.

use bytes::Bytes;

use super::{Event, Judge, ReadLeaves, Sources, Watches, describe_replacement};
use crate::collection::CollectionId;
use crate::error::Result;
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{Assessment, Leaf, LeafKind, LogName, Standing, VerifierKeys};

/// The leaves of a log that set rules, erase records or mark a restore, each with its body.
#[derive(Default)]
pub(crate) struct Acts(pub Vec<(Leaf, Bytes)>);

impl Acts {
    /// Whether the judge needs such a leaf.
    pub fn needs(kind: LeafKind, body: &Bytes) -> bool {
        matches!(kind, LeafKind::Erasure | LeafKind::Incarnation)
            || max_days_of(kind, body).is_some()
    }

    /// Adds the broken rules, the ended holds and the last restore of the log `origin` to `verdict`.
    pub fn judge(
        &self,
        origin: &str,
        keys: &VerifierKeys,
        leaves: ReadLeaves<'_>,
        now_us: i64,
        verdict: &mut Assessment,
    ) -> Result<()> {
        let log = LogName::of(origin);
        let name = log.collection();
        // The rules are only known from the first leaf on.
        let Some((first, _)) = self.0.first().filter(|(leaf, _)| leaf.seq == 0) else {
            return Ok(());
        };
        let id = CollectionId(first.collection);
        let mut judge = Judge { watches: Watches::new(), delay_us: 0, listed_us: 0 };
        let mut reading = judge.begin(id, name);
        self.0.iter().try_for_each(|(leaf, body)| reading.note(leaf, Some(body)))?;
        let judged = judge
            .conclude(reading, &Sources { leaves, copy: None, now_us, progress: &|_| Ok(()) })?;

        for (_, event) in judged.events {
            match event {
                // The report lists the removals, and checks the times of all records.
                Event::Happened(_) | Event::Doubtful("time", _) => {}
                Event::Broken(text) => {
                    verdict.mention("rules", Standing::Failed, format!("{name}: {text}"))
                }
                Event::Unchecked(_, text) | Event::Doubtful("rules", text) => {
                    verdict.mention("rules", Standing::Open, format!("{name}: {text}"))
                }
                Event::Released(text) | Event::Shortened(text) => {
                    verdict.limit("retention", Standing::Proven, format!("{name}: {text}"))
                }
                Event::Doubtful(_, text) => {
                    verdict.limit("retention", Standing::Open, format!("{name}: {text}"))
                }
            }
        }
        let watch = &judged.watches[&id.to_string()];
        if log.number > 1 && !name.starts_with('_') {
            let is_accepted = keys.separates(LogName { number: log.number - 1, ..log }, log);
            let add = if is_accepted { Assessment::limit } else { Assessment::mention };
            add(verdict, "restores", Standing::Open, describe_replacement(name, watch));
        }
        Ok(())
    }
}
