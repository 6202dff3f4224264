//! An attacker who can change every byte of a closed database and knows its formats, but has none of its keys. The
//! forged database is consistent in itself: leaves, chain, roots, tiles, tables, indexes, counts and checksums all
//! match. The suite `history` first checks this, and then which clients detect the forgery.
//!
//! ```text
//!   ledger ──blocks──▶ edit ──renumbered and resealed───▶ ledger, tiles ──▶ restart point
//!                                                                                 │
//!                          tables, indexes, rendered files ◀──`repair`────────────┘
//! ```

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use blockdb::document::Value;
use blockdb::internals::collection::CollectionId;
use blockdb::internals::disk::Vfs;
use blockdb::internals::disk::pool::FilePool;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::ledger::{
    Ledger, LedgerBodySlot, LedgerOptions, LedgerPosition, PendingLeaf, StoredLeaf,
};
use blockdb::internals::lsm::BlockCache;
use blockdb::internals::shard::entry::signed::TreeHead;
use blockdb::internals::shard::restart_point::RestartPoint;
use blockdb::proof::keys::sign_statement;
use blockdb::proof::{KeyKind, LeafKind, SigningKey, VerifierKey, commitment, root_at};
use blockdb::{Document, Options, Result};

const SHARD: u32 = 0;

/// A block as the forger edits it. Its header is derived from these fields.
pub struct EditableBlock {
    /// Its leaves without the header.
    pub leaves: Vec<StoredLeaf>,
    /// The time in the header, in microseconds since 1970.
    pub sealed_us: i64,
}

/// An attacker editing a closed database on a simulated disk.
pub struct Forger {
    /// The disk, which the attacker can change freely.
    pub disk: Arc<SimDisk>,
    dir: PathBuf,
    /// The id of the database, which is also the id of its system collection.
    pub database_id: CollectionId,
    /// The restart point that the next opening will use.
    pub restart_point: RestartPoint,
}

impl Forger {
    /// Loads the database in the folder `dir`.
    pub fn new(disk: Arc<SimDisk>, dir: &str) -> Result<Forger> {
        let dir = PathBuf::from(dir);
        let found = RestartPoint::load(&*disk, &dir, SHARD)?;
        let (database_id, restart_point) = found.expect("a database has a restart point");
        Ok(Forger { disk, dir, database_id, restart_point })
    }

    /// Lets `edit` change the blocks of a collection, and then rewrites its ledger and tiles. Sequence numbers,
    /// revisions and the links between them are recomputed.
    pub fn rewrite(
        &mut self,
        id: CollectionId,
        edit: impl FnOnce(&mut [EditableBlock]),
    ) -> Result<()> {
        let mut read_blocks = self.blocks(id)?;
        edit(&mut read_blocks);
        read_blocks.retain(|block| !block.leaves.is_empty());
        renumber_leaves(&mut read_blocks);
        let folder = self.collection_folder(id);
        for dir in [folder.clone(), folder.join("tiles")] {
            // A short log has no tiles.
            for entry in self.disk.list(&dir).unwrap_or_default() {
                if entry.name.ends_with(".dat") {
                    self.disk.unlink(&dir.join(&entry.name)).expect("it was listed");
                }
            }
        }
        let open_ledger = self.ledger(id, LedgerPosition::default());
        for block in &read_blocks {
            let mut leaves = block.leaves.iter().map(pending_leaf);
            let count = block.leaves.len() as u64;
            open_ledger.append(open_ledger.seal(block.sealed_us, &mut leaves, count)?)?;
        }
        self.restart_point.ledger_positions.insert(id, open_ledger.sync()?);
        Ok(())
    }

    /// Stores the restart point, and lets the engine rebuild everything that is derived from ledgers. This needs no
    /// key.
    pub fn rebuild_derived_files(&mut self, options: &Options) -> Result<()> {
        self.store_restart_point()?;
        options.repair(&self.dir, None)?;
        *self = Forger::new(self.disk.clone(), &self.dir.to_string_lossy())?;
        Ok(())
    }

    /// Stores the restart point with a valid checksum.
    pub fn store_restart_point(&self) -> Result<()> {
        self.restart_point.store(&*self.disk, &self.dir, self.database_id, SHARD)
    }

    /// Writes or removes the checkpoint of a collection.
    pub fn set_checkpoint(&self, id: CollectionId, note: Option<&str>) {
        let path = self.collection_folder(id).join("checkpoint");
        match note {
            Some(note) => self.disk.write_file(path, note),
            // The file may be missing already.
            None => drop(self.disk.unlink(&path)),
        }
    }

    /// Returns the current size and root of a collection's log.
    pub fn tree_head(&self, id: CollectionId) -> Result<TreeHead> {
        let tiles = self.ledger(id, self.restart_point.ledger_positions[&id]).tiles();
        Ok(TreeHead { size: tiles.size(), root: root_at(&tiles, tiles.size())? })
    }

    /// Installs the attacker's own keys in the key folder and in the records of the system collection. With `should_replace`
    /// they replace the genuine pair. Otherwise they are a second pair that claims to follow it.
    pub fn install_own_keys(&mut self, should_replace: bool) -> Result<()> {
        let folder = self.dir.join("global_metadata").join("keys");
        let disk = self.disk.clone();
        let key_pair_number = if should_replace { 1 } else { 2 };
        let forge_key_record = |genuine: &StoredLeaf| {
            // A live body has not been erased.
            let LedgerBodySlot::Live { salt, body } = &genuine.body_slot else {
                panic!("nobody erased it")
            };
            let mut object = Document::from_canonical(body.clone())?.to_object();
            let mut forged_keys = Vec::new();
            for (field, kind) in [("log", KeyKind::Log), ("cose", KeyKind::Cose)] {
                let Some(Value::String(verifier_key_text)) = object.get(field) else {
                    panic!("a pair has both")
                };
                let key = SigningKey::from_seed(
                    VerifierKey::parse(verifier_key_text)?.name(),
                    kind,
                    &[66; 32],
                )?;
                object.insert(field, key.verifier().to_string());
                let file = folder.join(format!("{field}-{key_pair_number}.key"));
                disk.write_file(file, format!("{}\n", *key.to_text()));
                forged_keys.push(key);
            }
            if !should_replace {
                let name = forged_keys[0].name();
                let log_verifier_key = forged_keys[0].verifier();
                let cose_verifier_key = forged_keys[1].verifier();
                let created_at = object.get("created_at").expect("a pair has its time").clone();
                let Value::Timestamp(time) = &created_at else { panic!("it is a time") };
                let text = format!(
                    "blockdb/rotation@1\n{name}\n2\n{time}\n{log_verifier_key}\n{cose_verifier_key}\n"
                );
                object.insert("number", 2i64);
                object.insert("overlap_until", created_at);
                object.insert("rotation", sign_statement(&text, &[&forged_keys[0]])?.to_string());
            }
            let body = Document::from_value(&object)?.into_bytes();
            let key = genuine.key.as_ref().map(|_| format!("signing/{key_pair_number}").into());
            let body_slot = LedgerBodySlot::Live { salt: *salt, body };
            Ok::<_, blockdb::Error>(StoredLeaf { key, body_slot, ..genuine.clone() })
        };
        let mut result = Ok(());
        self.rewrite(self.database_id, |blocks| {
            let leaves = blocks.iter_mut().map(|block| &mut block.leaves);
            for leaves in leaves {
                let is_first_key_pair =
                    |leaf: &StoredLeaf| leaf.key.as_deref() == Some(b"signing/1");
                let Some(index) = leaves.iter().position(is_first_key_pair) else { continue };
                match forge_key_record(&leaves[index]) {
                    Ok(leaf) if should_replace => leaves[index] = leaf,
                    Ok(leaf) => leaves.insert(index + 1, leaf),
                    Err(error) => result = Err(error),
                }
            }
        })?;
        result
    }

    fn collection_folder(&self, id: CollectionId) -> PathBuf {
        self.dir.join("collections").join(id.folder_name())
    }

    fn ledger(&self, id: CollectionId, end: LedgerPosition) -> Ledger {
        let pool = Arc::new(FilePool::new(self.disk.clone(), 16));
        let cache = Arc::new(BlockCache::new(1 << 20));
        Ledger::open(pool, cache, self.collection_folder(id), id.0, LedgerOptions::default(), end)
    }

    fn blocks(&self, id: CollectionId) -> Result<Vec<EditableBlock>> {
        let mut blocks = Vec::new();
        let mut leaves = Vec::new();
        for leaf in self.ledger(id, self.restart_point.ledger_positions[&id]).iter(0) {
            let leaf = leaf?;
            match &leaf.body_slot {
                LedgerBodySlot::Header(header) => {
                    let sealed_us = header.timestamp;
                    blocks.push(EditableBlock { leaves: std::mem::take(&mut leaves), sealed_us });
                }
                _ => leaves.push(leaf),
            }
        }
        Ok(blocks)
    }
}

/// Numbers leaves and revisions as the engine does.
fn renumber_leaves(blocks: &mut [EditableBlock]) {
    let mut newest_revision_and_seq: HashMap<Vec<u8>, (u64, u64)> = HashMap::new();
    let mut seq = 0;
    for block in blocks {
        for leaf in &mut block.leaves {
            leaf.seq = seq;
            seq += 1;
            if let (LeafKind::Record, Some(key)) = (leaf.kind, &leaf.key) {
                let previous = newest_revision_and_seq.get(&**key).copied();
                let revision = previous.map_or(1, |(revision, _)| revision + 1);
                (leaf.revision, leaf.prev_seq) = (Some(revision), previous.map(|(_, seq)| seq));
                newest_revision_and_seq.insert(key.to_vec(), (revision, leaf.seq));
            }
        }
        // The block header is a leaf too.
        seq += 1;
    }
}

fn pending_leaf(leaf: &StoredLeaf) -> PendingLeaf<'_> {
    let LedgerBodySlot::Live { salt, body } = &leaf.body_slot else {
        panic!("leaf {} has no body", leaf.seq)
    };
    PendingLeaf {
        kind: leaf.kind,
        key: leaf.key.as_deref(),
        revision: leaf.revision,
        prev_seq: leaf.prev_seq,
        time_us: leaf.time_us,
        schema_version: leaf.schema_version,
        txn: leaf.txn.as_deref(),
        actor: leaf.actor.as_deref(),
        salt: *salt,
        body,
        commitment: commitment(salt, body),
    }
}
