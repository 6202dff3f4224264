//! What the audit of a log reports. An incremental round and a full verification give an event the same id, so an auditor's
//! journal has it once.

use super::AdminLeaf;
use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::document::Timestamp;
use crate::proof::Erasure;

/// Something in the log of a collection that its auditor must learn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionEvent {
    /// What has happened.
    pub kind: RetentionEventKind,
    /// Distinguishes it from the other events of its collection. Auditors store it, so it must not change.
    pub id: String,
    /// A description. [`RetentionEvent::sentence`] adds the name of the collection.
    pub text: String,
}

/// The kinds of a [`RetentionEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetentionEventKind {
    /// The sum of some removals, for the log of a monitor. Its id is empty.
    RemovalSummary,
    /// An erasure that is not an expiry.
    Erasure(ErasureEntry),
    /// A request for an erasure that still waits for a rule or a hold. Only a full verification reports it.
    PostponedErasure(ErasureEntry),
    /// The drop or the purge of the collection.
    Drop,
    /// The end of a legal hold.
    HoldReleased,
    /// A change that lets records expire earlier.
    RetentionShortened,
    /// The first expiry of records that were stored before such a change.
    EarlyExpiry,
    /// A restore or a recovery, which has begun the log with this number.
    Restore(u64),
    /// The log with this number has begun empty, although it is not the first of its name.
    EmptyLog(u64),
    /// A restore has lost a legal hold or a minimum age.
    LostRule,
    /// A removal or a write that a rule forbids.
    Violation,
    /// Something that the monitor should check and cannot, with its topic.
    Unchecked(&'static str),
    /// A removal that seems to break a rule, but that an honest database can cause.
    SuspiciousRemoval,
    /// Something suspicious that does not prevent success, with its topic.
    Suspicious(&'static str),
}

/// The leaf of an erasure, or of a request for one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureEntry {
    /// Its commit time.
    pub time: Timestamp,
    /// The authenticated user.
    pub actor: Option<String>,
    /// The records and the reason.
    pub erasure: Erasure,
}

impl RetentionEvent {
    pub(crate) fn new(kind: RetentionEventKind, id: String, text: String) -> Self {
        RetentionEvent { kind, id, text }
    }

    /// An event of `leaf`. `label` distinguishes it from the other events of this leaf. The id includes the time,
    /// because a restore lets a position be used again.
    pub(super) fn at_leaf(
        kind: RetentionEventKind,
        label: &str,
        leaf: &AdminLeaf,
        text: String,
    ) -> Self {
        RetentionEvent { kind, id: format!("{label} {} {}", leaf.seq, leaf.time_us), text }
    }

    /// The drop or the purge that `descriptor` records, with the whole sentence `text`.
    pub(crate) fn of_drop(descriptor: &CollectionDescriptor, text: String) -> Self {
        let label = if descriptor.status == CollectionStatus::Purged { "purge" } else { "drop" };
        let dropped_us = descriptor.tombstone.as_ref().map_or(0, |it| it.dropped_us);
        let id = format!("{label} {} {dropped_us}", descriptor.id);
        RetentionEvent { kind: RetentionEventKind::Drop, id, text }
    }

    /// [`RetentionEvent::of_drop`] for the record `leaf` of a system collection.
    pub(crate) fn of_drop_leaf(descriptor: &CollectionDescriptor, leaf: &AdminLeaf) -> Self {
        let actor_suffix = leaf.actor.as_ref().map(|it| format!(" by {it:?}")).unwrap_or_default();
        let text = format!(
            "the collection {:?} was {} at {}{actor_suffix}, with {} entries in its log",
            descriptor.name,
            descriptor.status.as_str(),
            Timestamp::from_micros(leaf.time_us),
            descriptor.tombstone.as_ref().map_or(0, |it| it.size)
        );
        RetentionEvent::of_drop(descriptor, text)
    }

    /// The description, with the name of the collection.
    pub fn sentence(&self, collection: &str) -> String {
        let text = &self.text;
        match self.kind {
            RetentionEventKind::Drop => text.clone(),
            RetentionEventKind::Restore(_) | RetentionEventKind::EmptyLog(_) => {
                format!("{collection:?} {text}")
            }
            _ => format!("{collection}: {text}"),
        }
    }
}

impl ErasureEntry {
    pub(super) fn new(leaf: &AdminLeaf, erasure: Erasure) -> Self {
        let time = Timestamp::from_micros(leaf.time_us);
        ErasureEntry { time, actor: leaf.actor.clone(), erasure }
    }
}
