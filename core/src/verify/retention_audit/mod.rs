//! Judges the leaves of a log by the clock of the auditor, for `verify` and the monitor. It reports each removal, and
//! compares it with the rules that the log had at this leaf.
//!
//! The leaves of erased records need another request. So a [`LogSummary`] only collects facts while leaves arrive, and
//! [`RetentionAuditor::evaluate`] judges them afterwards. A new rule adds its facts to the first, and its
//! [`RetentionEvent`] to the second.

mod audit_state;
mod drops;
mod erasures;
mod event;
pub(crate) mod log_summary;
mod restores;
mod times;
mod verdict;

use std::ops::Range;

use self::audit_state::RetentionShortening;
pub use self::audit_state::{
    CollectionAuditState, CollectionAuditStates, DeferredRemoval, RetentionRules, deferred_removals,
};
use self::drops::{adopt_retained_records, audit_drop};
use self::erasures::ErasedRecordsSummary;
pub use self::event::{ErasureEntry, RetentionEvent, RetentionEventKind};
pub use self::log_summary::LogSummary;
pub(crate) use self::log_summary::{AdminLeaf, is_system_collection};
use self::restores::restore_event;
use crate::backup::mirror::{BackupMirror, MirroredLogReader};
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::document::Timestamp;
use crate::error::Result;
use crate::maps::audit::MapAuditResult;
use crate::proof::assessment::removals::ENTRIES_MAX;
use crate::proof::assessment::{FUTURE_US_MAX, count_with_noun};
use crate::proof::{Leaf, LeafKind, RemovalKind, Removals, hash_leaf};

/// Passes the verified leaves of a range of one log to a function, in batches.
pub type LeafBatchReader<'a> =
    &'a dyn Fn(Range<u64>, &mut dyn FnMut(Vec<Leaf>) -> Result<()>) -> Result<()>;

const DAY_US: i64 = 86_400_000_000;
/// The errors of its clock that a database accepts at once: for a minimum age, and for expiry
/// (docs/guides/retention.md). A removal that is early by less causes no alarm, and only waits.
const MIN_AGE_TOLERANCE_US: i64 = 2 * DAY_US;
const EXPIRY_TOLERANCE_US: i64 = 30 * DAY_US;

/// The result for some leaves of one log. The monitor stores both parts at once.
#[derive(Debug, Default)]
pub struct RetentionFindings {
    /// The monitor's state for each collection.
    pub audit_states: CollectionAuditStates,
    /// Each with the name of its collection.
    pub events: Vec<(String, RetentionEvent)>,
}

/// Checks logs against their retention rules, and keeps the state of all collections between rounds.
#[derive(Default)]
pub struct RetentionAuditor {
    /// The monitor's state for each collection.
    pub audit_states: CollectionAuditStates,
    /// The time for which the copy keeps all removed documents.
    pub removal_delay_us: i64,
    /// A collection without a state was created after this time. 0 if that is unknown.
    pub last_listed_us: i64,
}

/// What [`RetentionAuditor::evaluate`] reads.
pub struct AuditInputs<'a> {
    /// The log.
    pub read_leaves: LeafBatchReader<'a>,
    /// The *copy*: the backup that a monitor keeps, which has the removed documents.
    pub mirror: Option<&'a BackupMirror>,
    /// The time of the auditor's clock.
    pub now_us: i64,
    /// Gets the number of leaves that the server has sent.
    pub progress: &'a dyn Fn(u64) -> Result<()>,
}

impl RetentionAuditor {
    /// Records a list of all collections, which was requested at `requested_us`. Returns the states of the new
    /// ones.
    pub fn register_collections(
        &mut self,
        ids: impl Iterator<Item = CollectionId>,
        requested_us: i64,
    ) -> CollectionAuditStates {
        let new_state = CollectionAuditState {
            last_full_read_us: std::mem::replace(&mut self.last_listed_us, requested_us),
            ..CollectionAuditState::default()
        };
        let ids = ids.map(|id| id.to_string()).filter(|id| !self.audit_states.contains_key(id));
        let new_states: CollectionAuditStates = ids.map(|id| (id, new_state.clone())).collect();
        self.audit_states.extend(new_states.clone());
        new_states
    }

    /// Returns the first leaf of the log `origin` that is not judged yet. That is 0 if the log does not continue the
    /// judged leaves.
    pub fn resume(
        &mut self,
        id: CollectionId,
        name: &str,
        read_leaves: LeafBatchReader<'_>,
        origin: &str,
        leaf_count: u64,
        is_continued: bool,
    ) -> Result<u64> {
        let last_full_read_us = if name.starts_with('_') { 0 } else { self.last_listed_us };
        let audit_state = self.audit_states.entry(id.to_string()).or_insert(CollectionAuditState {
            last_full_read_us,
            ..CollectionAuditState::default()
        });
        let mut is_same_log = is_continued && audit_state.origin == origin;
        if !is_same_log && (1..=leaf_count).contains(&audit_state.next_seq) {
            read_leaves(audit_state.next_seq - 1..audit_state.next_seq, &mut |leaves| {
                is_same_log = leaves
                    .iter()
                    .all(|leaf| hash_leaf(&leaf.encode()) == audit_state.last_header_hash);
                Ok(())
            })?;
        }
        if !is_same_log {
            // The earlier copy can still have the documents.
            let deferred = std::mem::take(&mut audit_state.deferred_removals);
            let last_full_read_us =
                if audit_state.next_seq == 0 { audit_state.last_full_read_us } else { 0 };
            *audit_state = CollectionAuditState {
                deferred_removals: deferred,
                last_full_read_us,
                ..CollectionAuditState::default()
            };
        }
        origin.clone_into(&mut audit_state.origin);
        Ok(audit_state.next_seq)
    }

    /// Judges `summary`, which has the next leaves of a collection. If they reach the end of its log, the
    /// caller also passes the time at which the round has begun. After an error, nothing is remembered.
    pub fn evaluate(
        &mut self,
        id: CollectionId,
        name: &str,
        summary: &LogSummary,
        round_started_us: Option<i64>,
        inputs: &AuditInputs<'_>,
    ) -> Result<RetentionFindings> {
        let mut audit_state = self.audit_states.get(&id.to_string()).cloned().unwrap_or_default();
        let time_events = summary.time_check.audit(&mut audit_state, Some(inputs.now_us));
        let mut admin_events = audit_admin_leaves(&mut audit_state, id, summary, inputs)?;
        admin_events.extend(summary.check_followed_writer(name, &mut audit_state.follower));
        if !summary.seqs.is_empty() {
            audit_state.next_seq = summary.seqs.end;
            audit_state.last_header_hash =
                summary.last_header_hash.unwrap_or(audit_state.last_header_hash);
            // A restore can bring a dropped collection back. Its next drop must be judged too.
            audit_state.is_dropped = false;
            audit_state.is_purged = false;
        }
        audit_state.last_full_read_us = round_started_us.unwrap_or(audit_state.last_full_read_us);

        let mut findings = RetentionFindings::default();
        findings.events.extend(
            admin_events.into_iter().chain(time_events).map(|event| (name.to_owned(), event)),
        );
        findings.audit_states.insert(id.to_string(), audit_state);
        for leaf in summary.admin_leaves_of(LeafKind::Record) {
            let descriptor = &CollectionDescriptor::from_document(&leaf.document()?)?;
            if descriptor.tombstone.is_none() {
                continue;
            }
            let id = descriptor.id.to_string();
            let known_state = self.audit_states.get(&id).cloned().unwrap_or_else(|| {
                let rules = RetentionRules {
                    min_days: descriptor.settings.retain_min_days,
                    ..RetentionRules::default()
                };
                CollectionAuditState { rules, ..CollectionAuditState::default() }
            });
            let audit_state = findings.audit_states.entry(id).or_insert(known_state);
            let mut events =
                Vec::from_iter(adopt_retained_records(audit_state, descriptor.id, inputs)?);
            events.extend(audit_drop(audit_state, leaf, descriptor, inputs)?);
            findings
                .events
                .extend(events.into_iter().map(|event| (descriptor.name.clone(), event)));
        }
        for audit_state in findings.audit_states.values_mut() {
            audit_state.release_due_removals(self.removal_delay_us, inputs.now_us);
        }
        self.audit_states.extend(findings.audit_states.clone());
        Ok(findings)
    }
}

/// Tracks the rules through the administrative leaves of `summary`, and compares each erasure with the rules before
/// it.
fn audit_admin_leaves(
    audit_state: &mut CollectionAuditState,
    id: CollectionId,
    summary: &LogSummary,
    inputs: &AuditInputs<'_>,
) -> Result<Vec<RetentionEvent>> {
    let copied_log = inputs.mirror.map(|mirror| mirror.copied_log(id));
    let mut events = Vec::new();
    let mut removals: Vec<Removals> = Vec::new();
    let mut undecided_count = 0;
    for leaf in summary.admin_leaves.iter().filter(|it| it.kind != LeafKind::Record) {
        if leaf.kind != LeafKind::Erasure {
            apply_rule_change(audit_state, leaf, &mut events)?;
            continue;
        }
        let erasure = leaf.erasure()?;
        for erased_count in audit_state.ended_holds.values_mut() {
            *erased_count = erased_count.saturating_add(erasure.records);
        }
        let erased =
            ErasedRecordsSummary::read(&erasure, &audit_state.rules, copied_log.as_ref(), inputs)?;
        let add_to = |removals: &mut Removals| {
            let erased_at = (leaf.time_us, leaf.actor.as_deref());
            let max_days = Some(audit_state.rules.max_days);
            removals.add_erasure(&erasure, erased_at, max_days, |_| erased.youngest_us);
        };
        // A full summary would leave out users and reasons.
        let mut last_summary = removals.pop_if(|it| it.0.len() < ENTRIES_MAX).unwrap_or_default();
        add_to(&mut last_summary);
        removals.push(last_summary);
        let mut single = Removals::default();
        add_to(&mut single);
        for removal in single.0 {
            if removal.kind == RemovalKind::Expired {
                let is_older = |it: &mut RetentionShortening| {
                    erasure.positions.first().is_some_and(|first_seq| first_seq < it.seq)
                };
                events.extend(audit_state.shortening.take_if(is_older).map(|shortening| {
                    let text = format!(
                        "{}, and this has removed records that were stored before",
                        shortening.text
                    );
                    RetentionEvent::at_leaf(RetentionEventKind::EarlyExpiry, "expiry", leaf, text)
                }));
            } else {
                let kind = RetentionEventKind::Erasure(ErasureEntry::new(leaf, erasure.clone()));
                events.push(RetentionEvent::at_leaf(kind, "erasure", leaf, removal.to_string()));
            }
        }
        audit_state.is_newest_erased |=
            audit_state.newest_seq.is_some_and(|seq| erasure.positions.contains(seq));
        undecided_count += erased.hold_undecided_count;
        let (deferred, event) =
            erased.audit(leaf, &erasure, &audit_state.rules, audit_state, inputs.now_us);
        events.extend(event);
        audit_state.deferred_removals.push(deferred);
    }
    // A leaf of the kind `Incarnation` begins a new log generation, after a restore or a recovery.
    for leaf in summary.admin_leaves_of(LeafKind::Incarnation) {
        let event = restore_event(leaf, inputs)?;
        audit_state.restored = Some(event.text.clone());
        events.push(event);
    }
    let summaries = removals.iter().flat_map(|it| &it.0).map(|it| removal_summary(it.to_string()));
    events.splice(0..0, summaries);
    if undecided_count > 0 {
        let (kind, cause) = match inputs.mirror {
            Some(_) => (RetentionEventKind::Unchecked("erasures"), "the copy has never had them"),
            None => {
                (RetentionEventKind::Suspicious("erasures"), "that needs a monitor with --copy")
            }
        };
        let text = format!(
            "{undecided_count} erased records were not compared with a legal hold, because {cause}"
        );
        events.push(RetentionEvent::new(kind, format!("undecided {}", summary.seqs.end), text));
    }
    Ok(events)
}

/// Follows a leaf that can change the rules, and reports each change that makes an erasure easier.
fn apply_rule_change(
    audit_state: &mut CollectionAuditState,
    leaf: &AdminLeaf,
    events: &mut Vec<RetentionEvent>,
) -> Result<()> {
    let CollectionAuditState { rules, ended_holds, shortening, .. } = audit_state;
    let days_before = rules.max_days;
    for hold in rules.apply_leaf(leaf.kind, &leaf.document()?)? {
        let text = format!("the legal hold {hold:?} has ended {}", format_time_and_actor(leaf));
        let label = format!("release {hold:?}");
        events.push(RetentionEvent::at_leaf(RetentionEventKind::HoldReleased, &label, leaf, text));
        ended_holds.insert(hold, 0);
    }
    for hold in rules.holds.keys() {
        if let Some(erased_count @ 1..) = ended_holds.remove(hold) {
            let text = format!(
                "the legal hold {hold:?} was released, and after the erasure of {} it was set again {}",
                count_with_noun(erased_count, "record"),
                format_time_and_actor(leaf)
            );
            let kind = RetentionEventKind::Suspicious("rules");
            events.push(RetentionEvent::at_leaf(kind, &format!("pause {hold:?}"), leaf, text));
        }
    }
    if leaf.seq > 0 && rules.max_days > 0 && (days_before == 0 || rules.max_days < days_before) {
        let text = format!(
            "records were set to expire after {} {}",
            count_with_noun(rules.max_days, "day"),
            format_time_and_actor(leaf)
        );
        *shortening = Some(RetentionShortening { seq: leaf.seq, text: text.clone() });
        let kind = RetentionEventKind::RetentionShortened;
        events.push(RetentionEvent::at_leaf(kind, "shortening", leaf, text));
    }
    Ok(())
}

fn removal_summary(text: String) -> RetentionEvent {
    RetentionEvent::new(RetentionEventKind::RemovalSummary, String::new(), text)
}

/// Refuses a correct map commitment whose time is after `now_us`. Its answers would claim to be complete up to that
/// time.
pub fn reject_future_commitment(
    finding: MapAuditResult,
    log: &MirroredLogReader,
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
        to_timestamp(until_us)
    )
}

fn format_time_and_actor(leaf: &AdminLeaf) -> String {
    match &leaf.actor {
        Some(actor) => format!("at {} by {actor:?}", to_timestamp(leaf.time_us)),
        None => format!("at {} without an authenticated user", to_timestamp(leaf.time_us)),
    }
}

fn to_timestamp(time_us: i64) -> Timestamp {
    Timestamp::from_micros(time_us)
}
