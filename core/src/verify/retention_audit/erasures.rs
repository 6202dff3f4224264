//! Compares the records of one erasure with the minimum age and the legal holds of its time. The *copy* is
//! the backup that a monitor keeps.

use std::collections::BTreeSet;

use super::{
    AdminLeaf, AuditInputs, CollectionAuditState, DeferredRemoval, EXPIRY_TOLERANCE_US,
    MIN_AGE_TOLERANCE_US, RetentionEvent, RetentionEventKind, RetentionRules, add_days,
    format_time_and_actor, to_timestamp, too_young_message,
};
use crate::backup::mirror::MirroredLogReader;
use crate::collection::descriptor::LegalHold;
use crate::error::Result;
use crate::proof::assessment::count_with_noun;
use crate::proof::assessment::removals::days_in_expiry_reason;
use crate::proof::{Erasure, Leaf, LeafKind, Positions};
use crate::query::Filter;

/// One request includes gaps of up to so many leaves between erased records.
const GAP_LEAVES_MAX: u64 = 256;

/// What the rules need to know about the records of one erasure.
#[derive(Default)]
pub(super) struct ErasedRecordsSummary {
    /// The commit time of the youngest one.
    pub youngest_us: Option<i64>,
    /// The position of the last one.
    last_seq: Option<u64>,
    /// The holds that cover one of them.
    covering_hold_names: BTreeSet<String>,
    /// The number of records that a hold may cover.
    pub hold_undecided_count: u64,
}

impl ErasedRecordsSummary {
    pub fn read(
        erasure: &Erasure,
        rules: &RetentionRules,
        log: Option<&MirroredLogReader>,
        inputs: &AuditInputs<'_>,
    ) -> Result<ErasedRecordsSummary> {
        let mut summary = ErasedRecordsSummary::default();
        if *rules == RetentionRules::default() {
            return Ok(summary);
        }
        let holds = rules.holds()?.into_iter().map(|hold| HoldMatcher::new(hold, log));
        let holds = holds.collect::<Result<Vec<_>>>()?;
        let widened_runs =
            erasure.positions.runs().iter().map(|(first, last)| (*first, last + GAP_LEAVES_MAX));
        for (first, last) in Positions::from_runs(widened_runs).runs() {
            (inputs.read_leaves)(*first..last - GAP_LEAVES_MAX + 1, &mut |leaves| {
                let is_erased =
                    |it: &&Leaf| it.kind == LeafKind::Record && erasure.positions.contains(it.seq);
                for record in leaves.iter().filter(is_erased) {
                    summary.youngest_us = summary.youngest_us.max(Some(record.time_us));
                    summary.last_seq = Some(record.seq);
                    let mut is_undecided = false;
                    for matcher in &holds {
                        let covers = matcher.covers(record, log)?;
                        summary
                            .covering_hold_names
                            .extend((covers == Some(true)).then(|| matcher.hold.name.clone()));
                        is_undecided |= covers.is_none();
                    }
                    summary.hold_undecided_count += u64::from(is_undecided);
                }
                (inputs.progress)(leaves.len() as u64)
            })?;
        }
        Ok(summary)
    }

    /// Returns how long the copy keeps the records, and an event if a rule is broken.
    pub fn audit(
        self,
        leaf: &AdminLeaf,
        erasure: &Erasure,
        rules: &RetentionRules,
        audit_state: &CollectionAuditState,
        now_us: i64,
    ) -> (DeferredRemoval, Option<RetentionEvent>) {
        let protected_until =
            |days: u64| self.youngest_us.filter(|_| days > 0).map_or(0, |it| add_days(it, days));
        let min_days = rules.min_days;
        let claimed_days = claimed_expiry_days(leaf, erasure, rules).unwrap_or(0);
        let min_age_reached_us = protected_until(min_days);
        let expires_at_us = protected_until(claimed_days);
        let write_time_bound =
            audit_state.write_time_bounds.iter().rfind(|(seq, _)| Some(*seq) <= self.last_seq);
        let observed_min_age_reached_us =
            write_time_bound.filter(|_| min_days > 0).map_or(0, |(_, it)| add_days(*it, min_days));
        // An honest database can cause these two: by a clock that was behind, and by a restore.
        let suspicion = match self.covering_hold_names.first() {
            Some(hold) => {
                Some(format!("the legal hold {hold:?} from before a restore covers records in it"))
            }
            None => (observed_min_age_reached_us > now_us + MIN_AGE_TOLERANCE_US).then(|| {
                format!(
                    "its records are younger than their commit times; {}",
                    too_young_message(min_days, observed_min_age_reached_us)
                )
            }),
        };
        let violation =
            match self.covering_hold_names.first().filter(|_| !rules.holds_predate_restore) {
                Some(hold) => Some(format!("the legal hold {hold:?} protects records in it")),
                None if min_age_reached_us > now_us + MIN_AGE_TOLERANCE_US => {
                    Some(too_young_message(min_days, min_age_reached_us))
                }
                None if expires_at_us > now_us + EXPIRY_TOLERANCE_US => Some(format!(
                    "by this clock, its records are not {claimed_days} days old before {}",
                    to_timestamp(expires_at_us)
                )),
                None => None,
            };
        let removal = DeferredRemoval {
            seq: Some(leaf.seq),
            positions: erasure.positions.runs().to_vec(),
            time_us: leaf.time_us,
            seen_us: now_us,
            keep_until_us: min_age_reached_us.max(expires_at_us).max(observed_min_age_reached_us),
            holds: self.covering_hold_names.into_iter().collect(),
            has_alarm: violation.is_some() || suspicion.is_some(),
        };
        let description = format!(
            "the erasure of {} at seq {}, {}",
            count_with_noun(erasure.records, "record"),
            leaf.seq,
            format_time_and_actor(leaf)
        );
        let violation_event = violation.map(|violation| {
            let text = format!("{description}, breaks a rule: {violation}");
            RetentionEvent::at_leaf(RetentionEventKind::Violation, "violation", leaf, text)
        });
        let suspicion_event = suspicion.map(|suspicion| {
            let text = format!("{description}, is suspicious: {suspicion}");
            RetentionEvent::at_leaf(RetentionEventKind::SuspiciousRemoval, "suspicion", leaf, text)
        });
        (removal, violation_event.or(suspicion_event))
    }
}

/// A legal hold, ready to be compared with records.
struct HoldMatcher {
    hold: LegalHold,
    keys: BTreeSet<Vec<u8>>,
    /// Whether a personal key of the hold is unknown.
    has_unknown_key: bool,
    filter: Option<Filter>,
}

impl HoldMatcher {
    fn new(hold: LegalHold, log: Option<&MirroredLogReader>) -> Result<HoldMatcher> {
        let mut keys: BTreeSet<_> = hold.keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let mut has_unknown_key = false;
        // A hold names personal keys by the sequence numbers of their records.
        for seq in &hold.seqs {
            let key = personal_key(log, *seq)?;
            has_unknown_key |= key.is_none();
            keys.extend(key);
        }
        // The log does not show which version has erased a record. All versions protect these matches of `$words`.
        let filter = hold.filter.as_ref().map(Filter::parse).transpose()?;
        let filter = filter.as_ref().map(Filter::with_legacy_words);
        Ok(HoldMatcher { hold, keys, has_unknown_key, filter })
    }

    /// `None` if the answer needs a document that the monitor does not have.
    fn covers(&self, record: &Leaf, log: Option<&MirroredLogReader>) -> Result<Option<bool>> {
        let key = record
            .key
            .clone()
            .map_or_else(|| personal_key(log, record.seq), |key| Ok(Some(key)))?;
        let has_key = key.as_ref().is_some_and(|key| self.keys.contains(key));
        if has_key || self.hold.covers_all() || self.hold.seqs.contains(&record.seq) {
            return Ok(Some(true));
        }
        let is_match = match (&self.filter, log) {
            (Some(filter), Some(log)) => log.is_match(record.seq, filter)?,
            (Some(_), None) => None,
            (None, _) => Some(false),
        };
        let is_key_unknown = !self.hold.seqs.is_empty() && (self.has_unknown_key || key.is_none());
        Ok(is_match.filter(|is_match| *is_match || !is_key_unknown))
    }
}

fn personal_key(log: Option<&MirroredLogReader>, seq: u64) -> Result<Option<Vec<u8>>> {
    let record = log.map(|log| log.record(seq)).transpose()?.flatten();
    Ok(record.and_then(|record| record.key).map(|key| key.to_vec()))
}

/// The age of its records that an expiry states. With another age than that of the rules, it is an ordinary erasure.
fn claimed_expiry_days(leaf: &AdminLeaf, erasure: &Erasure, rules: &RetentionRules) -> Option<u64> {
    days_in_expiry_reason(&erasure.reason)
        .filter(|days| leaf.actor.is_none() && *days == rules.max_days)
}
