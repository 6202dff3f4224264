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
    BodySlot, Ledger, LedgerOptions, LedgerPosition, PendingLeaf, StoredLeaf,
};
use blockdb::internals::lsm::BlockCache;
use blockdb::internals::shard::entry::signed::TreeHead;
use blockdb::internals::shard::restart_point::RestartPoint;
use blockdb::proof::keys::sign_statement;
use blockdb::proof::{KeyKind, LeafKind, SigningKey, VerifierKey, commitment, root_at};
use blockdb::{Document, Options, Result};

const SHARD: u32 = 0;

/// A block as the forger edits it. Its header is derived from these fields.
pub struct Block {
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
    pub database: CollectionId,
    /// The restart point that the next opening will use.
    pub restart: RestartPoint,
}

impl Forger {
    /// Loads the database in the folder `dir`.
    pub fn new(disk: Arc<SimDisk>, dir: &str) -> Result<Forger> {
        let dir = PathBuf::from(dir);
        let found = RestartPoint::load(&*disk, &dir, SHARD)?;
        let (database, restart) = found.expect("a database has a restart point");
        Ok(Forger { disk, dir, database, restart })
    }

    /// Lets `edit` change the blocks of a collection, and then rewrites its ledger and tiles. Sequence numbers,
    /// revisions and the links between them are recomputed.
    pub fn rewrite(&mut self, id: CollectionId, edit: impl FnOnce(&mut [Block])) -> Result<()> {
        let mut blocks = self.blocks(id)?;
        edit(&mut blocks);
        blocks.retain(|block| !block.leaves.is_empty());
        number(&mut blocks);
        let folder = self.folder(id);
        for dir in [folder.clone(), folder.join("tiles")] {
            // A short log has no tiles.
            for entry in self.disk.list(&dir).unwrap_or_default() {
                if entry.name.ends_with(".dat") {
                    self.disk.unlink(&dir.join(&entry.name)).expect("it was listed");
                }
            }
        }
        let ledger = self.ledger(id, LedgerPosition::default());
        for block in &blocks {
            let mut leaves = block.leaves.iter().map(pending);
            let count = block.leaves.len() as u64;
            ledger.append(ledger.seal(block.sealed_us, &mut leaves, count)?)?;
        }
        self.restart.collections.insert(id, ledger.sync()?);
        Ok(())
    }

    /// Stores the restart point, and lets the engine rebuild everything that is derived from ledgers. This needs no
    /// key.
    pub fn repair(&mut self, options: &Options) -> Result<()> {
        self.store()?;
        options.repair(&self.dir, None)?;
        *self = Forger::new(self.disk.clone(), &self.dir.to_string_lossy())?;
        Ok(())
    }

    /// Stores the restart point with a valid checksum.
    pub fn store(&self) -> Result<()> {
        self.restart.store(&*self.disk, &self.dir, self.database, SHARD)
    }

    /// Writes or removes the checkpoint of a collection.
    pub fn set_checkpoint(&self, id: CollectionId, note: Option<&str>) {
        let path = self.folder(id).join("checkpoint");
        match note {
            Some(note) => self.disk.write_file(path, note),
            // The file may be missing already.
            None => drop(self.disk.unlink(&path)),
        }
    }

    /// Returns the current size and root of a collection's log.
    pub fn head(&self, id: CollectionId) -> Result<TreeHead> {
        let tiles = self.ledger(id, self.restart.collections[&id]).tiles();
        Ok(TreeHead { size: tiles.size(), root: root_at(&tiles, tiles.size())? })
    }

    /// Installs the attacker's own keys in the key folder and in the records of the system collection. With `instead`
    /// they replace the genuine pair. Otherwise they are a second pair that claims to follow it.
    pub fn bring_keys(&mut self, instead: bool) -> Result<()> {
        let folder = self.dir.join("global_metadata").join("keys");
        let disk = self.disk.clone();
        let number = if instead { 1 } else { 2 };
        let record = |genuine: &StoredLeaf| {
            let BodySlot::Live { salt, body } = &genuine.slot else { panic!("nobody erased it") };
            let mut object = Document::from_canonical(body.clone())?.to_object();
            let mut own = Vec::new();
            for (field, kind) in [("log", KeyKind::Log), ("cose", KeyKind::Cose)] {
                let Some(Value::String(line)) = object.get(field) else {
                    panic!("a pair has both")
                };
                let key = SigningKey::from_seed(VerifierKey::parse(line)?.name(), kind, &[66; 32])?;
                object.insert(field, key.verifier().to_string());
                let file = folder.join(format!("{field}-{number}.key"));
                disk.write_file(file, format!("{}\n", *key.to_text()));
                own.push(key);
            }
            if !instead {
                let name = own[0].name();
                let log = own[0].verifier();
                let cose = own[1].verifier();
                let since = object.get("created_at").expect("a pair has its time").clone();
                let Value::Timestamp(time) = &since else { panic!("it is a time") };
                let text = format!("blockdb/rotation@1\n{name}\n2\n{time}\n{log}\n{cose}\n");
                object.insert("number", 2i64);
                object.insert("overlap_until", since);
                object.insert("rotation", sign_statement(&text, &[&own[0]])?.to_string());
            }
            let body = Document::from_value(&object)?.into_bytes();
            let key = genuine.key.as_ref().map(|_| format!("signing/{number}").into());
            let slot = BodySlot::Live { salt: *salt, body };
            Ok::<_, blockdb::Error>(StoredLeaf { key, slot, ..genuine.clone() })
        };
        let mut made = Ok(());
        self.rewrite(self.database, |blocks| {
            let leaves = blocks.iter_mut().map(|block| &mut block.leaves);
            for leaves in leaves {
                let is_pair = |leaf: &StoredLeaf| leaf.key.as_deref() == Some(b"signing/1");
                let Some(place) = leaves.iter().position(is_pair) else { continue };
                match record(&leaves[place]) {
                    Ok(leaf) if instead => leaves[place] = leaf,
                    Ok(leaf) => leaves.insert(place + 1, leaf),
                    Err(error) => made = Err(error),
                }
            }
        })?;
        made
    }

    fn folder(&self, id: CollectionId) -> PathBuf {
        self.dir.join("collections").join(id.folder())
    }

    fn ledger(&self, id: CollectionId, end: LedgerPosition) -> Ledger {
        let pool = Arc::new(FilePool::new(self.disk.clone(), 16));
        let cache = Arc::new(BlockCache::new(1 << 20));
        Ledger::open(pool, cache, self.folder(id), id.0, LedgerOptions::default(), end)
    }

    fn blocks(&self, id: CollectionId) -> Result<Vec<Block>> {
        let mut blocks = Vec::new();
        let mut leaves = Vec::new();
        for leaf in self.ledger(id, self.restart.collections[&id]).iter(0, true) {
            let leaf = leaf?;
            match &leaf.slot {
                BodySlot::Header(header) => {
                    let sealed_us = header.timestamp;
                    blocks.push(Block { leaves: std::mem::take(&mut leaves), sealed_us });
                }
                _ => leaves.push(leaf),
            }
        }
        Ok(blocks)
    }
}

/// Numbers leaves and revisions as the engine does.
fn number(blocks: &mut [Block]) {
    let mut newest: HashMap<Vec<u8>, (u64, u64)> = HashMap::new();
    let mut seq = 0;
    for block in blocks {
        for leaf in &mut block.leaves {
            leaf.seq = seq;
            seq += 1;
            if let (LeafKind::Record, Some(key)) = (leaf.kind, &leaf.key) {
                let before = newest.get(&**key).copied();
                let revision = before.map_or(1, |(revision, _)| revision + 1);
                (leaf.revision, leaf.prev_seq) = (Some(revision), before.map(|(_, seq)| seq));
                newest.insert(key.to_vec(), (revision, leaf.seq));
            }
        }
        // The block header is a leaf too.
        seq += 1;
    }
}

fn pending(leaf: &StoredLeaf) -> PendingLeaf<'_> {
    let BodySlot::Live { salt, body } = &leaf.slot else { panic!("leaf {} has no body", leaf.seq) };
    PendingLeaf {
        kind: leaf.kind,
        key: leaf.key.as_deref(),
        revision: leaf.revision,
        prev_seq: leaf.prev_seq,
        time_us: leaf.time_us,
        schema: leaf.schema,
        txn: leaf.txn.as_deref(),
        actor: leaf.actor.as_deref(),
        salt: *salt,
        body,
        commitment: commitment(salt, body),
    }
}
