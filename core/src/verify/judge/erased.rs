//! Compares the records of one erasure with the minimum age and the legal holds of its time.

use std::collections::BTreeSet;

use super::{
    Act, EXPIRY_ERROR_US, Event, MINIMUM_ERROR_US, Rules, Sources, Waiting, Watch, after, time,
    too_young, when,
};
use crate::backup::mirror::CopiedLog;
use crate::collection::descriptor::Hold;
use crate::error::Result;
use crate::proof::assessment::counted;
use crate::proof::assessment::removals::expiry_days;
use crate::proof::{Erasure, Leaf, LeafKind, Positions};
use crate::query::Filter;

/// One request includes gaps of up to so many leaves between erased records.
const GAP_MAX: u64 = 256;

/// What the rules need to know about the records of one erasure.
#[derive(Default)]
pub(super) struct Erased {
    /// The commit time of the youngest one.
    pub youngest_us: Option<i64>,
    /// The position of the last one.
    last_seq: Option<u64>,
    /// The holds that cover one of them.
    holds: BTreeSet<String>,
    /// The number of records that a hold may cover.
    pub undecided: u64,
}

impl Erased {
    pub fn read(
        erasure: &Erasure,
        rules: &Rules,
        log: Option<&CopiedLog>,
        from: &Sources<'_>,
    ) -> Result<Erased> {
        let mut erased = Erased::default();
        if *rules == Rules::default() {
            return Ok(erased);
        }
        let holds = rules.holds()?.into_iter().map(|hold| Scope::of(hold, log));
        let holds = holds.collect::<Result<Vec<_>>>()?;
        let widened = erasure.positions.runs().iter().map(|(first, last)| (*first, last + GAP_MAX));
        for (first, last) in Positions::from_runs(widened).runs() {
            (from.leaves)(*first..last - GAP_MAX + 1, &mut |leaves| {
                let is_erased =
                    |it: &&Leaf| it.kind == LeafKind::Record && erasure.positions.contains(it.seq);
                for record in leaves.iter().filter(is_erased) {
                    erased.youngest_us = erased.youngest_us.max(Some(record.time_us));
                    erased.last_seq = Some(record.seq);
                    let mut is_undecided = false;
                    for scope in &holds {
                        let covers = scope.covers(record, log)?;
                        erased
                            .holds
                            .extend((covers == Some(true)).then(|| scope.hold.name.clone()));
                        is_undecided |= covers.is_none();
                    }
                    erased.undecided += u64::from(is_undecided);
                }
                (from.progress)(leaves.len() as u64)
            })?;
        }
        Ok(erased)
    }

    /// Returns how long the copy keeps the records, and an event if a rule is broken.
    pub fn judge(
        self,
        leaf: &Act,
        erasure: &Erasure,
        rules: &Rules,
        watch: &Watch,
        now_us: i64,
    ) -> (Waiting, Option<Event>) {
        let end = |days: u64| self.youngest_us.filter(|_| days > 0).map_or(0, |it| after(it, days));
        let min_days = rules.min_days;
        let stated_days = stated_days(leaf, erasure, rules).unwrap_or(0);
        let minimum_us = end(min_days);
        let expiry_us = end(stated_days);
        let written = watch.written_after.iter().rfind(|(seq, _)| Some(*seq) <= self.last_seq);
        let seen_end_us =
            written.filter(|_| min_days > 0).map_or(0, |(_, it)| after(*it, min_days));
        // An honest database can cause these two: by a clock that was behind, and by a restore.
        let doubt = match self.holds.first() {
            Some(hold) => {
                Some(format!("the legal hold {hold:?} from before a restore covers records in it"))
            }
            None => (seen_end_us > now_us + MINIMUM_ERROR_US).then(|| {
                format!(
                    "its records are younger than their commit times; {}",
                    too_young(min_days, seen_end_us)
                )
            }),
        };
        let rule = match self.holds.first().filter(|_| !rules.is_restored) {
            Some(hold) => Some(format!("the legal hold {hold:?} protects records in it")),
            None if minimum_us > now_us + MINIMUM_ERROR_US => Some(too_young(min_days, minimum_us)),
            None if expiry_us > now_us + EXPIRY_ERROR_US => Some(format!(
                "by this clock, its records are not {stated_days} days old before {}",
                time(expiry_us)
            )),
            None => None,
        };
        let waiting = Waiting {
            seq: Some(leaf.seq),
            positions: erasure.positions.runs().to_vec(),
            time_us: leaf.time_us,
            seen_us: now_us,
            until_us: minimum_us.max(expiry_us).max(seen_end_us),
            holds: self.holds.into_iter().collect(),
            has_alarm: rule.is_some() || doubt.is_some(),
        };
        let what = format!(
            "the erasure of {} at seq {}, {}",
            counted(erasure.records, "record"),
            leaf.seq,
            when(leaf)
        );
        let broken = rule.map(|rule| Event::Broken(format!("{what}, breaks a rule: {rule}")));
        let doubtful = doubt
            .map(|doubt| Event::Unchecked("erasures", format!("{what}, is suspicious: {doubt}")));
        (waiting, broken.or(doubtful))
    }
}

/// A legal hold, ready to be compared with records.
struct Scope {
    hold: Hold,
    keys: BTreeSet<Vec<u8>>,
    /// Whether a personal key of the hold is unknown.
    lacks_key: bool,
    filter: Option<Filter>,
}

impl Scope {
    fn of(hold: Hold, log: Option<&CopiedLog>) -> Result<Scope> {
        let mut keys: BTreeSet<_> = hold.keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        let mut lacks_key = false;
        for seq in &hold.seqs {
            let key = personal_key(log, *seq)?;
            lacks_key |= key.is_none();
            keys.extend(key);
        }
        // The log does not show which version has erased a record. All versions protect these matches of `$words`.
        let filter = hold.filter.as_ref().map(Filter::parse).transpose()?;
        let filter = filter.as_ref().map(Filter::with_earlier_words);
        Ok(Scope { hold, keys, lacks_key, filter })
    }

    /// `None` if the answer needs a document that the monitor does not have.
    fn covers(&self, record: &Leaf, log: Option<&CopiedLog>) -> Result<Option<bool>> {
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
        let is_key_unknown = !self.hold.seqs.is_empty() && (self.lacks_key || key.is_none());
        Ok(is_match.filter(|is_match| *is_match || !is_key_unknown))
    }
}

fn personal_key(log: Option<&CopiedLog>, seq: u64) -> Result<Option<Vec<u8>>> {
    let record = log.map(|log| log.record(seq)).transpose()?.flatten();
    Ok(record.and_then(|record| record.key).map(|key| key.to_vec()))
}

/// The age of its records that an expiry states. With another age than that of the rules, it is an ordinary erasure.
fn stated_days(leaf: &Act, erasure: &Erasure, rules: &Rules) -> Option<u64> {
    expiry_days(&erasure.reason).filter(|days| leaf.actor.is_none() && *days == rules.max_days)
}
