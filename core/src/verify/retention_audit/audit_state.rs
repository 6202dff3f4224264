//! What a monitor remembers of the rules of each collection, and of the removals that its *copy*, the backup
//! that it keeps, does not follow yet. The times of a server can be wrong on purpose, so all decisions here
//! take the time of the monitor.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::backup::mirror::DeferredRemovals;
use crate::collection::CollectionId;
use crate::collection::descriptor::{LEGAL_HOLDS_FIELD, LegalHold};
use crate::document::{Document, Value};
use crate::error::{Code, Error, Result};
use crate::followed::writer_audit::FollowedWriterState;
use crate::proof::{Hash, LeafKind, Positions};

/// The state of a monitor for all collections, by their ids.
pub type CollectionAuditStates = BTreeMap<String, CollectionAuditState>;

/// The state of a monitor for one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CollectionAuditState {
    /// The log that was read last.
    pub origin: String,
    /// All leaves before this one were judged.
    pub next_seq: u64,
    /// The hash of the last block header among them.
    #[serde(rename = "head")]
    pub last_header_hash: Hash,
    /// The commit time of the newest record.
    pub newest_us: i64,
    /// Its position. `None` without a record, and in a state of version 0.2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_seq: Option<u64>,
    /// Whether it is erased.
    pub is_newest_erased: bool,
    /// When the last round began that has read the log to its end. No later record is older, also if its commit time
    /// says so.
    #[serde(rename = "read_us")]
    pub last_full_read_us: i64,
    /// The records from each of these positions on were written after this time. There is one only where commit times
    /// are too early.
    #[serde(rename = "written_after", skip_serializing_if = "Vec::is_empty")]
    pub write_time_bounds: Vec<(u64, i64)>,
    /// The rules after the judged leaves.
    pub rules: RetentionRules,
    /// Whether the drop of the collection was judged.
    pub is_dropped: bool,
    /// Whether its purge was reported.
    pub is_purged: bool,
    /// The removals that are not yet carried out in the monitor's copy.
    #[serde(rename = "waiting", skip_serializing_if = "Vec::is_empty")]
    pub deferred_removals: Vec<DeferredRemoval>,
    /// A sentence about the last restore or recovery of the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,
    /// The last change that lets records expire earlier, until it has removed one that was stored before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortening: Option<RetentionShortening>,
    /// The legal holds that have ended, each with the number of records that were erased since.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ended_holds: BTreeMap<String, u64>,
    /// The follower that owns it.
    #[serde(rename = "writer", skip_serializing_if = "FollowedWriterState::is_unknown")]
    pub follower: FollowedWriterState,
}

/// A change that lets records expire earlier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionShortening {
    /// The position of its leaf.
    pub seq: u64,
    /// A sentence about it.
    pub text: String,
}

/// The rules that protect records at one position of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetentionRules {
    /// The highest `retain_min_days` so far, because it can only be raised.
    pub min_days: u64,
    /// The setting `retain_max_days`.
    pub max_days: u64,
    /// Whether the holds are from before a restore. One up to an earlier block can have lost their release.
    #[serde(rename = "is_restored")]
    pub holds_predate_restore: bool,
    /// The legal holds by name, each as JSON.
    pub holds: BTreeMap<String, String>,
}

/// An erasure or a drop that is not yet carried out in the monitor's copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredRemoval {
    /// The position of the erasure leaf. `None` for a drop.
    pub seq: Option<u64>,
    /// The erased records, as runs.
    pub positions: Vec<(u64, u64)>,
    /// Its commit time.
    pub time_us: i64,
    /// When the monitor has seen it.
    pub seen_us: i64,
    /// When the youngest record reaches the age at which it may be removed.
    #[serde(rename = "until_us")]
    pub keep_until_us: i64,
    /// The legal holds that it has broken.
    pub holds: Vec<String>,
    /// Whether it has caused an alarm or a suspicion that the owner has not acknowledged.
    pub has_alarm: bool,
}

impl RetentionRules {
    /// Follows a leaf that is not a record. Returns the names of the holds that it releases.
    pub fn apply_leaf(&mut self, kind: LeafKind, body: &Document) -> Result<Vec<String>> {
        self.holds_predate_restore |= kind == LeafKind::Incarnation && !self.holds.is_empty();
        let body = body.try_to_object()?;
        let settings = match kind {
            LeafKind::Genesis => body.get("settings").and_then(Value::as_object),
            // Schemas, indexes and statements have the same kind, but not this field.
            LeafKind::Settings => Some(&body).filter(|it| it.get("block_records").is_some()),
            _ => None,
        };
        let Some(settings) = settings else { return Ok(Vec::new()) };
        let mut holds = BTreeMap::new();
        for hold in settings.get(LEGAL_HOLDS_FIELD).and_then(Value::as_array).into_iter().flatten()
        {
            let hold = hold.as_object().ok_or_else(invalid_hold_error)?;
            let name = LegalHold::from_object(hold).map_err(|_| invalid_hold_error())?.name;
            holds.insert(name, Document::from_value(hold)?.to_json());
        }
        let min_days = settings.get("retain_min_days").and_then(Value::as_i64).unwrap_or(0);
        self.min_days = self.min_days.max(min_days.max(0).unsigned_abs());
        let max_days = settings.get("retain_max_days").and_then(Value::as_i64).unwrap_or(0);
        self.max_days = max_days.unsigned_abs();
        self.holds_predate_restore = false;
        let previous_holds = std::mem::replace(&mut self.holds, holds);
        Ok(previous_holds.into_keys().filter(|name| !self.holds.contains_key(name)).collect())
    }

    /// The legal holds.
    pub fn holds(&self) -> Result<Vec<LegalHold>> {
        let parse_hold =
            |json: &String| LegalHold::from_object(&Document::from_json(json)?.try_to_object()?);
        self.holds.values().map(parse_hold).collect()
    }
}

fn invalid_hold_error() -> Error {
    Error::new(Code::IntegrityViolation, "a change of settings has an invalid legal hold")
}

impl CollectionAuditState {
    /// Forgets the removals that the copy may follow at `now_us`. Returns their number.
    pub fn release_due_removals(&mut self, delay_us: i64, now_us: i64) -> usize {
        let count_before = self.deferred_removals.len();
        let holds = &self.rules.holds;
        self.deferred_removals.retain(|it| {
            it.has_alarm
                || now_us < it.keep_until_us.max(it.seen_us.saturating_add(delay_us))
                || it.holds.iter().any(|name| holds.contains_key(name))
        });
        count_before - self.deferred_removals.len()
    }
}

/// The documents that the copy has to keep.
pub fn deferred_removals(
    audit_states: &CollectionAuditStates,
) -> BTreeMap<CollectionId, DeferredRemovals> {
    let collect_removals = |(id, audit_state): (&String, &CollectionAuditState)| {
        let removals = || audit_state.deferred_removals.iter();
        let deferred = DeferredRemovals {
            first_removal_us: removals().map(|it| it.time_us).min()?,
            erased_seqs: Positions::from_runs(
                removals().flat_map(|it| it.positions.iter().copied()),
            ),
            first_erasure_seq: removals().filter_map(|it| it.seq).min(),
            is_dropped: removals().any(|it| it.seq.is_none()),
        };
        Some((CollectionId::parse(id)?, deferred))
    };
    audit_states.iter().filter_map(collect_removals).collect()
}
