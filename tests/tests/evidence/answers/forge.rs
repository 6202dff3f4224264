//! A log whose owner writes any leaves and any runs, and signs them. Everything follows from a seed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use blockdb::internals::disk::Vfs;
use blockdb::internals::disk::pool::FilePool;
use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::ledger::{Ledger, LedgerOptions, LedgerPosition, PendingLeaf};
use blockdb::internals::lsm::BlockCache;
use blockdb::internals::maps::{
    MapEntryBatch, MapEntryMeta, MapProver, MapRun, MapRunBuilder, MapRunWriter, RunFolder,
    RunFooter, RunScan, map_commitment, prove_leaves,
};
use blockdb::proof::answer::{
    Answer, Bound, Checker, Definition, Head, Page, ProvenQuery, ShownLeaf, Statement,
};
use blockdb::proof::{Checkpoint, Erasure, Erasures, Hash, LeafKind, commitment, root_at};
use blockdb::{Document, doc};
use blockdb_tests::vectors::{Chance, ORIGIN, Signers};

/// A leaf of the open block.
pub struct Draft {
    kind: LeafKind,
    key: Option<String>,
    pub prev_seq: Option<u64>,
    salt: [u8; 16],
    body: Vec<u8>,
}

/// The entries of a run without its sentinels.
pub type Entries = Vec<(Vec<u8>, MapEntryMeta)>;

/// A statement in the log, with the runs of each map.
#[derive(Clone)]
pub struct Stated {
    pub seq: u64,
    pub statement: Statement,
    pub runs: Vec<Vec<Arc<MapRun>>>,
}

pub struct Forge {
    pub ledger: Ledger,
    pub open: Vec<Draft>,
    pub erasures: Erasures,
    pub signers: Signers,
    pub has_personal_keys: bool,
    pool: Arc<FilePool>,
    folder: RunFolder,
    chance: Chance,
    newest: BTreeMap<String, u64>,
}

impl Forge {
    /// A log with its first leaf. All logs have the same keys.
    pub fn new(collection: u8) -> Forge {
        let disk = Arc::new(SimDisk::new());
        let dir = PathBuf::from("log");
        let mut chance = Chance::new(56);
        disk.create_dir(&dir).unwrap();
        let pool = Arc::new(FilePool::new(disk, 64));
        let cache = Arc::new(BlockCache::new(1 << 20));
        let folder = RunFolder::new(pool.clone(), dir.join("maps"), [collection; 16]);
        let ledger = Ledger::open(
            pool.clone(),
            cache,
            dir,
            [collection; 16],
            LedgerOptions::default(),
            LedgerPosition::default(),
        );
        ledger.truncate().unwrap();
        let signers = Signers::new(&mut chance);
        let (open, erasures, newest) = Default::default();
        let mut forge = Forge {
            ledger,
            open,
            erasures,
            signers,
            has_personal_keys: false,
            pool,
            folder,
            chance,
            newest,
        };
        forge.add(LeafKind::Genesis, &doc! { "name": "orders" });
        forge
    }

    /// An empty folder for an audit.
    pub fn scratch(&self) -> RunFolder {
        RunFolder::new(self.pool.clone(), PathBuf::from("log/audit"), self.ledger.collection())
    }

    /// The number of leaves in blocks.
    pub fn size(&self) -> u64 {
        self.ledger.position().end_seq
    }

    /// Adds a leaf without a key, and returns its position.
    pub fn add(&mut self, kind: LeafKind, body: &Document) -> u64 {
        let salt = self.chance.bytes();
        let body = body.as_bytes().to_vec();
        self.open.push(Draft { kind, key: None, prev_seq: None, salt, body });
        self.size() + self.open.len() as u64 - 1
    }

    /// Adds the next revision of a key of less than 24 bytes.
    pub fn put(&mut self, key: &str, document: Document) -> u64 {
        let seq = self.add(LeafKind::Record, &document);
        let draft = self.open.last_mut().unwrap();
        draft.prev_seq = self.newest.insert(key.to_owned(), seq);
        match self.has_personal_keys {
            true => {
                draft.body = [&[0x82, 0x60 + key.len() as u8], key.as_bytes(), &draft.body].concat()
            }
            false => draft.key = Some(key.to_owned()),
        }
        seq
    }

    /// Adds an erasure, and removes the bodies of its leaves.
    pub fn erase(&mut self, seqs: &[u64]) -> u64 {
        self.erase_counting(seqs, seqs.len() as u64)
    }

    /// [`Forge::erase`] with any number of records in the leaf.
    pub fn erase_counting(&mut self, seqs: &[u64], records: u64) -> u64 {
        let positions = seqs.iter().copied().collect();
        let erasure = Erasure { positions, records, keys: 0, reason: "asked".to_owned() };
        let seq = self.add(LeafKind::Erasure, &erasure.to_document().unwrap());
        self.seal();
        self.ledger.hide(&erasure.positions);
        self.erasures.add(seq, &erasure);
        seq
    }

    /// Removes the document of a record without an erasure.
    pub fn withhold(&self, seq: u64) {
        let positions = [seq].into_iter().collect();
        self.ledger.hide(&positions);
        self.ledger.erase(&positions, &|| {}).unwrap();
        self.ledger.unhide(&positions);
    }

    /// Ends the block, and returns the size of the log.
    pub fn seal(&mut self) -> u64 {
        let time_us = 1_795_496_400_000_000 + self.size() as i64;
        let open = std::mem::take(&mut self.open);
        let mut leaves = open.iter().map(|draft| {
            let is_record = draft.kind == LeafKind::Record;
            PendingLeaf {
                kind: draft.kind,
                key: draft.key.as_deref().map(str::as_bytes),
                revision: is_record.then_some(1 + u64::from(draft.prev_seq.is_some())),
                prev_seq: draft.prev_seq,
                time_us,
                schema: is_record.then_some(0),
                txn: None,
                actor: is_record.then_some("ada"),
                salt: draft.salt,
                body: &draft.body,
                commitment: commitment(&draft.salt, &draft.body),
            }
        });
        if !open.is_empty() {
            self.ledger
                .append(self.ledger.seal(time_us, &mut leaves, open.len() as u64).unwrap())
                .unwrap();
        }
        self.size()
    }

    /// The true runs of a map that end at `ends`, and at the end of the log.
    pub fn runs(&mut self, definition: &Definition, ends: &[u64]) -> Vec<Arc<MapRun>> {
        let ends = [&[0], ends, &[self.seal()]].concat();
        let builder = MapRunBuilder::new(
            &self.ledger,
            &self.folder,
            definition,
            &self.erasures.positions,
            &|| Ok(()),
        );
        ends.windows(2).map(|pair| builder.build(pair[0]..pair[1], &[]).unwrap()).collect()
    }

    /// The run with the entries that `edit` leaves. It hashes those again whose `chain_hash` it has set to zeros.
    pub fn forged(&self, run: &MapRun, edit: impl FnOnce(&mut Entries)) -> Arc<MapRun> {
        let mut scan = RunScan::new(run).unwrap();
        let mut entries = Entries::new();
        while scan.advance().unwrap() {
            entries.push((scan.current().0.value.to_vec(), *scan.current().1));
        }
        edit(&mut entries);
        let footer = RunFooter { entry_count: entries.len() as u64 + 2, ..run.footer.clone() };
        let mut writer = MapRunWriter::new(&self.folder, footer, run.erased_count).unwrap();
        for (value, facts) in entries {
            let mut one = MapEntryBatch::default();
            one.push(&value, facts);
            if facts.chain_hash == [0; 32] {
                one.hash_chains(&run.footer.map_key);
            }
            writer.push(&value, one.get(0).1).unwrap();
        }
        Arc::new(writer.finish(false).unwrap())
    }

    /// Adds the statement of these maps, after `edit` has seen it.
    pub fn state_with(
        &mut self,
        runs: Vec<Vec<Arc<MapRun>>>,
        edit: impl FnOnce(&mut Statement),
    ) -> Stated {
        let maps: Vec<_> =
            runs.iter().map(|runs| map_commitment(&runs[0].footer.definition, runs)).collect();
        let mut statement =
            Statement { end: *maps[0].ends.last().unwrap(), erased: self.erasures.records, maps };
        edit(&mut statement);
        let seq = self.add(LeafKind::Settings, &statement.to_document().unwrap());
        self.seal();
        Stated { seq, statement, runs }
    }

    /// Adds the true statement of these maps.
    pub fn state(&mut self, definitions: &[Definition], ends: &[u64]) -> Stated {
        let runs = definitions.iter().map(|definition| self.runs(definition, ends)).collect();
        self.state_with(runs, |_| {})
    }

    pub fn checkpoint(&self, size: u64) -> Checkpoint {
        Checkpoint::new(ORIGIN, size, root_at(&self.ledger.tiles(), size).unwrap()).unwrap()
    }

    /// The signed checkpoint of `size` leaves, without a witness.
    pub fn note(&self, size: u64) -> String {
        self.checkpoint(size).sign(&[&self.signers.log]).unwrap().to_string()
    }

    /// These leaves and their path.
    pub fn show(&self, seqs: &[u64]) -> (Vec<ShownLeaf>, Vec<Hash>) {
        let leaves: Vec<_> =
            seqs.iter().map(|seq| self.ledger.read(*seq).unwrap().unwrap()).collect();
        prove_leaves(&self.ledger, leaves.iter(), self.size()).unwrap()
    }

    /// The head for a statement that directly follows its leaves.
    pub fn head(&self, stated: &Stated, map: usize, question: &ProvenQuery) -> Head {
        let (leaves, path) = self.show(&[stated.seq - 1, stated.seq, stated.seq + 1]);
        Head {
            question: question.clone(),
            map: map as u64,
            checkpoint: self.note(self.size()),
            leaves,
            path,
            since: None,
        }
    }

    /// The first page of any window.
    pub fn page(
        &self,
        runs: &[Arc<MapRun>],
        query: &ProvenQuery,
        window: Range<Bound>,
        records_max: usize,
    ) -> Page {
        let prover = MapProver {
            ledger: &self.ledger,
            tree_size: self.size(),
            erasures: &self.erasures,
            runs,
            query,
            records_max,
        };
        prover.page(&window).unwrap()
    }

    /// The answer of an honest server.
    pub fn answer(
        &self,
        stated: &Stated,
        map: usize,
        question: &ProvenQuery,
        records_max: usize,
    ) -> Answer {
        let head = self.head(stated, map, question);
        let mut pages = Vec::new();
        let mut checker = Checker::new(&head, &self.checkpoint(self.size())).unwrap();
        while !checker.is_complete() {
            let page = self.page(&stated.runs[map], question, checker.rest().clone(), records_max);
            checker.page(&page).unwrap();
            pages.push(page);
        }
        Answer { head, pages }
    }
}
