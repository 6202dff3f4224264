//! Erasing everything about one person. Schemas mark the fields that name the person
//! (`schema/data_subject.rs`). The live collections are searched (`erasure/subjects/search.rs`), and each logs
//! its own erasures. Records that a rule protects are erased when the rule ends (`shard/erasure/postponed.rs`).
//!
//! The call can be repeated at any time, for example after a crash: it then erases what is left. The report is not
//! stored. It follows from the erasure leaves with the same reason, so it is complete after a repetition too.

mod export;
mod identifier;
mod report;
mod search;

use std::cell::{Cell, RefCell};

use crate::disk::damage::unless_corrupt;
use crate::document::Timestamp;
use crate::erasure::Eraser;
use crate::erasure::records::check_reason;
use crate::error::Result;
use crate::proof::Positions;
use crate::proof::assessment::removals::requested_reason;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::erasure::postponed::postpone;
use crate::shard::erasure::removal::finish_erasures;
use crate::shard::erasure::retention::days_us;
use crate::shard::state::CollectionView;
use crate::transaction::{self, ErasureSelection, WriteCaller};

pub use export::{SubjectExport, SubjectRecord};
pub use identifier::SubjectId;
pub(crate) use identifier::normalize;
pub use report::{ErasedFrom, ErasureEntry, SubjectOutcome, SubjectReport};
use search::SubjectMatches;
pub use search::SubjectQuery;

/// Keys whose records one leaf erases.
const KEYS_PER_ERASURE: usize = 10_000;
/// Keys with other revisions that a report lists for one collection.
const KEYS_LISTED_MAX: usize = 100;

/// The result of an erasure, or of its dry run, in one collection.
struct CollectionOutcome {
    /// The records that a dry run would erase. Empty after a real erasure.
    planned: Positions,
    /// Whether the erased documents are removed from the files.
    is_removed: bool,
}

/// The erasures in the log of a collection that have the same reason.
struct LoggedErasures {
    entries: Vec<ErasureEntry>,
    /// The records that they have erased.
    positions: Positions,
}

impl Eraser<'_> {
    /// Erases all records about a person. Records that a rule protects are counted, and erased when the rule ends.
    pub fn erase_subject(
        &self,
        query: &SubjectQuery<'_>,
        reason: &str,
        actor: &Actor,
    ) -> Result<SubjectReport> {
        self.handle.check_writable()?;
        check_reason(reason)?;
        let searched_ids = RefCell::new(Vec::new());
        let is_revised = Cell::new(false);
        let reason = &requested_reason(reason);
        let erase = |view: &CollectionView, matches: &SubjectMatches| {
            self.erase_matches(view, matches, reason, actor)?;
            is_revised.set(is_revised.get() || self.is_revised(view, matches)?);
            searched_ids.borrow_mut().push(view.collection.id);
            // An earlier call may have erased the records, and an operator may have put old objects back since.
            let check_archive = || {
                view.collection
                    .ledger
                    .check_no_stale_objects(&view.collection.erasures.load_full().positions)
            };
            let removed = finish_erasures(self.shard, view.collection.id);
            let removed = removed.and_then(|it| it.then(check_archive).transpose().map(|_| it));
            // A damaged file is reported by `verify`.
            let is_removed = unless_corrupt(removed)?.unwrap_or(false);
            Ok(CollectionOutcome { planned: Positions::default(), is_removed })
        };
        let mut report = self.report_subject(query, reason, false, erase)?;
        // The erasure may have waited for a transaction that has revised one of the records.
        if is_revised.get() {
            searched_ids.take();
            report = self.report_subject(query, reason, false, erase)?;
        }
        let searched_ids = searched_ids.into_inner();
        if !searched_ids.is_empty()
            && let Some(nodes) = self.unconfirmed_nodes(&searched_ids)?
        {
            let damaged = &report.damaged_collections;
            for entry in &mut report.collections {
                entry.is_removed = nodes.is_empty() && !damaged.contains(&entry.collection);
            }
            report.unconfirmed_nodes = nodes;
        }
        Ok(report)
    }

    /// Returns the report of [`Eraser::erase_subject`] without erasing anything.
    pub fn count_subject(&self, query: &SubjectQuery<'_>, reason: &str) -> Result<SubjectReport> {
        self.handle.check_open()?;
        self.report_subject(query, &requested_reason(reason), true, |view, matches| {
            let keys: Vec<&str> = matches.keys.iter().map(String::as_str).collect();
            let selection = ErasureSelection::Matching(&matches.positions);
            let planned = transaction::plan_erasure(self.shard, view, &keys, selection)?;
            Ok(CollectionOutcome { planned, is_removed: false })
        })
    }

    /// Searches each collection, and passes its records to `handle`. This function returns the positions that it would
    /// erase but has not erased, and whether the erased documents are removed from the files.
    fn report_subject(
        &self,
        query: &SubjectQuery<'_>,
        reason: &str,
        is_dry_run: bool,
        handle: impl Fn(&CollectionView, &SubjectMatches) -> Result<CollectionOutcome>,
    ) -> Result<SubjectReport> {
        query.subject.check_reason(reason)?;
        let state = self.shard.prepared_barrier().wait_for_all()?;
        // A cancelled erasure must not find what its caller has written since.
        crate::host::suspension::check_not_cancelled()?;
        let (marked, not_searched) = self.marked_collections(&state, query)?;
        let reason_text = reason.to_owned();
        let on = query.collections.to_vec();
        let mut report = SubjectReport {
            reason: reason_text,
            not_searched,
            on,
            is_dry_run,
            ..SubjectReport::default()
        };
        for collection in marked {
            let view = collection.view;
            let erased_before = erasures_with_reason(view, reason)?.positions;
            let mut matches = collection.search(query, &erased_before)?;
            if matches.damaged_leaves > 0 && !is_dry_run && matches.correct_errors(view)? {
                matches = collection.search(query, &erased_before)?;
            }
            let CollectionOutcome { planned, is_removed } = handle(view, &matches)?;
            let is_retained =
                |seq: &u64| !view.collection.is_erased(*seq) && !planned.contains(*seq);
            let retained: Vec<u64> = matches.positions.iter().filter(is_retained).collect();
            let mut entry = ErasedFrom {
                collection: view.descriptor.name.clone(),
                erasures: erasures_with_reason(view, reason)?.entries,
                retained: retained.len() as u64,
                is_removed: is_removed && matches.damaged_leaves == 0,
                erasable: planned.count(),
                retained_until: self.min_retention_end(view, retained.last())?,
                other_case: matches.other_case,
                mentions: matches.mentions,
                lasting_keys: matches.unerasable_keys,
                ..ErasedFrom::default()
            };
            for (key, seqs) in &matches.other_revisions {
                let retained_count = seqs.iter().filter(|seq| is_retained(seq)).count() as u64;
                entry.other_revisions += retained_count;
                report.earlier_revisions += seqs.len() as u64 - retained_count;
                let has_capacity = entry.other_revision_keys.len() < KEYS_LISTED_MAX;
                if retained_count > 0 && has_capacity && !query.subject.occurs_in(key) {
                    entry.other_revision_keys.push(key.clone());
                }
            }
            report.found += matches.positions.count();
            matches.report_damage(view, &mut report.damaged_collections, &mut report.not_searched);
            report.collections.push(entry);
        }
        report.made_at = Timestamp::from_micros(self.shard.env.commit_clock.now_us()).to_string();
        report.set_outcome();
        Ok(report)
    }

    /// Erases the records that a search has found, and postpones the erasure of those that a rule protects.
    fn erase_matches(
        &self,
        view: &CollectionView,
        matches: &SubjectMatches,
        reason: &str,
        actor: &Actor,
    ) -> Result<()> {
        let keys: Vec<&str> = matches.keys.iter().map(String::as_str).collect();
        for keys in keys.chunks(KEYS_PER_ERASURE) {
            let caller = WriteCaller { actor: actor.clone(), ..WriteCaller::default() };
            let selection = ErasureSelection::Matching(&matches.positions);
            let locks = self.locks;
            transaction::erase(self.shard, locks, view, keys, selection, reason, caller)?;
        }
        let retained: Vec<u64> =
            matches.positions.iter().filter(|seq| !view.collection.is_erased(*seq)).collect();
        for retained in retained.chunks(KEYS_PER_ERASURE) {
            let admin_op = AdminOp::begin(self.shard)?.with_actor(actor);
            postpone(&admin_op, view, retained.iter().copied().collect(), reason)?;
        }
        Ok(())
    }

    /// Whether a key that was found has got a revision since `view`.
    fn is_revised(&self, view: &CollectionView, matches: &SubjectMatches) -> Result<bool> {
        let state = self.shard.snapshot();
        let current_view = state
            .collections
            .get(&view.collection.id)
            .filter(|it| it.descriptor.settings.revisions);
        let Some(current_view) = current_view else { return Ok(false) };
        for key in &matches.keys {
            if current_view
                .collection
                .newest_revision(key.as_bytes(), current_view.end_seq)?
                .is_some_and(|it| it.seq >= view.end_seq)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// When the minimum age stops protecting the record at `seq`. `None` if it does not protect it now.
    fn min_retention_end(
        &self,
        view: &CollectionView,
        seq: Option<&u64>,
    ) -> Result<Option<String>> {
        let days = view.descriptor.settings.retain_min_days;
        let Some(seq) = seq.filter(|_| days > 0) else { return Ok(None) };
        let end_us = view.collection.read_leaf(*seq)?.time_us.saturating_add(days_us(days));
        let end = Timestamp::from_micros(end_us.min(Timestamp::MAX.micros()));
        Ok((end_us > self.shard.env.commit_clock.now_us()).then(|| end.to_string()))
    }
}

/// The erasures of a collection that name `reason`, and the positions that they have erased.
fn erasures_with_reason(view: &CollectionView, reason: &str) -> Result<LoggedErasures> {
    let mut entries = Vec::new();
    let mut positions = Positions::default();
    for leaf in &view.collection.erasures.load_full().leaves {
        let erasure = view.collection.erasure_at(leaf.seq)?;
        if erasure.reason == reason {
            let time =
                Timestamp::from_micros(view.collection.read_leaf(leaf.seq)?.time_us).to_string();
            entries.push(ErasureEntry { seq: leaf.seq, time, records: erasure.records });
            positions.add(&erasure.positions);
        }
    }
    Ok(LoggedErasures { entries, positions })
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
