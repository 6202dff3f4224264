//! The file of erasures: a list of erased records that names no person. A restore of an older backup erases them
//! again, and so does the recovery from an older replica (`erasure_file/replica_recovery.rs`).
//!
//! The file names collections and positions. Each line of positions also has the hash of their block, which commits to
//! all leaves up to its end. So if a log went on differently, its records at these positions are not touched. Backups
//! consist of whole blocks, so they have either all records of a line or none.
//!
//! A copy of a database has the same id and the same early blocks. So the file may override the rules in a backup only
//! if its log continues this backup (`erasure_file/lineage.rs`). Otherwise its erasures are postponed like new
//! requests.
//!
//! `erasure_file/text.rs` has the format.

mod lineage;
#[cfg(feature = "cluster")]
mod replica_recovery;
mod text;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::erasure::Eraser;
use crate::error::{Code, Error, Reason, Result};
use crate::host::supervision;
use crate::ledger::{Ledger, LedgerBodySlot};
use crate::proof::assessment::removals::days_in_expiry_reason;
use crate::proof::{Hash, LeafKind, Positions};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::erasure::postponed::{erase_due_records, postpone_erasure, postponed_positions};
use crate::shard::state::CollectionView;
use lineage::{LogLineage, has_retention_rules};

/// The reason of the erasures that a restore postpones.
const POSTPONED_REASON: &str = "requested before the restore of an earlier state";

/// The erased records of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErasureFile {
    database_id: CollectionId,
    collections: Vec<CollectionErasures>,
}

/// The erased records of one collection.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CollectionErasures {
    id: CollectionId,
    /// Only for people who read the file.
    name: String,
    /// Live, dropped or purged.
    status: CollectionStatus,
    lineage: LogLineage,
    blocks: Vec<BlockErasures>,
    /// The records whose erasure a rule has postponed.
    postponed: Vec<BlockErasures>,
}

/// The listed records of one collection that still have their documents in a backup.
#[derive(Debug, Default)]
pub(crate) struct RestoreErasurePlan {
    /// Those whose documents are not restored.
    pub seqs_to_erase_now: Positions,
    /// Those that were erased in a log which does not continue the backup. The restored rules decide about them.
    from_other_lineage: Positions,
    /// Those whose erasure was postponed.
    postponed: Positions,
}

/// The erased records of one block.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BlockErasures {
    block_number: u64,
    hash: Hash,
    /// They may include leaves that are not records.
    positions: Positions,
}

/// What a restore or a recovery has done with a file of erasures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedErasures {
    /// The number of records whose documents were in the backup, and were not restored.
    pub records: u64,
    /// Sentences that describe which parts of the file were not applied, and why.
    pub not_applied: Vec<String>,
}

impl Eraser<'_> {
    /// Returns the file of erasures. It leaves out expired records, because a restored database erases them by itself.
    pub fn erasure_file(&self) -> Result<String> {
        self.group_handle.check_open()?;
        let mut file = ErasureFile {
            database_id: self.shard.env.system_collection_id,
            collections: Vec::new(),
        };
        for shard in self.group_handle.shards() {
            let state = shard.snapshot();
            let owned_views = state
                .collections
                .values()
                .filter(|view| view.descriptor.status.is_owned_by_this_group());
            for view in owned_views {
                let add_context =
                    |error: Error| error.note(format!("in {:?}", view.descriptor.name));
                let mut collection_erasures = list_erasures(view).map_err(add_context)?;
                if !collection_erasures.blocks.is_empty() {
                    collection_erasures.lineage =
                        LogLineage::read(view, [self.group_handle.group_zero_shard(), &shard])
                            .map_err(add_context)?;
                }
                let has_records = !collection_erasures.blocks.is_empty()
                    || !collection_erasures.postponed.is_empty();
                if has_records || collection_erasures.status != CollectionStatus::Live {
                    file.collections.push(collection_erasures);
                }
            }
        }
        Ok(file.into_text())
    }

    /// Requests the erasure of the records that a restore has copied although they are listed, and erases those that
    /// no rule protects.
    pub(crate) fn request_listed_erasures(
        &self,
        id: CollectionId,
        plan: &RestoreErasurePlan,
        applied: &mut AppliedErasures,
    ) -> Result<()> {
        let mut positions = plan.from_other_lineage.clone();
        positions.add(&plan.postponed);
        let state = self.shard.snapshot();
        let Some(view) = state.live_view(id).filter(|_| !positions.is_empty()) else {
            return Ok(());
        };
        let mut newly_postponed = positions.clone();
        newly_postponed.remove(&postponed_positions(view)?);
        let admin_op = AdminOp::begin(self.shard)?;
        postpone_erasure(&admin_op, view, newly_postponed, POSTPONED_REASON)?;
        erase_due_records(&admin_op, id)?;
        let count_retained =
            |seqs: &Positions| seqs.iter().filter(|seq| !view.collection.is_erased(*seq)).count();
        applied.records += positions.count() - count_retained(&positions) as u64;
        let name = &view.descriptor.name;
        let other_lineage_count = count_retained(&plan.from_other_lineage);
        let postponed_count = count_retained(&plan.postponed);
        if other_lineage_count > 0 {
            applied.not_applied.push(format!(
                "{name}: {other_lineage_count} listed records were restored, because a rule in the backup protects them, and the file \
                 is from a log that does not continue this backup. They are erased when the rule ends. If the file is from \
                 a trial copy, restore again with the file of the original"
            ));
        }
        if postponed_count > 0 {
            applied.not_applied.push(format!(
                "{name}: the erasure of {postponed_count} records is postponed again. They are erased when their rule ends"
            ));
        }
        let unprotected_count = plan.postponed.count() - postponed_count as u64;
        if unprotected_count > 0 {
            applied.not_applied.push(format!(
                "{name}: the erasure of {unprotected_count} records was not postponed again, because no rule in the backup \
                 protects them now. They were erased. If a later rule still applies to them, keep the backup"
            ));
        }
        Ok(())
    }
}

fn list_erasures(view: &CollectionView) -> Result<CollectionErasures> {
    let collection = &view.collection;
    let status = view.descriptor.status;
    let is_purged = status == CollectionStatus::Purged;
    let mut runs = Vec::new();
    if is_purged {
        runs.push((0, view.end_seq));
    } else {
        // The leaves that the opening could not read may be erasures.
        collection.check_no_lost_keys()?;
        collection.ledger.check_appendable()?;
        for leaf in &collection.erasures.load_full().leaves {
            let erasure = collection.erasure_at(leaf.seq)?;
            // Skips expiries: erasures whose reason states an age, and which no user has requested.
            if days_in_expiry_reason(&erasure.reason).is_none()
                || collection.read_leaf_without_body(leaf.seq)?.actor.is_some()
            {
                runs.extend_from_slice(erasure.positions.runs());
            }
        }
    }
    let postponed = if is_purged { Positions::default() } else { postponed_positions(view)? };
    let ledger = &collection.ledger;
    let erased = Positions::from_runs(runs);
    let blocks = match group_by_block(ledger, &erased) {
        // The status is enough for a restore to name the purge, and the other collections must be listed.
        Err(error)
            if is_purged
                && (error.code() == Code::Corrupt
                    || error.reason() == Some(Reason::ArchiveUnavailable)) =>
        {
            group_by_block(ledger, &erased.restricted_to(ledger.archived_end_seq()?, view.end_seq))?
        }
        blocks => blocks?,
    };
    Ok(CollectionErasures {
        id: collection.id,
        name: view.descriptor.name.clone(),
        status,
        lineage: LogLineage::default(),
        blocks,
        postponed: group_by_block(&collection.ledger, &postponed)?,
    })
}

fn group_by_block(ledger: &Ledger, erased: &Positions) -> Result<Vec<BlockErasures>> {
    let mut blocks = Vec::new();
    let mut next_seq = erased.first();
    // Records after the last block are in no backup.
    while let Some(seq) = next_seq
        && let Some((header, hash)) = ledger.block_header_containing(seq)?
    {
        supervision::check_caller_rights()?;
        let header_seq = header.first_seq + header.count;
        let positions = erased.restricted_to(header.first_seq, header_seq);
        if !positions.is_empty() {
            blocks.push(BlockErasures { block_number: header.id, hash, positions });
        }
        next_seq = erased.first_from(header_seq + 1);
    }
    Ok(blocks)
}

impl ErasureFile {
    /// Reads a file for the restore of a backup of the database `database_id`.
    pub fn for_restore(text: &str, database_id: CollectionId) -> Result<ErasureFile> {
        let file = ErasureFile::parse(text)?;
        if file.database_id != database_id {
            return Err(Error::invalid(format!(
                "the file of erasures belongs to the database {}, and the backup to {database_id}; use the file that \
                 `blockdb erasures` has printed for the database of this backup",
                file.database_id
            )));
        }
        Ok(file)
    }

    /// Joins the file of group 0 and those of further groups.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub fn merge_texts(group_zero_text: &str, others: &[String]) -> Result<String> {
        let mut merged = ErasureFile::parse(group_zero_text)?;
        for other in others {
            merged.collections.extend(ErasureFile::parse(other)?.collections);
        }
        Ok(merged.into_text())
    }

    fn find_collection(&self, id: CollectionId) -> Option<&CollectionErasures> {
        self.collections.iter().find(|entry| entry.id == id)
    }

    /// Whether the collection was purged, with exactly the blocks of `ledger`.
    pub fn has_purge_of(&self, id: CollectionId, ledger: &Ledger) -> bool {
        let purged =
            self.find_collection(id).filter(|entry| entry.status == CollectionStatus::Purged);
        let last = purged.and_then(|entry| entry.blocks.last());
        last.is_some_and(|last| last.hash == ledger.position().head_hash)
    }

    /// Returns the listed records that still have their documents in `ledger`, before `end_seq`. Adds the result
    /// to `applied`. `is_ignorable` says which errors of the ledger the restore ignores.
    pub(crate) fn plan_for_restore(
        &self,
        descriptor: &CollectionDescriptor,
        (ledger, is_ignorable): (&Ledger, &dyn Fn(&Error) -> bool),
        end_seq: u64,
        applied: &mut AppliedErasures,
    ) -> Result<RestoreErasurePlan> {
        let Some(entry) = self.find_collection(descriptor.id) else {
            return Ok(RestoreErasurePlan::default());
        };
        let name = &descriptor.name;
        let mut mismatched_blocks = 0;
        let mut find_live_records = |blocks| {
            records_with_documents(
                blocks,
                descriptor,
                (ledger, is_ignorable),
                end_seq,
                &mut mismatched_blocks,
            )
        };
        let erased = find_live_records(&entry.blocks[..])?;
        let mut postponed = find_live_records(&entry.postponed[..])?;
        postponed.remove(&erased);
        if mismatched_blocks > 0 {
            applied.not_applied.push(format!(
                "{name}: {mismatched_blocks} blocks in the file of erasures differ from those of the backup, because the log went \
                 on differently. Their records were restored"
            ));
        }
        if descriptor.status != CollectionStatus::Live {
            let count = erased.count() + postponed.count();
            if count > 0 {
                applied.not_applied.push(format!(
                    "{name}: {count} listed records keep their documents until the collection is purged, because it is dropped \
                     in the backup"
                ));
            }
            return Ok(RestoreErasurePlan::default());
        }
        if entry.status != CollectionStatus::Live {
            applied.not_applied.push(format!(
                "{name}: the collection was dropped later, and the restore has brought it back. To remove it again, run \
                 `blockdb drop {name} --purge --yes` on the restored database"
            ));
        }
        if mismatched_blocks > 0 && has_retention_rules(descriptor)
            || !entry.lineage.may_override_retention(descriptor, end_seq)
        {
            return Ok(RestoreErasurePlan {
                from_other_lineage: erased,
                postponed,
                ..RestoreErasurePlan::default()
            });
        }
        applied.records += erased.count();
        Ok(RestoreErasurePlan {
            seqs_to_erase_now: erased,
            postponed,
            ..RestoreErasurePlan::default()
        })
    }

    /// The leaves that the file lists as erased from the collection `id`.
    pub(crate) fn erased_positions(&self, id: CollectionId) -> Positions {
        let blocks = self.find_collection(id).into_iter().flat_map(|entry| &entry.blocks);
        Positions::from_runs(blocks.flat_map(|block| block.positions.runs().iter().copied()))
    }

    /// Adds a remark if the file lists records that are newer than the restored logs, which have these numbers of
    /// blocks.
    pub(crate) fn warn_about_newer_records(
        &self,
        block_counts: &BTreeMap<CollectionId, u64>,
        applied: &mut AppliedErasures,
    ) {
        let has_newer_blocks = |entry: &&CollectionErasures| {
            let restored_block_count = block_counts.get(&entry.id).copied().unwrap_or(0);
            entry
                .blocks
                .iter()
                .chain(&entry.postponed)
                .any(|block| block.block_number >= restored_block_count)
        };
        let newer_collections = self.collections.iter().filter(has_newer_blocks);
        let names: Vec<&str> = newer_collections.map(|entry| entry.name.as_str()).collect();
        if !names.is_empty() {
            applied.not_applied.push(format!(
                "{}: the file also lists records that are newer than the restored state. The file of the restored database \
                 will lack them, so do not overwrite this one while later backups exist",
                names.join(", ")
            ));
        }
    }
}

/// Returns the records of `blocks` that have their documents in `ledger`, before `end_seq`. Counts the blocks that
/// differ.
fn records_with_documents(
    blocks: &[BlockErasures],
    descriptor: &CollectionDescriptor,
    (ledger, is_ignorable): (&Ledger, &dyn Fn(&Error) -> bool),
    end_seq: u64,
    mismatched_blocks: &mut u64,
) -> Result<Positions> {
    let mut seqs = Positions::default();
    let mut earlier_revisions = Vec::new();
    let mut reader = ledger.reader();
    // Returns false after the end.
    let mut add_block = |block: &BlockErasures| -> Result<bool> {
        let stored_header = ledger.header(block.block_number)?;
        let Some((header, hash)) = stored_header.filter(|(header, _)| header.first_seq < end_seq)
        else {
            return Ok(false);
        };
        if hash != block.hash {
            *mismatched_blocks += 1;
            return Ok(true);
        }
        let header_seq = header.first_seq + header.count;
        for seq in block.positions.restricted_to(header.first_seq, header_seq).iter() {
            let leaf = reader.read(seq)?.filter(|leaf| leaf.kind == LeafKind::Record);
            let Some(leaf) =
                leaf.filter(|leaf| matches!(leaf.body_slot, LedgerBodySlot::Live { .. }))
            else {
                continue;
            };
            seqs.push_last(seq);
            // The earlier revisions of a personal key were erased before (`shard/read/keys.rs`). The file lacks those
            // that have expired.
            let mut prev_seq = leaf.prev_seq.filter(|_| descriptor.settings.personal_keys);
            while let Some(seq) = prev_seq.filter(|seq| !seqs.contains(*seq)) {
                let leaf = ledger.read(seq)?;
                let leaf =
                    leaf.filter(|leaf| matches!(leaf.body_slot, LedgerBodySlot::Live { .. }));
                earlier_revisions.extend(leaf.is_some().then_some((seq, seq)));
                prev_seq = leaf.and_then(|leaf| leaf.prev_seq);
            }
        }
        Ok(true)
    };
    let mut unreadable = Positions::default();
    for block in blocks {
        match add_block(block) {
            // The restore of a damaged backup may still find some of these documents.
            Err(error) if is_ignorable(&error) => {
                unreadable.add(&block.positions.restricted_to(0, end_seq))
            }
            Ok(false) => break,
            result => result.map(drop)?,
        }
    }
    seqs.add(&unreadable);
    seqs.add(&Positions::from_runs(earlier_revisions));
    Ok(seqs)
}
