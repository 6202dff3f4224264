//! The summary of a range of a log, for the audit of retention rules. Each leaf that `verify` or a monitor reads
//! passes through `LogSummary::add`. Several threads can read neighbouring ranges, whose summaries are then joined.

use std::ops::Range;

use bytes::Bytes;

use super::cdc_writer::CdcWriterCheck;
use super::times::TimeCheck;
use crate::collection::{Descriptor, SYSTEM_NAME};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{BodySlot, StoredLeaf};
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{Erasure, Hash, LeafKind, LeafRef, Positions, hash_leaf};

/// The fields that a stored leaf and a received one have in common.
pub(super) struct LeafFields<'a> {
    pub kind: LeafKind,
    pub seq: u64,
    time_us: i64,
    pub key: Option<&'a [u8]>,
    actor: Option<&'a str>,
    pub body: Option<&'a Bytes>,
    pub is_in_transaction: bool,
}

/// A leaf that sets rules, erases records or marks a restore. In a system collection, a record that describes a
/// collection is one too.
pub(crate) struct AdminLeaf {
    pub kind: LeafKind,
    pub seq: u64,
    pub time_us: i64,
    pub actor: Option<String>,
    pub body: Option<Bytes>,
}

impl AdminLeaf {
    /// Its body, which no erasure may remove.
    pub fn document(&self) -> Result<Document> {
        let Some(body) = &self.body else {
            let detail =
                format!("the entry with seq {} is not a record, but its body is erased", self.seq);
            return Err(Error::new(Code::IntegrityViolation, detail));
        };
        Document::from_canonical(body.clone())
    }

    /// The content of an erasure leaf.
    pub fn erasure(&self) -> Result<Erasure> {
        Erasure::from_document(&self.document()?, self.seq)
    }
}

/// The content of a range of leaves.
#[derive(Default)]
pub struct LogSummary {
    is_system: bool,
    pub(crate) seqs: Range<u64>,
    pub(crate) blocks: u64,
    /// The records with a document, and the bytes of these.
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// The hash of the last block header that was received.
    pub(crate) head: Option<Hash>,
    /// The leaves without a body.
    pub(crate) without_body: Positions,
    pub(super) times: TimeCheck,
    pub(super) writer: CdcWriterCheck,
    pub(crate) admin_leaves: Vec<AdminLeaf>,
}

/// Whether the collection `name` describes the collections of a group.
pub(crate) fn is_system(name: &str) -> bool {
    name.split('.').next() == Some(SYSTEM_NAME)
}

impl LogSummary {
    /// An empty range of the collection `name`.
    pub(crate) fn new(name: &str) -> LogSummary {
        LogSummary { is_system: is_system(name), ..LogSummary::default() }
    }

    /// Adds the next leaf of a verified read.
    pub(crate) fn add_received(&mut self, leaf: &LeafRef<'_>, body: Option<&Bytes>) {
        let LeafRef { kind, seq, time_us, key, actor, .. } = *leaf;
        if kind == LeafKind::BlockHeader {
            self.head = Some(hash_leaf(&leaf.to_owned().encode()));
        }
        self.add(LeafFields {
            kind,
            seq,
            time_us,
            key,
            actor,
            body,
            is_in_transaction: leaf.txn.is_some(),
        });
    }

    /// Adds the next leaf of a ledger.
    pub(crate) fn add_stored(&mut self, leaf: &StoredLeaf) {
        let StoredLeaf { kind, seq, time_us, .. } = *leaf;
        let body = match &leaf.slot {
            BodySlot::Live { body, .. } => Some(body),
            _ => None,
        };
        self.add(LeafFields {
            kind,
            seq,
            time_us,
            key: leaf.key.as_deref(),
            actor: leaf.actor.as_deref(),
            body,
            is_in_transaction: leaf.txn.is_some(),
        });
    }

    fn add(&mut self, entry: LeafFields<'_>) {
        self.writer.add(&entry);
        let LeafFields { kind, seq, time_us, key, actor, body, .. } = entry;
        self.extend(seq..seq + 1);
        self.times.add(kind, seq, time_us);
        let is_admin_leaf = match (kind, body) {
            (LeafKind::BlockHeader, _) => {
                self.blocks += 1;
                false
            }
            (_, None) => {
                self.without_body.push_last(seq);
                kind != LeafKind::Record
            }
            (LeafKind::Record, Some(body)) => {
                self.records += 1;
                self.bytes += body.len() as u64;
                self.is_system && key.is_some_and(Descriptor::is_key)
            }
            (LeafKind::Erasure | LeafKind::Incarnation, Some(_)) => true,
            (_, Some(body)) => max_days_of(kind, body).is_some(),
        };
        if is_admin_leaf {
            // A copy of the body does not keep its whole block in memory.
            let body = body.map(|body| Bytes::copy_from_slice(body));
            self.admin_leaves.push(AdminLeaf {
                kind,
                seq,
                time_us,
                actor: actor.map(str::to_owned),
                body,
            });
        }
    }

    /// Adds the next range.
    pub(crate) fn append(&mut self, next: LogSummary) {
        self.extend(next.seqs);
        self.blocks += next.blocks;
        self.records += next.records;
        self.bytes += next.bytes;
        self.head = next.head.or(self.head);
        self.times.append(next.times);
        self.writer.append(next.writer);
        self.admin_leaves.extend(next.admin_leaves);
        self.without_body.add(&next.without_body);
    }

    fn extend(&mut self, next: Range<u64>) {
        if self.seqs.is_empty() {
            self.seqs = next;
        } else {
            self.seqs.end = self.seqs.end.max(next.end);
        }
    }

    /// Its administrative leaves of one kind.
    pub(crate) fn admin_leaves_of(&self, kind: LeafKind) -> impl Iterator<Item = &AdminLeaf> {
        self.admin_leaves.iter().filter(move |admin_leaf| admin_leaf.kind == kind)
    }

    /// The records that its erasures name.
    pub(crate) fn erased(&self) -> Result<Positions> {
        let mut runs = Vec::new();
        for admin_leaf in self.admin_leaves_of(LeafKind::Erasure) {
            runs.extend_from_slice(admin_leaf.erasure()?.positions.runs());
        }
        Ok(Positions::from_runs(runs))
    }
}
