//! Erasing everything about one person. Schemas mark the fields that name the person
//! (`schema/data_subject.rs`). The live collections are searched (`erasure/subjects/search.rs`), and each logs
//! its own erasures. Records that a rule protects are erased when the rule ends (`shard/erasure/postponed.rs`).
//!
//! The call can be repeated at any time, for example after a crash: it then erases what is left. The report is not
//! stored. It follows from the erasure leaves with the same reason, so it is complete after a repetition too.

mod export;
pub(crate) mod identifier;
mod report;
mod search;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use crate::disk::damage::none_if_corrupt;
use crate::document::Timestamp;
use crate::erasure::Eraser;
use crate::erasure::records::check_reason;
use crate::error::Result;
use crate::host::suspension::check_not_cancelled;
use crate::proof::Positions;
use crate::proof::assessment::removals::requested_erasure_reason;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::erasure::postponed::postpone_erasure;
use crate::shard::erasure::removal::finish_erasures;
use crate::shard::read::expired::days_to_us;
use crate::shard::state::{CollectionView, ShardState};
use crate::transaction::{self, ErasureSelection, WriteCaller};

pub use export::{SubjectExport, SubjectRecord};
pub use identifier::SubjectId;
pub(crate) use identifier::normalize_subject;
pub use report::{ErasedFrom, ErasureEntry, SubjectOutcome, SubjectReport};
pub use search::SubjectQuery;
use search::{SearchableCollection, SubjectMatches};

/// Keys whose records one leaf erases.
const KEYS_PER_ERASURE: usize = 10_000;
/// Keys with other revisions that a report lists for one collection.
const REPORTED_KEYS_MAX: usize = 100;

/// The result of an erasure, or of its dry run, in one collection.
struct CollectionOutcome {
    /// The records that a dry run would erase. Empty after a real erasure.
    erasable_positions: Positions,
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
        self.group_handle.check_writable()?;
        check_reason(reason)?;
        let searched_ids = RefCell::new(Vec::new());
        let has_concurrent_revision = Cell::new(false);
        let erased_match_count = Cell::new(0);
        let reason = &requested_erasure_reason(reason);
        let erase = |collection: &SearchableCollection<'_>, matches: &SubjectMatches| {
            let view = collection.view;
            let later_matches = self.erase_matches(collection, query, matches, reason, actor)?;
            has_concurrent_revision.update(|it| it || !later_matches.is_empty());
            let all_matches = matches.positions.iter().chain(later_matches);
            let erased_count = all_matches.filter(|seq| view.collection.is_erased(*seq)).count();
            erased_match_count.update(|count| count + erased_count as u64);
            searched_ids.borrow_mut().push(view.collection.id);
            // An earlier call may have erased the records, and an operator may have put old objects back since.
            let check_archive = || {
                view.collection
                    .ledger
                    .check_no_stale_objects(&view.collection.erasures.load_full().positions)
            };
            let removal_result = finish_erasures(self.shard, view.collection.id);
            let removal_result =
                removal_result.and_then(|it| it.then(check_archive).transpose().map(|_| it));
            // A damaged file is reported by `verify`.
            let is_removed = none_if_corrupt(removal_result)?.unwrap_or(false);
            Ok(CollectionOutcome { erasable_positions: Positions::default(), is_removed })
        };
        let mut report = self.search_and_report(query, reason, false, erase)?;
        // The transactions that have revised a record during the search may have copied its data to other records.
        if has_concurrent_revision.get() {
            searched_ids.take();
            let earlier_revisions = report.earlier_revisions;
            report = self.search_and_report(query, reason, false, erase)?;
            report.found = erased_match_count.get() + report.retained();
            report.earlier_revisions += earlier_revisions;
            report.set_outcome();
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
    pub fn preview_subject_erasure(
        &self,
        query: &SubjectQuery<'_>,
        reason: &str,
    ) -> Result<SubjectReport> {
        self.group_handle.check_open()?;
        self.search_and_report(
            query,
            &requested_erasure_reason(reason),
            true,
            |collection, matches| {
                let keys: Vec<&str> = matches.keys.iter().map(String::as_str).collect();
                let is_match = |seq| Ok(matches.positions.contains(seq));
                let selection = ErasureSelection::Matching(&is_match);
                let planned =
                    transaction::plan_erasure(self.shard, collection.view, &keys, selection)?;
                Ok(CollectionOutcome { erasable_positions: planned, is_removed: false })
            },
        )
    }

    /// Searches each collection, passes its matching records to `process_matches`, and builds the report.
    fn search_and_report(
        &self,
        query: &SubjectQuery<'_>,
        reason: &str,
        is_dry_run: bool,
        process_matches: impl Fn(
            &SearchableCollection<'_>,
            &SubjectMatches,
        ) -> Result<CollectionOutcome>,
    ) -> Result<SubjectReport> {
        query.subject.reject_identifying_reason(reason)?;
        // Waits until the prepared transactions over several shards are decided, because they can add records.
        let state = self.shard.prepared_txn_barrier().wait_for_all()?;
        // A cancelled erasure must not find what its caller has written since.
        check_not_cancelled()?;
        let (searchable_collections, not_searched) = self.searchable_collections(&state, query)?;
        let reason_text = reason.to_owned();
        let collection_patterns = query.collections.to_vec();
        let mut report = SubjectReport {
            reason: reason_text,
            not_searched,
            on: collection_patterns,
            is_dry_run,
            ..SubjectReport::default()
        };
        for collection in searchable_collections {
            let view = collection.view;
            let erased_before = erasures_with_reason(view, reason)?.positions;
            let mut matches = collection.search(query, &erased_before)?;
            if matches.damaged_leaf_count > 0 && !is_dry_run && matches.try_repair_damage(view)? {
                matches = collection.search(query, &erased_before)?;
            }
            let CollectionOutcome { erasable_positions: planned, is_removed } =
                process_matches(&collection, &matches)?;
            let is_retained =
                |seq: &u64| !view.collection.is_erased(*seq) && !planned.contains(*seq);
            let retained: Vec<u64> = matches.positions.iter().filter(is_retained).collect();
            let mut entry = ErasedFrom {
                collection: view.descriptor.name.clone(),
                erasures: erasures_with_reason(view, reason)?.entries,
                retained: retained.len() as u64,
                is_removed: is_removed && matches.damaged_leaf_count == 0,
                erasable: planned.count(),
                retained_until: self.min_retention_end(view, retained.last())?,
                other_case: matches.other_case_count,
                // These records stay, because they name the person only in their key or in a part of a marked field.
                mentions: matches.partial_match_count,
                // These keys name the person and stay in the log, because the collection does not have personal keys.
                lasting_keys: matches.unerasable_key_count,
                authored: matches.authored_count,
                ..ErasedFrom::default()
            };
            for (key, seqs) in &matches.other_revisions {
                let retained_count = seqs.iter().filter(|seq| is_retained(seq)).count() as u64;
                entry.other_revisions += retained_count;
                // These revisions do not name the person. They are erased because they precede an erased revision.
                report.earlier_revisions += seqs.len() as u64 - retained_count;
                let has_capacity = entry.other_revision_keys.len() < REPORTED_KEYS_MAX;
                if retained_count > 0 && has_capacity && !query.subject.occurs_in(key) {
                    entry.other_revision_keys.push(key.clone());
                }
            }
            report.found += matches.positions.count();
            matches.report_damage(view, &mut report.damaged_collections, &mut report.not_searched);
            report.collections.push(entry);
        }
        add_authored_in_unmarked_collections(&state, query, &mut report)?;
        report.made_at = Timestamp::from_micros(self.shard.env.commit_clock.now_us()).to_string();
        report.set_outcome();
        Ok(report)
    }

    /// Erases the records that a search has found, and postpones the erasure of those that a rule protects. Returns the
    /// matching revisions that their keys have got since the search.
    fn erase_matches(
        &self,
        collection: &SearchableCollection<'_>,
        query: &SubjectQuery<'_>,
        matches: &SubjectMatches,
        reason: &str,
        actor: &Actor,
    ) -> Result<BTreeSet<u64>> {
        let view = collection.view;
        // Each update of a busy key copies the person's data to the next revision. Only the key's lock stops this.
        let later_matches = RefCell::new(BTreeSet::new());
        let is_match = |seq| {
            if seq < view.end_seq {
                return Ok(matches.positions.contains(seq));
            }
            check_not_cancelled()?;
            let is_match = collection.is_later_match(query, seq)?;
            later_matches.borrow_mut().extend(is_match.then_some(seq));
            Ok(is_match)
        };
        let keys: Vec<&str> = matches.keys.iter().map(String::as_str).collect();
        for keys in keys.chunks(KEYS_PER_ERASURE) {
            let caller = WriteCaller { actor: actor.clone(), ..WriteCaller::default() };
            let selection = ErasureSelection::Matching(&is_match);
            let locks = self.locks;
            transaction::erase(self.shard, locks, view, keys, selection, reason, caller)?;
        }
        let retained: Vec<u64> =
            matches.positions.iter().filter(|seq| !view.collection.is_erased(*seq)).collect();
        for retained in retained.chunks(KEYS_PER_ERASURE) {
            let admin_op = AdminOp::begin(self.shard)?.with_actor(actor);
            postpone_erasure(&admin_op, view, retained.iter().copied().collect(), reason)?;
        }
        Ok(later_matches.take())
    }

    /// When the minimum age stops protecting the record at `seq`. `None` if it does not protect it now.
    fn min_retention_end(
        &self,
        view: &CollectionView,
        seq: Option<&u64>,
    ) -> Result<Option<String>> {
        let days = view.descriptor.settings.retain_min_days;
        let Some(seq) = seq.filter(|_| days > 0) else { return Ok(None) };
        let end_us =
            view.collection.read_leaf_without_body(*seq)?.time_us.saturating_add(days_to_us(days));
        let end = Timestamp::from_micros(end_us.min(Timestamp::MAX.micros()));
        Ok((end_us > self.shard.env.commit_clock.now_us()).then(|| end.to_string()))
    }
}

/// Adds the followed collections without marks in which the person is the author of revisions.
fn add_authored_in_unmarked_collections(
    state: &ShardState,
    query: &SubjectQuery<'_>,
    report: &mut SubjectReport,
) -> Result<()> {
    for (name, id) in state.ids_by_name.iter().filter(|(name, _)| query.includes_collection(name)) {
        let view = state.live_view(*id).filter(|it| it.descriptor.settings.is_followed());
        let index = report.collections.partition_point(|it| it.collection < *name);
        let is_searched = report.collections.get(index).is_some_and(|it| it.collection == *name);
        let Some(view) = view.filter(|_| !is_searched) else { continue };
        let authored = crate::followed::subjects::count_authored_revisions(view, &query.subject)?;
        if authored > 0 {
            let entry = ErasedFrom {
                collection: name.clone(),
                is_removed: !report.is_dry_run,
                authored,
                ..ErasedFrom::default()
            };
            report.collections.insert(index, entry);
        }
    }
    Ok(())
}

/// The erasures of a collection that name `reason`, and the positions that they have erased.
fn erasures_with_reason(view: &CollectionView, reason: &str) -> Result<LoggedErasures> {
    let mut entries = Vec::new();
    let mut positions = Positions::default();
    for leaf in &view.collection.erasures.load_full().leaves {
        let erasure = view.collection.erasure_at(leaf.seq)?;
        if erasure.reason == reason {
            let time =
                Timestamp::from_micros(view.collection.read_leaf_without_body(leaf.seq)?.time_us)
                    .to_string();
            entries.push(ErasureEntry { seq: leaf.seq, time, records: erasure.records });
            positions.add(&erasure.positions);
        }
    }
    Ok(LoggedErasures { entries, positions })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
