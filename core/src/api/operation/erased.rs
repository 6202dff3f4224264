//! The erasures in a range of a log, for [`Collection::diff`](crate::Collection::diff) and for lists of erasures. An erased
//! record is missing in all other reads, so only the erasure's leaf shows when it was erased, and by which actor.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationRegistration, OperationResponse, OperationSpec,
    collection_operation_spec,
};
use crate::access::Permission;
use crate::api::position::LogBound;
use crate::document::Timestamp;
use crate::embedded::log_positions::{seq_after, validated_first_seq_after};
use crate::error::Result;
use crate::host::supervision;
use crate::limits::PAGE_RECORDS_MAX;
use crate::proof::{LeafKind, Positions};
use crate::shard::state::CollectionView;

/// The operations of this file.
pub const OPERATIONS: &[OperationRegistration] =
    &[OperationRegistration::dispatched_by_name::<ListErased>()];

/// Returns a page of the erasures in a range of the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ListErased {
    /// The name of the collection.
    pub collection: String,
    /// The place after which the range begins.
    pub after: Option<String>,
    /// The last place of the range.
    pub until: Option<String>,
    /// Return one entry per key. Then records that were written in the range and erased later are included too.
    pub by_key: bool,
    /// With `by_key`: only this key.
    pub key: Option<String>,
    /// The first erasure of the page, by the sequence number of its leaf.
    pub from_erasure: u64,
    /// The first record of this erasure on the page.
    pub from_seq: u64,
}

/// An erasure, or its part for one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[non_exhaustive]
pub struct ErasureInfo {
    /// The name of the collection.
    pub collection: String,
    /// The position of the erasure in the log.
    pub seq: u64,
    /// Its commit time, in RFC 3339.
    pub timestamp: String,
    /// The authenticated user who requested it.
    pub actor: Option<String>,
    /// The number of erased records.
    pub records: u64,
    /// The stated reason. A caller sees it with the permission `prove`, because proofs contain it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The key, if keys were requested. Personal keys are erased too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The revision of each erased record, if keys were requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revisions: Vec<u64>,
}

/// A page of erasures, in the order of the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ErasedPage {
    /// The erasures.
    pub erasures: Vec<ErasureInfo>,
    /// `from_erasure` and `from_seq` of the next page, if there is one.
    pub next: Option<(u64, u64)>,
}

impl OperationResponse for ErasedPage {}

impl Operation for ListErased {
    type Answer = ErasedPage;

    const FACTS: OperationSpec =
        collection_operation_spec("erased", "Lists the erasures in a range of the log.")
            .needs(Permission::Read)
            .hidden_from_api_docs();

    fn collection(&self) -> Option<&str> {
        Some(&self.collection)
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ErasedPage> {
        // Transactions erase nothing, so the list need not wait for prepared ones.
        let view = context.collection(&self.collection).view()?;
        let after = self.after.as_deref();
        let until = self.until.as_deref();
        let first_seq =
            // The last argument is the result if no position is given.
            validated_first_seq_after(context.database, &view, LogBound::parse_optional(after)?, 0)?;
        let end_seq =
            seq_after(context.database, &view, LogBound::parse_optional(until)?, u64::MAX)?;
        let key_revisions =
            self.key.as_ref().map(|key| view.revision_entries(key.as_bytes())).transpose()?;
        let mut page = ErasedPage::default();
        let mut remaining_capacity = PAGE_RECORDS_MAX;
        let shows_reasons = context
            .guard
            .is_none_or(|it| it.principal.has_permission(Permission::Prove, &self.collection));
        let erasures = view.collection.erasures.load_full();
        let seq_range = first_seq.max(self.from_erasure)..view.end_seq;
        for erasure_leaf in erasures.leaves.iter().filter(|leaf| seq_range.contains(&leaf.seq)) {
            // This fails if the caller no longer needs the result.
            supervision::check_cancelled()?;
            let is_leaf_in_range = erasure_leaf.seq < end_seq;
            let erases_in_range =
                self.by_key && erasure_leaf.first < end_seq && erasure_leaf.last >= first_seq;
            if !is_leaf_in_range && !erases_in_range {
                continue;
            }
            let from_seq = if erasure_leaf.seq == self.from_erasure { self.from_seq } else { 0 };
            if remaining_capacity == 0 {
                return Ok(ErasedPage { next: Some((erasure_leaf.seq, from_seq)), ..page });
            }
            let erasure = view.collection.erasure_at(erasure_leaf.seq)?;
            let stored_leaf = view.collection.read_leaf_without_body(erasure_leaf.seq)?;
            let summary = ErasureInfo {
                collection: self.collection.clone(),
                seq: erasure_leaf.seq,
                timestamp: Timestamp::from_micros(stored_leaf.time_us).to_string(),
                actor: stored_leaf.actor,
                records: erasure.records,
                reason: shows_reasons.then(|| erasure.reason.clone()),
                key: None,
                revisions: Vec::new(),
            };
            if !self.by_key {
                page.erasures.push(summary);
                remaining_capacity -= 1;
                continue;
            }
            // List the records that concern the range, as many as the page can take.
            let mut positions = if is_leaf_in_range {
                erasure.positions.restricted_to(from_seq, u64::MAX)
            } else {
                erasure.positions.restricted_to(from_seq.max(first_seq), end_seq)
            };
            if let Some(entries) = &key_revisions {
                let seqs = entries.iter().rev().map(|entry| entry.seq);
                let runs: Vec<_> =
                    seqs.filter(|seq| positions.contains(*seq)).map(|seq| (seq, seq)).collect();
                positions = Positions::from_runs(runs);
            }
            let mut seqs = positions.iter();
            let page_seqs: Vec<u64> = seqs.by_ref().take(remaining_capacity).collect();
            remaining_capacity -= page_seqs.len();
            page.erasures.extend(split_by_key(&view, &summary, &page_seqs)?);
            if let Some(next_seq) = seqs.next() {
                return Ok(ErasedPage { next: Some((erasure_leaf.seq, next_seq)), ..page });
            }
        }
        Ok(page)
    }
}

/// Divides an erasure by the keys of the records at `seqs`.
fn split_by_key(
    view: &CollectionView,
    summary: &ErasureInfo,
    seqs: &[u64],
) -> Result<Vec<ErasureInfo>> {
    let mut revisions_by_key: BTreeMap<Option<String>, Vec<u64>> = BTreeMap::new();
    let mut reader = view.collection.ledger.reader();
    for seq in seqs {
        // The positions of an erasure can include headers of blocks.
        let leaf = view.collection.try_read_with(&mut reader, *seq)?;
        let Some(leaf) = leaf.filter(|leaf| leaf.kind == LeafKind::Record) else { continue };
        // A personal key can still be in a file, until the background work has removed it.
        let key = leaf.key.as_deref().filter(|_| !view.collection.has_personal_keys);
        let key = key.map(|key| String::from_utf8_lossy(key).into_owned());
        revisions_by_key.entry(key).or_default().push(leaf.revision.unwrap_or(1));
    }
    let key_erasure = |(key, revisions): (Option<String>, Vec<u64>)| ErasureInfo {
        records: revisions.len() as u64,
        key,
        revisions,
        ..summary.clone()
    };
    Ok(revisions_by_key.into_iter().map(key_erasure).collect())
}
