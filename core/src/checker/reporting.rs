//! Reports which collections a run has read, and why it could not read the others.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Followed, SERVER, SignedLog, is_hidden};
use crate::api::engine::Progress;
use crate::collection::{CollectionId, Descriptor, SYSTEM_NAME, Status};
use crate::document::Timestamp;
use crate::error::{Code, Reason, Result};
use crate::proof::{Checkpoint, LeafKind, Standing, VerifiedCheckpoint};
use crate::sorting::ColdSort;
use crate::verify::claims::{Held, KEYS};
use crate::verify::judge::{Act, Tally};
use crate::verify::{Fault, Interrupted, VerifyReport};

/// What a run has learned about the collections.
#[derive(Default)]
pub(super) struct Found {
    /// The collections on which it reports.
    pub asked: BTreeSet<String>,
    /// The checkpoints of the logs that were read.
    pub signed: Vec<(String, Checkpoint)>,
    /// The collections that are live by the signed system collections.
    pub live: BTreeSet<String>,
    /// A sentence about each name that was dropped.
    pub dropped: BTreeMap<String, String>,
    /// The number of leaves in the logs that were read.
    pub done: u64,
    /// The number of leaves in all logs of the run.
    pub total: u64,
}

impl Checker<'_> {
    /// Verifies one collection, and reports why if that is impossible.
    pub(super) fn read(
        &self,
        name: &str,
        followed: Option<Followed>,
        found: &mut Found,
        report: &mut VerifyReport,
        progress: Progress<'_>,
    ) -> Result<()> {
        let held = || self.held.iter().filter(|it| it.collection() == name);
        if report.interrupted.is_some() {
            report
                .not_checked
                .push(format!("{name}: the run was interrupted before this collection"));
            return Ok(());
        }
        if self.keys.leave_out(name) {
            report.assessment.mention(
                "signature",
                Standing::Open,
                format!("{name:?} was not read: no verifier key covers it"),
            );
            return Ok(());
        }
        let followed = match followed {
            Some(followed) => Ok(Some(followed)),
            None => self
                .signed(name, report)
                .map(|log| log.map(|log| Followed { log, new: Tally::new(name) })),
        };
        let read = followed.and_then(|followed| {
            let Some(Followed { log, new }) = followed else { return Ok(()) };
            let tally = self.collection(&log, new, report, &found.progress(&log, progress))?;
            found.done += log.checkpoint().size;
            found.signed.push((name.to_owned(), log.checkpoint().clone()));
            found.note_described(&tally, report)
        });
        // Decide whether an error is a fault, a gap in the report, or the end of the run.
        let Err(error) = read else { return Ok(()) };
        let is_named = self.options.collection.is_some();
        match error.code() {
            _ if self.options.stopped() => {
                let from_block = self.options.from_block.unwrap_or(0);
                report.interrupted = Some(Interrupted { collection: name.to_owned(), from_block });
            }
            Code::IntegrityViolation | Code::Corrupt => {
                let collection = Some(name.to_owned());
                let reason = error.reason();
                report.faults.push(Fault {
                    collection,
                    reason,
                    ..Fault::new(SERVER, error.detail_with_place())
                });
            }
            _ if is_named && held().next().is_none() => return Err(error),
            // Only a user with the permission `audit` sees the reserved collections.
            _ if is_hidden(&error) && name.starts_with('_') && held().next().is_none() => {
                let text = format!(
                    "{name:?} was not read, so hidden and dropped collections can go unnoticed: {}",
                    error.detail()
                );
                report.assessment.mention("records", Standing::Open, text);
            }
            Code::CollectionNotFound if held().next().is_some() && !found.live.contains(name) => {
                match found.dropped.get(name) {
                    Some(dropped) => {
                        let what = format!(
                            "{dropped}, and a server does not send such a log; verify its folder or a backup"
                        );
                        report.note_not_compared(name, what, false);
                    }
                    // Only a system collection shows that it was not dropped.
                    None if found.signed.iter().any(|(name, _)| name == SYSTEM_NAME) => {
                        report.faults.extend(held().map(Held::missing))
                    }
                    None => report.note_not_compared(
                        name,
                        "the server does not show this collection".to_owned(),
                        false,
                    ),
                }
            }
            // The user may be limited to other collections.
            Code::PermissionDenied
                if held().next().is_none()
                    && self.db.collections(name)?.iter().all(|it| it.name != name) =>
            {
                report.assessment.mention(
                    "records",
                    Standing::Open,
                    format!("{name:?} was not read: {}", error.detail()),
                );
            }
            _ => {
                let mut what = format!("its log could not be read: {}", error.detail());
                if is_hidden(&error) && held().next().is_some() {
                    what +=
                        "; if your token is only for some collections, keep only their checkpoints";
                }
                report.note_not_compared(name, what, false)
            }
        }
        Ok(())
    }

    /// A new checkpoint of a collection. Adds a fault and returns `None` if the keys have not signed it.
    fn signed(&self, name: &str, report: &mut VerifyReport) -> Result<Option<SignedLog>> {
        let note = self.db.collection(name).checkpoint()?;
        if let Err(error) = VerifiedCheckpoint::verify(&note, self.db.trust.keys()) {
            let fault = Fault::new(KEYS, format!("invalid signature: {}", error.detail()));
            report.faults.push(Fault {
                collection: Some(name.to_owned()),
                reason: Some(Reason::InvalidSignature),
                ..fault
            });
            return Ok(None);
        }
        report.assess_note(self.options, &note);
        let observed = self.db.collection(name).observe(&note)?;
        Ok(Some(SignedLog { db: self.db.clone(), name: name.to_owned(), observed }))
    }
}

impl Found {
    /// Turns the number of leaves that were read of the next `log` into the progress of the run.
    pub fn progress<'p>(&self, log: &SignedLog, progress: Progress<'p>) -> impl Fn(u64) + use<'p> {
        let done = self.done;
        let total = self.total.max(done.saturating_add(log.checkpoint().size));
        move |read| progress(done + read, total)
    }

    /// Ends the report.
    pub fn finish(&self, report: &mut VerifyReport) {
        let is_of_user = |name: &String| !name.starts_with('_');
        let lacks_all = self.asked.iter().any(is_of_user)
            && !self.signed.iter().any(|(name, _)| is_of_user(name));
        if (self.signed.is_empty() || lacks_all) && report.is_clean() {
            report.note_not_compared(SERVER, "no collection could be read".to_owned(), false);
        }
        report.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        let rest = "the tables, indexes and dropped collections of the server, which only the server itself can read and verify";
        report.not_checked.push(rest.to_owned());
    }

    /// Notes the collections that a system collection describes, each by the first descriptor of its present state.
    fn note_described(&mut self, tally: &Tally, report: &mut VerifyReport) -> Result<()> {
        let mut described: BTreeMap<CollectionId, (Descriptor, &Act)> = BTreeMap::new();
        for act in tally.acts_of(LeafKind::Record) {
            let it = Descriptor::from_document(&act.document()?)?;
            if described.get(&it.id).is_none_or(|(known, _)| known.status != it.status) {
                described.insert(it.id, (it, act));
            }
        }
        described.into_values().for_each(|(it, act)| self.note(it, act, report));
        Ok(())
    }

    /// Notes the last state of a collection in a system collection.
    fn note(&mut self, it: Descriptor, act: &Act, report: &mut VerifyReport) {
        let Descriptor { name, status, tombstone, .. } = it;
        if status == Status::Live {
            self.live.insert(name);
        } else if matches!(status, Status::Dropped | Status::Purged) {
            let by = act.actor.as_ref().map(|actor| format!(" by {actor:?}")).unwrap_or_default();
            let at = Timestamp::from_micros(act.time_us);
            let verb = status.as_str();
            let size = tombstone.map_or(0, |it| it.size);
            let text = format!(
                "the collection {name:?} was {verb} at {at}{by}, with {size} entries in its log"
            );
            report.assessment.mention("drops", Standing::Open, text.as_str());
            self.dropped.insert(name, text);
        }
    }
}
