//! The summary of a range of a log, for the audit of retention rules. Each leaf that `verify` or a monitor reads
//! passes through `LogSummary::add`. Several threads can read neighbouring ranges, whose summaries are then joined.

use std::ops::Range;

use bytes::Bytes;

use super::times::TimeCheck;
use crate::collection::{CollectionDescriptor, SYSTEM_COLLECTION_NAME};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::followed::writer_audit::FollowedWriterCheck;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::assessment::removals::max_days_of;
use crate::proof::{Erasure, Hash, LeafKind, LeafRef, Positions, hash_leaf};
use crate::shard::erasure::postponed::REQUEST_FIELD;

/// The fields that a stored leaf and a received one have in common.
pub(crate) struct LeafFields<'a> {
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
    pub(crate) block_count: u64,
    /// The records with a document, and the bytes of these.
    pub(crate) record_count: u64,
    pub(crate) document_bytes: u64,
    /// The hash of the last block header that was received.
    pub(crate) last_header_hash: Option<Hash>,
    /// The leaves without a body.
    pub(crate) bodyless_seqs: Positions,
    pub(super) time_check: TimeCheck,
    pub(crate) followed_writer_check: FollowedWriterCheck,
    pub(crate) admin_leaves: Vec<AdminLeaf>,
    /// The requests for an erasure that a rule or a hold has postponed.
    pub(super) erasure_requests: Vec<(AdminLeaf, Erasure)>,
}

/// Whether the collection `name` describes the collections of a group.
pub(crate) fn is_system_collection(name: &str) -> bool {
    name.split('.').next() == Some(SYSTEM_COLLECTION_NAME)
}

/// The postponed erasure in the body of the settings leaf `seq`. `None` for other settings leaves.
fn requested_erasure(body: &Bytes, seq: u64) -> Option<Erasure> {
    let object = Document::from_canonical(body.clone()).ok()?.try_to_object().ok()?;
    let request = Document::from_value(object.get(REQUEST_FIELD)?.as_object()?).ok()?;
    Erasure::from_document(&request, seq).ok()
}

impl LogSummary {
    /// An empty range of the collection `name`.
    pub(crate) fn new(name: &str) -> LogSummary {
        LogSummary { is_system: is_system_collection(name), ..LogSummary::default() }
    }

    /// Adds the next leaf of a verified read.
    pub(crate) fn add_verified_leaf(&mut self, leaf: &LeafRef<'_>, body: Option<&Bytes>) {
        let LeafRef { kind, seq, time_us, key, actor, .. } = *leaf;
        if kind == LeafKind::BlockHeader {
            self.last_header_hash = Some(hash_leaf(&leaf.to_owned().encode()));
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
    pub(crate) fn add_stored_leaf(&mut self, leaf: &StoredLeaf) {
        let StoredLeaf { kind, seq, time_us, .. } = *leaf;
        let body = match &leaf.body_slot {
            LedgerBodySlot::Live { body, .. } => Some(body),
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
        self.followed_writer_check.add(&entry);
        let LeafFields { kind, seq, time_us, key, actor, body, .. } = entry;
        self.extend_seqs(seq..seq + 1);
        self.time_check.add(kind, seq, time_us);
        let is_admin_leaf = match (kind, body) {
            (LeafKind::BlockHeader, _) => {
                self.block_count += 1;
                false
            }
            (_, None) => {
                self.bodyless_seqs.push_last(seq);
                kind != LeafKind::Record
            }
            (LeafKind::Record, Some(body)) => {
                self.record_count += 1;
                self.document_bytes += body.len() as u64;
                self.is_system && key.is_some_and(CollectionDescriptor::is_key)
            }
            // A leaf of the kind `Incarnation` marks a restore or a recovery, which begins a new log generation.
            (LeafKind::Erasure | LeafKind::Incarnation, Some(_)) => true,
            (_, Some(body)) => max_days_of(kind, body).is_some(),
        };
        if let Some(body) = body.filter(|_| kind == LeafKind::Settings)
            && let Some(request) = requested_erasure(body, seq)
        {
            let leaf =
                AdminLeaf { kind, seq, time_us, actor: actor.map(str::to_owned), body: None };
            self.erasure_requests.push((leaf, request));
        }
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
        self.extend_seqs(next.seqs);
        self.block_count += next.block_count;
        self.record_count += next.record_count;
        self.document_bytes += next.document_bytes;
        self.last_header_hash = next.last_header_hash.or(self.last_header_hash);
        self.time_check.append(next.time_check);
        self.followed_writer_check.append(next.followed_writer_check);
        self.admin_leaves.extend(next.admin_leaves);
        self.erasure_requests.extend(next.erasure_requests);
        self.bodyless_seqs.add(&next.bodyless_seqs);
    }

    fn extend_seqs(&mut self, next: Range<u64>) {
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
    pub(crate) fn erased_positions(&self) -> Result<Positions> {
        let mut runs = Vec::new();
        for admin_leaf in self.admin_leaves_of(LeafKind::Erasure) {
            runs.extend_from_slice(admin_leaf.erasure()?.positions.runs());
        }
        Ok(Positions::from_runs(runs))
    }
}
