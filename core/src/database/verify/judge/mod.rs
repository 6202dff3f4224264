//! Judges the new leaves of a log by the clock of the auditor, for `verify` and the monitor: it reports each removal, and compares it with the rules that the log
//! had at this leaf.
//!
//! The leaves of erased records need another request. So [`Reading::note`] only collects the removals while leaves arrive, and
//! [`Judge::conclude`] judges them afterwards.

mod drops;
mod rules;
mod whole;

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use self::drops::{adopt_kept, judge_drop};
pub use self::rules::{Rules, Waiting, Watch, Watches, kept};
pub(crate) use self::whole::Acts;
use crate::collection::descriptor::Hold;
use crate::collection::query::Filter;
use crate::collection::{CollectionId, Descriptor, SYSTEM_NAME};
use crate::database::backup::mirror::{CopiedLog, Mirror};
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::maps::audit::Finding;
use crate::proof::assessment::removals::{ENTRIES_MAX, expiry_days};
use crate::proof::assessment::{FUTURE_US_MAX, counted};
use crate::proof::{Erasure, Leaf, LeafKind, Positions, Removals, hash_leaf};

/// Passes the verified leaves of a range of one log to a function, in batches.
pub type ReadLeaves<'a> =
    &'a dyn Fn(Range<u64>, &mut dyn FnMut(Vec<Leaf>) -> Result<()>) -> Result<()>;

const DAY_US: i64 = 86_400_000_000;
/// The errors of its clock that a database accepts at once: for a minimum age, and for expiry (docs/guides/retention.md). A removal
/// that is early by less causes no alarm, and only waits.
const MINIMUM_ERROR_US: i64 = 2 * DAY_US;
const EXPIRY_ERROR_US: i64 = 30 * DAY_US;
/// One request includes gaps of up to so many leaves between erased records.
const GAP_MAX: u64 = 256;

/// Something that the owner of the monitor must learn.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// A removal.
    Happened(String),
    /// The end of a legal hold.
    Released(String),
    /// A change that lets records expire earlier.
    Shortened(String),
    /// A removal that a rule forbids.
    Broken(String),
    /// Something that the monitor should check and cannot, with its topic.
    Unchecked(&'static str, String),
    /// Something suspicious that does not prevent success, with its topic.
    Doubtful(&'static str, String),
}

/// The result for some leaves of one log. The monitor stores both parts at once.
#[derive(Debug, Default)]
pub struct Judged {
    /// The memory about each collection.
    pub watches: Watches,
    /// Each with the name of its collection.
    pub events: Vec<(String, Event)>,
}

/// The new leaves of one log.
pub struct Reading {
    id: CollectionId,
    name: String,
    watch: Watch,
    /// The erasure leaves, each with the rules before it.
    erasures: Vec<(Leaf, Erasure, Rules)>,
    /// The records of a system collection that describe a dropped collection.
    drops: Vec<(Leaf, Descriptor)>,
    /// The leaf of the last restore or recovery.
    restore: Option<Leaf>,
    events: Vec<Event>,
    latest_us: i64,
    /// The first record that is older than the one before it.
    backdated_seq: Option<u64>,
}

impl Reading {
    /// Notes that the log was read to its end, in a round that has begun at `begun_us`.
    pub fn note_end(&mut self, begun_us: i64) {
        self.watch.read_us = begun_us;
    }

    /// Follows a leaf that can change the rules, and reports each change that makes an erasure easier.
    fn follow_rules(&mut self, leaf: &Leaf, body: &Document) -> Result<()> {
        let Watch { rules, ended_holds, .. } = &mut self.watch;
        let days_before = rules.max_days;
        for hold in rules.follow(leaf.kind, body)? {
            let text = format!("the legal hold {hold:?} has ended {}", when(leaf));
            self.events.push(Event::Released(text));
            ended_holds.insert(hold, 0);
        }
        for hold in rules.holds.keys() {
            if let Some(erased @ 1..) = ended_holds.remove(hold) {
                let text = format!(
                    "the legal hold {hold:?} was released, and after the erasure of {} it was set again {}",
                    counted(erased, "record"),
                    when(leaf)
                );
                self.events.push(Event::Doubtful("rules", text));
            }
        }
        if leaf.seq > 0 && rules.max_days > 0 && (days_before == 0 || rules.max_days < days_before)
        {
            let text = format!(
                "records were set to expire after {} {}",
                counted(rules.max_days, "day"),
                when(leaf)
            );
            self.events.push(Event::Shortened(text));
        }
        Ok(())
    }

    /// Follows the next leaf. Leaves that were judged before are ignored.
    pub fn note(&mut self, leaf: &Leaf, body: Option<&Bytes>) -> Result<()> {
        let violation =
            |what: &str| Error::new(Code::IntegrityViolation, format!("leaf {} {what}", leaf.seq));
        if leaf.collection != self.id.0 {
            let detail = "the name belongs to another collection than the server has just listed";
            return Err(Error::new(Code::Unavailable, detail));
        }
        if leaf.seq < self.watch.next_seq {
            return Ok(());
        }
        let body = || body.map(|body| Document::from_canonical(body.clone())).transpose();
        match leaf.kind {
            LeafKind::BlockHeader => self.watch.head = hash_leaf(&leaf.encode()),
            LeafKind::Record => {
                if self.name.starts_with(SYSTEM_NAME)
                    && leaf.key.as_deref().is_some_and(Descriptor::is_key)
                    && let Some(body) = body()?
                {
                    let descriptor = Descriptor::from_document(&body)?;
                    self.drops
                        .extend(descriptor.tombstone.is_some().then(|| (leaf.clone(), descriptor)));
                }
                if leaf.time_us < self.watch.newest_us {
                    self.backdated_seq.get_or_insert(leaf.seq);
                }
                self.watch.newest_us = leaf.time_us;
                let (read_us, known) = (self.watch.read_us, self.watch.written_after.last());
                if leaf.time_us < read_us - MINIMUM_ERROR_US
                    && known.is_none_or(|(_, it)| *it < read_us - DAY_US)
                {
                    self.watch.written_after.push((leaf.seq, read_us));
                    let text = format!(
                        "the record in leaf {} is new, but has the time {}",
                        leaf.seq,
                        time(leaf.time_us)
                    );
                    self.events.push(Event::Doubtful("time", text));
                }
            }
            kind => {
                let body =
                    body()?.ok_or_else(|| violation("is not a record, but its body is erased"))?;
                if kind == LeafKind::Erasure {
                    let erasure = Erasure::from_document(&body, leaf.seq)?;
                    for erased in self.watch.ended_holds.values_mut() {
                        *erased = erased.saturating_add(erasure.records);
                    }
                    self.erasures.push((leaf.clone(), erasure, self.watch.rules.clone()));
                }
                if kind == LeafKind::Incarnation {
                    self.restore = Some(leaf.clone());
                }
                self.follow_rules(leaf, &body)?;
            }
        }
        self.latest_us = self.latest_us.max(leaf.time_us);
        self.watch.next_seq = leaf.seq + 1;
        // A restore can bring a dropped collection back. Its next drop must be judged too.
        (self.watch.is_dropped, self.watch.is_purged) = (false, false);
        Ok(())
    }
}

/// The memory of a round about all collections.
pub struct Judge {
    /// The memory about each collection.
    pub watches: Watches,
    /// The time for which the copy keeps all removed documents.
    pub delay_us: i64,
    /// A collection without a watch was created after this time. 0 if that is unknown.
    pub listed_us: i64,
}

/// What [`Judge::conclude`] reads.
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
    /// Notes a list of all collections, which was requested at `begun_us`. Returns the watches of the new ones.
    pub fn note_list(&mut self, ids: impl Iterator<Item = CollectionId>, begun_us: i64) -> Watches {
        let new =
            Watch { read_us: std::mem::replace(&mut self.listed_us, begun_us), ..Watch::default() };
        let ids = ids.map(|id| id.to_string()).filter(|id| !self.watches.contains_key(id));
        let watches: Watches = ids.map(|id| (id, new.clone())).collect();
        self.watches.extend(watches.clone());
        watches
    }

    /// Returns the first leaf of the log `origin` that is not judged yet. That is 0 if the log does not continue the judged leaves.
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

    /// Begins to read the next leaves of a collection.
    pub fn begin(&self, id: CollectionId, name: &str) -> Reading {
        let watch = self.watches.get(&id.to_string()).cloned().unwrap_or_default();
        let (name, erasures, drops, events) = (name.to_owned(), Vec::new(), Vec::new(), Vec::new());
        Reading {
            id,
            name,
            watch,
            erasures,
            drops,
            events,
            restore: None,
            latest_us: i64::MIN,
            backdated_seq: None,
        }
    }

    /// Judges the removals of `reading`. After an error, nothing is remembered.
    pub fn conclude(&mut self, reading: Reading, from: &Sources<'_>) -> Result<Judged> {
        let Reading { id, name, mut watch, erasures, drops, mut events, .. } = reading;
        if let Some(leaf) = &reading.restore {
            watch.restored = Some(describe_restore(leaf, from)?);
        }
        let (mut judged, mut removals) = (Judged::default(), vec![Removals::default()]);
        let (log, mut undecided) = (from.copy.map(|copy| copy.log(id)), 0);
        for (leaf, erasure, rules) in &erasures {
            let erased = Erased::read(erasure, rules, log.as_ref(), from)?;
            // A full summary would leave out users and reasons.
            let mut last = removals.pop_if(|it| it.0.len() < ENTRIES_MAX).unwrap_or_default();
            let act = (leaf.time_us, leaf.actor.as_deref());
            last.add_erasure(erasure, act, Some(rules.max_days), |_| erased.youngest_us);
            removals.push(last);
            undecided += erased.undecided;
            let (waiting, event) = erased.judge(leaf, erasure, rules, &watch, from.now_us);
            events.extend(event);
            watch.waiting.push(waiting);
        }
        events.splice(
            0..0,
            removals.iter().flat_map(|it| &it.0).map(|it| Event::Happened(it.to_string())),
        );
        if undecided > 0 {
            let text =
                format!("{undecided} erased records were not compared with a legal hold, because");
            events.push(match from.copy {
                Some(_) => {
                    Event::Unchecked("erasures", format!("{text} the copy has never had them"))
                }
                None => {
                    Event::Doubtful("erasures", format!("{text} that needs a monitor with --copy"))
                }
            });
        }
        if is_future(reading.latest_us, from.now_us) {
            let text = format!(
                "its log has the time {}, which is in the future by this clock",
                time(reading.latest_us)
            );
            events.push(Event::Doubtful("time", text));
        }
        if let Some(seq) = reading.backdated_seq {
            let text = format!(
                "the record in leaf {seq} is older than the one before it, so a proof of a period can lack records"
            );
            events.push(Event::Unchecked("time", text));
        }
        judged.events.extend(events.into_iter().map(|event| (name.clone(), event)));
        judged.watches.insert(id.to_string(), watch);

        for (leaf, descriptor) in &drops {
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

/// Says which time the restore with this leaf has cut out of its log.
fn describe_restore(leaf: &Leaf, from: &Sources<'_>) -> Result<String> {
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

/// The sentence about a log that is not the first one of the collection `name`.
pub fn describe_replacement(name: &str, watch: &Watch) -> String {
    let created = "began empty after a drop or a restore, so an earlier collection of this name can have had other records";
    format!("{name:?} {}", watch.restored.as_deref().unwrap_or(created))
}

/// What the rules need to know about the records of one erasure.
#[derive(Default)]
struct Erased {
    /// The commit time of the youngest one.
    youngest_us: Option<i64>,
    /// The position of the last one.
    last_seq: Option<u64>,
    /// The holds that cover one of them.
    holds: BTreeSet<String>,
    /// The number of records that a hold may cover.
    undecided: u64,
}

impl Erased {
    fn read(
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
    fn judge(
        self,
        leaf: &Leaf,
        erasure: &Erasure,
        rules: &Rules,
        watch: &Watch,
        now_us: i64,
    ) -> (Waiting, Option<Event>) {
        let end = |days: u64| self.youngest_us.filter(|_| days > 0).map_or(0, |it| after(it, days));
        let (min_days, stated_days) =
            (rules.min_days, stated_days(leaf, erasure, rules).unwrap_or(0));
        let (minimum_us, expiry_us) = (end(min_days), end(stated_days));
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

/// Refuses a right statement whose time is after `now_us`. Its answers would claim to be complete up to that time.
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

/// The age of its records that an expiry states. With another age than that of the rules, it is an ordinary erasure.
fn stated_days(leaf: &Leaf, erasure: &Erasure, rules: &Rules) -> Option<u64> {
    expiry_days(&erasure.reason).filter(|days| leaf.actor.is_none() && *days == rules.max_days)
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

fn when(leaf: &Leaf) -> String {
    match &leaf.actor {
        Some(actor) => format!("at {} by {actor:?}", time(leaf.time_us)),
        None => format!("at {} without an authenticated user", time(leaf.time_us)),
    }
}

fn time(time_us: i64) -> Timestamp {
    Timestamp::from_micros(time_us)
}
