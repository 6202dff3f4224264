//! Judges the leaves of a log by the clock of the auditor, for `verify` and the monitor. It reports each removal, and
//! compares it with the rules that the log had at this leaf.
//!
//! The leaves of erased records need another request. So a [`LogSummary`] only collects facts while leaves arrive, and
//! [`RetentionAuditor::evaluate`] judges them afterwards. A new rule adds its facts to the first, and its
//! [`RetentionEvent`] to the second.

mod cdc_writer;
mod drops;
mod erasures;
mod log_summary;
mod times;
mod verdict;
mod watch_state;

use std::ops::Range;

use self::drops::{adopt_retained_records, judge_drop};
use self::erasures::ErasureFacts;
pub use self::log_summary::LogSummary;
pub(crate) use self::log_summary::{AdminLeaf, is_system};
pub use self::watch_state::{
    CollectionWatch, CollectionWatches, DeferredRemoval, RetentionRules, deferred_removals,
};
use crate::backup::mirror::{BackupMirror, CopiedLog};
use crate::collection::{CollectionId, Descriptor};
use crate::document::Timestamp;
use crate::error::Result;
use crate::maps::audit::MapAuditResult;
use crate::proof::assessment::removals::ENTRIES_MAX;
use crate::proof::assessment::{FUTURE_US_MAX, counted};
use crate::proof::{Leaf, LeafKind, Removals, hash_leaf};

/// Passes the verified leaves of a range of one log to a function, in batches.
pub type ReadLeaves<'a> =
    &'a dyn Fn(Range<u64>, &mut dyn FnMut(Vec<Leaf>) -> Result<()>) -> Result<()>;

const DAY_US: i64 = 86_400_000_000;
/// The errors of its clock that a database accepts at once: for a minimum age, and for expiry
/// (docs/guides/retention.md). A removal that is early by less causes no alarm, and only waits.
const MIN_AGE_TOLERANCE_US: i64 = 2 * DAY_US;
const EXPIRY_TOLERANCE_US: i64 = 30 * DAY_US;

/// Something that the owner of the monitor must learn.
#[derive(Debug, PartialEq, Eq)]
pub enum RetentionEvent {
    /// A removal.
    Removal(String),
    /// The end of a legal hold.
    HoldReleased(String),
    /// A change that lets records expire earlier.
    RetentionShortened(String),
    /// A removal or a write that a rule forbids.
    Violation(String),
    /// Something that the monitor should check and cannot, with its topic.
    Unchecked(&'static str, String),
    /// Something suspicious that does not prevent success, with its topic.
    Suspicious(&'static str, String),
}

/// The result for some leaves of one log. The monitor stores both parts at once.
#[derive(Debug, Default)]
pub struct RetentionFindings {
    /// The monitor's state for each collection.
    pub watches: CollectionWatches,
    /// Each with the name of its collection.
    pub events: Vec<(String, RetentionEvent)>,
}

/// Checks logs against their retention rules, and keeps the state of all collections between rounds.
#[derive(Default)]
pub struct RetentionAuditor {
    /// The monitor's state for each collection.
    pub watches: CollectionWatches,
    /// The time for which the copy keeps all removed documents.
    pub removal_delay_us: i64,
    /// A collection without a watch was created after this time. 0 if that is unknown.
    pub last_listed_us: i64,
}

/// What [`RetentionAuditor::evaluate`] reads.
pub struct AuditInputs<'a> {
    /// The log.
    pub read_leaves: ReadLeaves<'a>,
    /// The copy of a monitor, which has the removed documents.
    pub mirror: Option<&'a BackupMirror>,
    /// The time of the auditor's clock.
    pub now_us: i64,
    /// Gets the number of leaves that the server has sent.
    pub progress: &'a dyn Fn(u64) -> Result<()>,
}

impl RetentionAuditor {
    /// Records a list of all collections, which was requested at `requested_us`. Returns the watches of the new ones.
    pub fn register_collections(
        &mut self,
        ids: impl Iterator<Item = CollectionId>,
        requested_us: i64,
    ) -> CollectionWatches {
        let new_watch = CollectionWatch {
            read_us: std::mem::replace(&mut self.last_listed_us, requested_us),
            ..CollectionWatch::default()
        };
        let ids = ids.map(|id| id.to_string()).filter(|id| !self.watches.contains_key(id));
        let watches: CollectionWatches = ids.map(|id| (id, new_watch.clone())).collect();
        self.watches.extend(watches.clone());
        watches
    }

    /// Returns the first leaf of the log `origin` that is not judged yet. That is 0 if the log does not continue the
    /// judged leaves.
    pub fn resume(
        &mut self,
        id: CollectionId,
        name: &str,
        read: ReadLeaves<'_>,
        origin: &str,
        size: u64,
        is_continued: bool,
    ) -> Result<u64> {
        let read_us = if name.starts_with('_') { 0 } else { self.last_listed_us };
        let watch = self
            .watches
            .entry(id.to_string())
            .or_insert(CollectionWatch { read_us, ..CollectionWatch::default() });
        let mut is_same = is_continued && watch.origin == origin;
        if !is_same && (1..=size).contains(&watch.next_seq) {
            read(watch.next_seq - 1..watch.next_seq, &mut |leaves| {
                is_same = leaves.iter().all(|leaf| hash_leaf(&leaf.encode()) == watch.head);
                Ok(())
            })?;
        }
        if !is_same {
            // The earlier copy can still have the documents.
            let deferred = std::mem::take(&mut watch.waiting);
            let read_us = if watch.next_seq == 0 { watch.read_us } else { 0 };
            *watch = CollectionWatch { waiting: deferred, read_us, ..CollectionWatch::default() };
        }
        origin.clone_into(&mut watch.origin);
        Ok(watch.next_seq)
    }

    /// Judges `summary`, which has the next leaves of a collection. If they reach the end of its log, `read_us` is the
    /// time at which the round has begun. After an error, nothing is remembered.
    pub fn evaluate(
        &mut self,
        id: CollectionId,
        name: &str,
        summary: &LogSummary,
        read_us: Option<i64>,
        inputs: &AuditInputs<'_>,
    ) -> Result<RetentionFindings> {
        let mut watch = self.watches.get(&id.to_string()).cloned().unwrap_or_default();
        let time_events = summary.times.judge(&mut watch, Some(inputs.now_us));
        let mut admin_events = judge_admin_leaves(&mut watch, id, summary, inputs)?;
        admin_events.extend(
            summary
                .judge_writer(name, &mut watch.writer)
                .into_iter()
                .map(RetentionEvent::Violation),
        );
        if !summary.seqs.is_empty() {
            watch.next_seq = summary.seqs.end;
            watch.head = summary.head.unwrap_or(watch.head);
            // A restore can bring a dropped collection back. Its next drop must be judged too.
            watch.is_dropped = false;
            watch.is_purged = false;
        }
        watch.read_us = read_us.unwrap_or(watch.read_us);

        let mut findings = RetentionFindings::default();
        findings.events.extend(
            admin_events.into_iter().chain(time_events).map(|event| (name.to_owned(), event)),
        );
        findings.watches.insert(id.to_string(), watch);
        for leaf in summary.admin_leaves_of(LeafKind::Record) {
            let descriptor = &Descriptor::from_document(&leaf.document()?)?;
            if descriptor.tombstone.is_none() {
                continue;
            }
            let id = descriptor.id.to_string();
            let known_watch = self.watches.get(&id).cloned().unwrap_or_else(|| {
                let rules = RetentionRules {
                    min_days: descriptor.settings.retain_min_days,
                    ..RetentionRules::default()
                };
                CollectionWatch { rules, ..CollectionWatch::default() }
            });
            let watch = findings.watches.entry(id).or_insert(known_watch);
            let mut events = Vec::from_iter(adopt_retained_records(watch, descriptor.id, inputs)?);
            events.extend(judge_drop(watch, leaf, descriptor, inputs)?);
            findings
                .events
                .extend(events.into_iter().map(|event| (descriptor.name.clone(), event)));
        }
        for watch in findings.watches.values_mut() {
            watch.release_due_removals(self.removal_delay_us, inputs.now_us);
        }
        self.watches.extend(findings.watches.clone());
        Ok(findings)
    }
}

/// Tracks the rules through the administrative leaves of `summary`, and compares each erasure with the rules before
/// it.
fn judge_admin_leaves(
    watch: &mut CollectionWatch,
    id: CollectionId,
    summary: &LogSummary,
    inputs: &AuditInputs<'_>,
) -> Result<Vec<RetentionEvent>> {
    let log = inputs.mirror.map(|copy| copy.log(id));
    let mut events = Vec::new();
    let mut removals: Vec<Removals> = Vec::new();
    let mut undecided = 0;
    for leaf in summary.admin_leaves.iter().filter(|it| it.kind != LeafKind::Record) {
        if leaf.kind != LeafKind::Erasure {
            apply_rule_change(watch, leaf, &mut events)?;
            continue;
        }
        let erasure = leaf.erasure()?;
        for erased in watch.ended_holds.values_mut() {
            *erased = erased.saturating_add(erasure.records);
        }
        let erased = ErasureFacts::read(&erasure, &watch.rules, log.as_ref(), inputs)?;
        // A full summary would leave out users and reasons.
        let mut last_summary = removals.pop_if(|it| it.0.len() < ENTRIES_MAX).unwrap_or_default();
        let erased_at = (leaf.time_us, leaf.actor.as_deref());
        last_summary
            .add_erasure(&erasure, erased_at, Some(watch.rules.max_days), |_| erased.youngest_us);
        removals.push(last_summary);
        undecided += erased.undecided_records;
        let (deferred, event) = erased.judge(leaf, &erasure, &watch.rules, watch, inputs.now_us);
        events.extend(event);
        watch.waiting.push(deferred);
    }
    if let Some(leaf) = summary.admin_leaves_of(LeafKind::Incarnation).last() {
        watch.restored = Some(describe_restore(leaf, inputs)?);
    }
    events.splice(
        0..0,
        removals.iter().flat_map(|it| &it.0).map(|it| RetentionEvent::Removal(it.to_string())),
    );
    if undecided > 0 {
        let text =
            format!("{undecided} erased records were not compared with a legal hold, because");
        events.push(match inputs.mirror {
            Some(_) => {
                RetentionEvent::Unchecked("erasures", format!("{text} the copy has never had them"))
            }
            None => RetentionEvent::Suspicious(
                "erasures",
                format!("{text} that needs a monitor with --copy"),
            ),
        });
    }
    Ok(events)
}

/// Follows a leaf that can change the rules, and reports each change that makes an erasure easier.
fn apply_rule_change(
    watch: &mut CollectionWatch,
    leaf: &AdminLeaf,
    events: &mut Vec<RetentionEvent>,
) -> Result<()> {
    let CollectionWatch { rules, ended_holds, .. } = watch;
    let days_before = rules.max_days;
    for hold in rules.apply_leaf(leaf.kind, &leaf.document()?)? {
        let text = format!("the legal hold {hold:?} has ended {}", time_and_actor(leaf));
        events.push(RetentionEvent::HoldReleased(text));
        ended_holds.insert(hold, 0);
    }
    for hold in rules.holds.keys() {
        if let Some(erased @ 1..) = ended_holds.remove(hold) {
            let text = format!(
                "the legal hold {hold:?} was released, and after the erasure of {} it was set again {}",
                counted(erased, "record"),
                time_and_actor(leaf)
            );
            events.push(RetentionEvent::Suspicious("rules", text));
        }
    }
    if leaf.seq > 0 && rules.max_days > 0 && (days_before == 0 || rules.max_days < days_before) {
        let text = format!(
            "records were set to expire after {} {}",
            counted(rules.max_days, "day"),
            time_and_actor(leaf)
        );
        events.push(RetentionEvent::RetentionShortened(text));
    }
    Ok(())
}

/// Says which time the restore with this leaf has cut out of its log.
fn describe_restore(leaf: &AdminLeaf, inputs: &AuditInputs<'_>) -> Result<String> {
    let mut restored_to_us = leaf.time_us;
    (inputs.read_leaves)(leaf.seq.saturating_sub(1)..leaf.seq, &mut |before| {
        restored_to_us = before.last().map_or(restored_to_us, |it| it.time_us);
        Ok(())
    })?;
    Ok(format!(
        "was restored at {} to its state of {}, so any record that was stored between these times is lost",
        timestamp(leaf.time_us),
        timestamp(restored_to_us)
    ))
}

/// Refuses a correct map commitment whose time is after `now_us`. Its answers would claim to be complete up to that
/// time.
pub fn reject_future_commitment(
    finding: MapAuditResult,
    log: &CopiedLog,
    now_us: i64,
) -> Result<MapAuditResult> {
    let MapAuditResult::Valid(audited) = &finding else { return Ok(finding) };
    let leaves = [log.leaf(audited.seq)?, log.leaf(audited.end - 1)?];
    let time_us = leaves.iter().flatten().map(|leaf| leaf.time_us).max().unwrap_or(i64::MAX);
    if !is_future(time_us, now_us) {
        return Ok(finding);
    }
    let time = Timestamp::from_micros(time_us);
    Ok(MapAuditResult::Unchecked(
        audited.seq,
        format!("its time {time} is in the future by this clock"),
    ))
}

/// Whether a time of the server is ahead by more than clocks usually differ.
fn is_future(time_us: i64, now_us: i64) -> bool {
    time_us > now_us.saturating_add(FUTURE_US_MAX)
}

fn add_days(time_us: i64, days: u64) -> i64 {
    time_us.saturating_add(i64::try_from(days).unwrap_or(i64::MAX).saturating_mul(DAY_US))
}

fn too_young_message(days: u64, until_us: i64) -> String {
    format!(
        "records must be kept for {days} days, and so until {}, which this clock has not reached",
        timestamp(until_us)
    )
}

fn time_and_actor(leaf: &AdminLeaf) -> String {
    match &leaf.actor {
        Some(actor) => format!("at {} by {actor:?}", timestamp(leaf.time_us)),
        None => format!("at {} without an authenticated user", timestamp(leaf.time_us)),
    }
}

fn timestamp(time_us: i64) -> Timestamp {
    Timestamp::from_micros(time_us)
}
