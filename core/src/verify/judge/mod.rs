//! Judges the leaves of a log by the clock of the auditor, for `verify` and the monitor. It reports each removal, and
//! compares it with the rules that the log had at this leaf.
//!
//! The leaves of erased records need another request. So a [`LogSummary`] only collects facts while leaves arrive, and
//! [`RetentionAuditor::evaluate`] judges them afterwards. A new rule adds its facts to the first, and its
//! [`RetentionEvent`] to the second.

mod drops;
mod erased;
mod rules;
mod tally;
mod times;
mod whole;
mod writer;

use std::ops::Range;

use self::drops::{adopt_kept, judge_drop};
use self::erased::Erased;
pub use self::rules::{Rules, Waiting, Watch, Watches, kept};
pub use self::tally::Tally;
pub(crate) use self::tally::{Act, is_system};
use crate::backup::mirror::{CopiedLog, Mirror};
use crate::collection::{CollectionId, Descriptor};
use crate::document::Timestamp;
use crate::error::Result;
use crate::maps::audit::Finding;
use crate::proof::assessment::removals::ENTRIES_MAX;
use crate::proof::assessment::{FUTURE_US_MAX, counted};
use crate::proof::{Leaf, LeafKind, Removals, hash_leaf};

/// Passes the verified leaves of a range of one log to a function, in batches.
pub type ReadLeaves<'a> =
    &'a dyn Fn(Range<u64>, &mut dyn FnMut(Vec<Leaf>) -> Result<()>) -> Result<()>;

const DAY_US: i64 = 86_400_000_000;
/// The errors of its clock that a database accepts at once: for a minimum age, and for expiry
/// (docs/guides/retention.md). A removal that is early by less causes no alarm, and only waits.
const MINIMUM_ERROR_US: i64 = 2 * DAY_US;
const EXPIRY_ERROR_US: i64 = 30 * DAY_US;

/// Something that the owner of the monitor must learn.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// A removal.
    Happened(String),
    /// The end of a legal hold.
    Released(String),
    /// A change that lets records expire earlier.
    Shortened(String),
    /// A removal or a write that a rule forbids.
    Broken(String),
    /// Something that the monitor should check and cannot, with its topic.
    Unchecked(&'static str, String),
    /// Something suspicious that does not prevent success, with its topic.
    Doubtful(&'static str, String),
}

/// The result for some leaves of one log. The monitor stores both parts at once.
#[derive(Debug, Default)]
pub struct Judged {
    /// The monitor's state for each collection.
    pub watches: Watches,
    /// Each with the name of its collection.
    pub events: Vec<(String, Event)>,
}

/// Checks logs against their retention rules, and keeps the state of all collections between rounds.
#[derive(Default)]
pub struct Judge {
    /// The monitor's state for each collection.
    pub watches: Watches,
    /// The time for which the copy keeps all removed documents.
    pub delay_us: i64,
    /// A collection without a watch was created after this time. 0 if that is unknown.
    pub listed_us: i64,
}

/// What [`RetentionAuditor::evaluate`] reads.
pub struct Sources<'a> {
    /// The log.
    pub leaves: ReadLeaves<'a>,
    /// The copy of a monitor, which has the removed documents.
    pub copy: Option<&'a Mirror>,
    /// The time of the auditor's clock.
    pub now_us: i64,
    /// Gets the number of leaves that the server has sent.
    pub progress: &'a dyn Fn(u64) -> Result<()>,
}

impl Judge {
    /// Records a list of all collections, which was requested at `requested_us`. Returns the watches of the new ones.
    pub fn note_list(&mut self, ids: impl Iterator<Item = CollectionId>, begun_us: i64) -> Watches {
        let new =
            Watch { read_us: std::mem::replace(&mut self.listed_us, begun_us), ..Watch::default() };
        let ids = ids.map(|id| id.to_string()).filter(|id| !self.watches.contains_key(id));
        let watches: Watches = ids.map(|id| (id, new.clone())).collect();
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
        let read_us = if name.starts_with('_') { 0 } else { self.listed_us };
        let watch =
            self.watches.entry(id.to_string()).or_insert(Watch { read_us, ..Watch::default() });
        let mut is_same = is_continued && watch.origin == origin;
        if !is_same && (1..=size).contains(&watch.next_seq) {
            read(watch.next_seq - 1..watch.next_seq, &mut |leaves| {
                is_same = leaves.iter().all(|leaf| hash_leaf(&leaf.encode()) == watch.head);
                Ok(())
            })?;
        }
        if !is_same {
            // The earlier copy can still have the documents.
            let waiting = std::mem::take(&mut watch.waiting);
            let read_us = if watch.next_seq == 0 { watch.read_us } else { 0 };
            *watch = Watch { waiting, read_us, ..Watch::default() };
        }
        origin.clone_into(&mut watch.origin);
        Ok(watch.next_seq)
    }

    /// Judges `summary`, which has the next leaves of a collection. If they reach the end of its log, `read_us` is the
    /// time at which the round has begun. After an error, nothing is remembered.
    pub fn conclude(
        &mut self,
        id: CollectionId,
        name: &str,
        tally: &Tally,
        read_us: Option<i64>,
        from: &Sources<'_>,
    ) -> Result<Judged> {
        let mut watch = self.watches.get(&id.to_string()).cloned().unwrap_or_default();
        let of_times = tally.times.judge(&mut watch, Some(from.now_us));
        let mut of_acts = judge_acts(&mut watch, id, tally, from)?;
        of_acts.extend(tally.judge_writer(name, &mut watch.writer).into_iter().map(Event::Broken));
        if !tally.seqs.is_empty() {
            watch.next_seq = tally.seqs.end;
            watch.head = tally.head.unwrap_or(watch.head);
            // A restore can bring a dropped collection back. Its next drop must be judged too.
            watch.is_dropped = false;
            watch.is_purged = false;
        }
        watch.read_us = read_us.unwrap_or(watch.read_us);

        let mut judged = Judged::default();
        judged
            .events
            .extend(of_acts.into_iter().chain(of_times).map(|event| (name.to_owned(), event)));
        judged.watches.insert(id.to_string(), watch);
        for leaf in tally.acts_of(LeafKind::Record) {
            let descriptor = &Descriptor::from_document(&leaf.document()?)?;
            if descriptor.tombstone.is_none() {
                continue;
            }
            let id = descriptor.id.to_string();
            let known = self.watches.get(&id).cloned().unwrap_or_else(|| {
                let rules =
                    Rules { min_days: descriptor.settings.retain_min_days, ..Rules::default() };
                Watch { rules, ..Watch::default() }
            });
            let watch = judged.watches.entry(id).or_insert(known);
            let mut events = Vec::from_iter(adopt_kept(watch, descriptor.id, from)?);
            events.extend(judge_drop(watch, leaf, descriptor, from)?);
            judged.events.extend(events.into_iter().map(|event| (descriptor.name.clone(), event)));
        }
        for watch in judged.watches.values_mut() {
            watch.release(self.delay_us, from.now_us);
        }
        self.watches.extend(judged.watches.clone());
        Ok(judged)
    }
}

/// Tracks the rules through the administrative leaves of `summary`, and compares each erasure with the rules before
/// it.
fn judge_acts(
    watch: &mut Watch,
    id: CollectionId,
    tally: &Tally,
    from: &Sources<'_>,
) -> Result<Vec<Event>> {
    let log = from.copy.map(|copy| copy.log(id));
    let mut events = Vec::new();
    let mut removals: Vec<Removals> = Vec::new();
    let mut undecided = 0;
    for leaf in tally.acts.iter().filter(|it| it.kind != LeafKind::Record) {
        if leaf.kind != LeafKind::Erasure {
            follow_rules(watch, leaf, &mut events)?;
            continue;
        }
        let erasure = leaf.erasure()?;
        for erased in watch.ended_holds.values_mut() {
            *erased = erased.saturating_add(erasure.records);
        }
        let erased = Erased::read(&erasure, &watch.rules, log.as_ref(), from)?;
        // A full summary would leave out users and reasons.
        let mut last = removals.pop_if(|it| it.0.len() < ENTRIES_MAX).unwrap_or_default();
        let act = (leaf.time_us, leaf.actor.as_deref());
        last.add_erasure(&erasure, act, Some(watch.rules.max_days), |_| erased.youngest_us);
        removals.push(last);
        undecided += erased.undecided;
        let (waiting, event) = erased.judge(leaf, &erasure, &watch.rules, watch, from.now_us);
        events.extend(event);
        watch.waiting.push(waiting);
    }
    if let Some(leaf) = tally.acts_of(LeafKind::Incarnation).last() {
        watch.restored = Some(describe_restore(leaf, from)?);
    }
    events.splice(
        0..0,
        removals.iter().flat_map(|it| &it.0).map(|it| Event::Happened(it.to_string())),
    );
    if undecided > 0 {
        let text =
            format!("{undecided} erased records were not compared with a legal hold, because");
        events.push(match from.copy {
            Some(_) => Event::Unchecked("erasures", format!("{text} the copy has never had them")),
            None => Event::Doubtful("erasures", format!("{text} that needs a monitor with --copy")),
        });
    }
    Ok(events)
}

/// Follows a leaf that can change the rules, and reports each change that makes an erasure easier.
fn follow_rules(watch: &mut Watch, leaf: &Act, events: &mut Vec<Event>) -> Result<()> {
    let Watch { rules, ended_holds, .. } = watch;
    let days_before = rules.max_days;
    for hold in rules.follow(leaf.kind, &leaf.document()?)? {
        let text = format!("the legal hold {hold:?} has ended {}", when(leaf));
        events.push(Event::Released(text));
        ended_holds.insert(hold, 0);
    }
    for hold in rules.holds.keys() {
        if let Some(erased @ 1..) = ended_holds.remove(hold) {
            let text = format!(
                "the legal hold {hold:?} was released, and after the erasure of {} it was set again {}",
                counted(erased, "record"),
                when(leaf)
            );
            events.push(Event::Doubtful("rules", text));
        }
    }
    if leaf.seq > 0 && rules.max_days > 0 && (days_before == 0 || rules.max_days < days_before) {
        let text = format!(
            "records were set to expire after {} {}",
            counted(rules.max_days, "day"),
            when(leaf)
        );
        events.push(Event::Shortened(text));
    }
    Ok(())
}

/// Says which time the restore with this leaf has cut out of its log.
fn describe_restore(leaf: &Act, from: &Sources<'_>) -> Result<String> {
    let mut kept_us = leaf.time_us;
    (from.leaves)(leaf.seq.saturating_sub(1)..leaf.seq, &mut |before| {
        kept_us = before.last().map_or(kept_us, |it| it.time_us);
        Ok(())
    })?;
    Ok(format!(
        "was restored at {} to its state of {}, so any record that was stored between these times is lost",
        time(leaf.time_us),
        time(kept_us)
    ))
}

/// Refuses a correct map commitment whose time is after `now_us`. Its answers would claim to be complete up to that
/// time.
pub fn judge_time(finding: Finding, log: &CopiedLog, now_us: i64) -> Result<Finding> {
    let Finding::Right(audited) = &finding else { return Ok(finding) };
    let leaves = [log.leaf(audited.seq)?, log.leaf(audited.end - 1)?];
    let time_us = leaves.iter().flatten().map(|leaf| leaf.time_us).max().unwrap_or(i64::MAX);
    if !is_future(time_us, now_us) {
        return Ok(finding);
    }
    let time = Timestamp::from_micros(time_us);
    Ok(Finding::Unchecked(audited.seq, format!("its time {time} is in the future by this clock")))
}

/// Whether a time of the server is ahead by more than clocks usually differ.
fn is_future(time_us: i64, now_us: i64) -> bool {
    time_us > now_us.saturating_add(FUTURE_US_MAX)
}

fn after(time_us: i64, days: u64) -> i64 {
    time_us.saturating_add(i64::try_from(days).unwrap_or(i64::MAX).saturating_mul(DAY_US))
}

fn too_young(days: u64, until_us: i64) -> String {
    format!(
        "records must be kept for {days} days, and so until {}, which this clock has not reached",
        time(until_us)
    )
}

fn when(leaf: &Act) -> String {
    match &leaf.actor {
        Some(actor) => format!("at {} by {actor:?}", time(leaf.time_us)),
        None => format!("at {} without an authenticated user", time(leaf.time_us)),
    }
}

fn time(time_us: i64) -> Timestamp {
    Timestamp::from_micros(time_us)
}
