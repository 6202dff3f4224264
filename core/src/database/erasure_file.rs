//! The file of erasures: a list of erased records that names nobody. A restore of an older backup erases them again.
//!
//! The file names collections and positions. Each line of positions also has the hash of their block, which commits to all
//! leaves up to its end. So if a log went on differently, its records at these positions are not touched. Backups consist of
//! whole blocks, so they have either all records of a line or none.
//!
//! `erasure_file/text.rs` has the format.

mod text;

use serde::{Deserialize, Serialize};

use crate::collection::{CollectionId, Descriptor, Status};
use crate::database::Database;
use crate::error::{Error, Result};
use crate::host::supervision;
use crate::ledger::{Ledger, Slot};
use crate::proof::{Hash, LeafKind, Positions};
use crate::shard::expiry::is_reason_of_expiry;
use crate::shard::state::View;

/// The erased records of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErasureFile {
    database_id: CollectionId,
    collections: Vec<ListedCollection>,
}

/// The erased records of one collection.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ListedCollection {
    id: CollectionId,
    /// Only for people who read the file.
    name: String,
    is_purged: bool,
    blocks: Vec<ListedBlock>,
}

/// The erased records of one block.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ListedBlock {
    id: u64,
    hash: Hash,
    /// They may include leaves that are not records.
    positions: Positions,
}

/// What a restore has done with a file of erasures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedErasures {
    /// The number of records whose documents were in the backup, and were not restored.
    pub records: u64,
    /// Sentences that describe which parts of the file were not applied, and why.
    pub not_applied: Vec<String>,
}

impl Database {
    /// Returns the file of erasures. It leaves out expired records, because a restored database erases them by itself.
    pub fn erasure_file(&self) -> Result<String> {
        self.check_open()?;
        let mut file =
            ErasureFile { database_id: self.shard.env.database_id, collections: Vec::new() };
        for shard in self.shards() {
            let state = shard.snapshot();
            let own = state.collections.values().filter(|view| view.descriptor.status.is_own());
            for view in own {
                let in_it = |error: Error| error.note(format!("in {:?}", view.descriptor.name));
                let listed = list(view).map_err(in_it)?;
                file.collections.extend((!listed.blocks.is_empty()).then_some(listed));
            }
        }
        Ok(file.into_text())
    }
}

fn list(view: &View) -> Result<ListedCollection> {
    let (core, is_purged) = (&view.core, view.descriptor.status == Status::Purged);
    let mut runs = Vec::new();
    if is_purged {
        runs.push((0, view.end_seq));
    } else {
        for leaf in &core.erasures.load_full().leaves {
            let erasure = core.erasure_at(leaf.seq)?;
            if !is_reason_of_expiry(&erasure.reason) || core.read_leaf(leaf.seq)?.actor.is_some() {
                runs.extend_from_slice(erasure.positions.runs());
            }
        }
    }
    let erased = Positions::from_runs(runs);
    let (mut blocks, mut next) = (Vec::new(), erased.first());
    // Records after the last block are in no backup.
    while let Some(seq) = next
        && let Some((header, hash)) = core.ledger.header_of_seq(seq)?
    {
        supervision::check_rights()?;
        let header_seq = header.first_seq + header.count;
        let positions = erased.within(header.first_seq, header_seq);
        if !positions.is_empty() {
            blocks.push(ListedBlock { id: header.id, hash, positions });
        }
        next = erased.first_from(header_seq + 1);
    }
    Ok(ListedCollection { id: core.id, name: view.descriptor.name.clone(), is_purged, blocks })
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
    pub fn join(root: &str, others: &[String]) -> Result<String> {
        let mut whole = ErasureFile::parse(root)?;
        for other in others {
            whole.collections.extend(ErasureFile::parse(other)?.collections);
        }
        Ok(whole.into_text())
    }

    fn listed(&self, id: CollectionId) -> Option<&ListedCollection> {
        self.collections.iter().find(|listed| listed.id == id)
    }

    /// Whether the collection was purged, with exactly the blocks of `ledger`.
    pub fn has_purge_of(&self, id: CollectionId, ledger: &Ledger) -> bool {
        let purged = self.listed(id).filter(|listed| listed.is_purged);
        let last = purged.and_then(|listed| listed.blocks.last());
        last.is_some_and(|last| last.hash == ledger.position().head)
    }

    /// Returns the listed records that still have their documents in `ledger`, before `end_seq`. Adds the result to
    /// `applied`.
    pub fn due(
        &self,
        descriptor: &Descriptor,
        ledger: &Ledger,
        end_seq: u64,
        applied: &mut AppliedErasures,
    ) -> Result<Positions> {
        let Some(listed) = self.listed(descriptor.id) else { return Ok(Positions::default()) };
        let (name, mut reader) = (&descriptor.name, ledger.reader());
        let (mut due, mut other_blocks) = (Positions::default(), 0);
        let mut earlier = Vec::new();
        for block in &listed.blocks {
            let found = ledger.header(block.id)?;
            let Some((header, hash)) = found.filter(|(header, _)| header.first_seq < end_seq)
            else {
                break;
            };
            if hash != block.hash {
                other_blocks += 1;
                continue;
            }
            let header_seq = header.first_seq + header.count;
            for seq in block.positions.within(header.first_seq, header_seq).iter() {
                let leaf = reader.read(seq)?.filter(|leaf| leaf.kind == LeafKind::Record);
                let Some(leaf) = leaf.filter(|leaf| matches!(leaf.slot, Slot::Live { .. })) else {
                    continue;
                };
                due.push_last(seq);
                // The earlier revisions of a personal key were erased before (`shard/keys.rs`). The file lacks those
                // that have expired.
                let mut prev_seq = leaf.prev_seq.filter(|_| descriptor.settings.personal_keys);
                while let Some(seq) = prev_seq.filter(|seq| !due.contains(*seq)) {
                    let leaf = ledger.read(seq)?;
                    let leaf = leaf.filter(|leaf| matches!(leaf.slot, Slot::Live { .. }));
                    earlier.extend(leaf.is_some().then_some((seq, seq)));
                    prev_seq = leaf.and_then(|leaf| leaf.prev_seq);
                }
            }
        }
        due.add(&Positions::from_runs(earlier));
        if other_blocks > 0 {
            applied.not_applied.push(format!(
                "{name}: {other_blocks} blocks in the file of erasures differ from those of the backup, because the log went \
                 on differently. Their records were restored"
            ));
        }
        if descriptor.status != Status::Live && !due.is_empty() {
            applied.not_applied.push(format!(
                "{name}: {} listed records keep their documents until the collection is purged, because it is dropped in the \
                 backup",
                due.count()
            ));
            return Ok(Positions::default());
        }
        applied.records += due.count();
        Ok(due)
    }
}
