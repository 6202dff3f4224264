//! A log whose owner writes any leaves and any runs, and signs them. Everything follows from a seed.
//! A *run* is a sorted Merkle tree over a range of leaves, and a *map* is an index that consists of runs.
//! A `MapCommitment` is the body of a map commitment, and an `Answer` is a completeness proof.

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
    RunFooter, RunScan, committed_map_from_runs, prove_leaves,
};
use blockdb::proof::answer::{
    Answer, AnswerHeader, Bound, Checker, DisclosedLeaf, MapCommitment, MapDefinition, Page,
    ProvenQuery,
};
use blockdb::proof::{Checkpoint, Erasure, Erasures, Hash, LeafKind, commitment, root_at};
use blockdb::{Document, doc};
use blockdb_tests::vectors::{ORIGIN, SplitMix64, VectorSigners};

/// A leaf of the open block.
pub struct DraftLeaf {
    kind: LeafKind,
    key: Option<String>,
    pub prev_seq: Option<u64>,
    salt: [u8; 16],
    body: Vec<u8>,
}

/// The entries of a run without its sentinels.
pub type RunEntries = Vec<(Vec<u8>, MapEntryMeta)>;

/// A map commitment in the log, with the runs of each map.
#[derive(Clone)]
pub struct CommittedMaps {
    pub seq: u64,
    pub commitment: MapCommitment,
    pub runs: Vec<Vec<Arc<MapRun>>>,
}

pub struct ForgedLog {
    pub ledger: Ledger,
    pub open_block: Vec<DraftLeaf>,
    pub erasures: Erasures,
    pub signers: VectorSigners,
    pub has_personal_keys: bool,
    file_pool: Arc<FilePool>,
    run_folder: RunFolder,
    rng: SplitMix64,
    newest_seq_by_key: BTreeMap<String, u64>,
}

impl ForgedLog {
    /// A log with its first leaf. All logs have the same keys.
    pub fn new(collection_id_byte: u8) -> ForgedLog {
        let disk = Arc::new(SimDisk::new());
        let dir = PathBuf::from("log");
        let mut rng = SplitMix64::new(56);
        disk.create_dir(&dir).unwrap();
        let pool = Arc::new(FilePool::new(disk, 64));
        let cache = Arc::new(BlockCache::new(1 << 20));
        let folder = RunFolder::new(pool.clone(), dir.join("maps"), [collection_id_byte; 16]);
        let ledger = Ledger::open(
            pool.clone(),
            cache,
            dir,
            [collection_id_byte; 16],
            LedgerOptions::default(),
            LedgerPosition::default(),
        );
        ledger.truncate_to_position().unwrap();
        let signers = VectorSigners::new(&mut rng);
        let (open_block, erasures, newest_seq_by_key) = Default::default();
        let mut log = ForgedLog {
            ledger,
            open_block,
            erasures,
            signers,
            has_personal_keys: false,
            file_pool: pool,
            run_folder: folder,
            rng,
            newest_seq_by_key,
        };
        log.add_leaf(LeafKind::Genesis, &doc! { "name": "orders" });
        log
    }

    /// An empty folder for an audit.
    pub fn audit_folder(&self) -> RunFolder {
        RunFolder::new(
            self.file_pool.clone(),
            PathBuf::from("log/audit"),
            self.ledger.collection_id(),
        )
    }

    /// The number of leaves in blocks.
    pub fn size(&self) -> u64 {
        self.ledger.position().end_seq
    }

    /// Adds a leaf without a key, and returns its position.
    pub fn add_leaf(&mut self, kind: LeafKind, body: &Document) -> u64 {
        let salt = self.rng.bytes();
        let body = body.as_bytes().to_vec();
        self.open_block.push(DraftLeaf { kind, key: None, prev_seq: None, salt, body });
        self.size() + self.open_block.len() as u64 - 1
    }

    /// Adds the next revision of a key of less than 24 bytes.
    pub fn put(&mut self, key: &str, document: Document) -> u64 {
        let seq = self.add_leaf(LeafKind::Record, &document);
        let draft = self.open_block.last_mut().unwrap();
        draft.prev_seq = self.newest_seq_by_key.insert(key.to_owned(), seq);
        if self.has_personal_keys {
            // The body is a CBOR array of the key and the document.
            draft.body = [&[0x82, 0x60 + key.len() as u8], key.as_bytes(), &draft.body].concat()
        } else {
            draft.key = Some(key.to_owned())
        }
        seq
    }

    /// Adds an erasure, and removes the bodies of its leaves.
    pub fn erase(&mut self, seqs: &[u64]) -> u64 {
        self.erase_with_count(seqs, seqs.len() as u64)
    }

    /// [`ForgedLog::erase`] with any number of records in the leaf.
    pub fn erase_with_count(&mut self, seqs: &[u64], claimed_record_count: u64) -> u64 {
        let positions = seqs.iter().copied().collect();
        let erasure = Erasure {
            positions,
            records: claimed_record_count,
            keys: 0,
            reason: "asked".to_owned(),
        };
        let seq = self.add_leaf(LeafKind::Erasure, &erasure.to_document().unwrap());
        self.seal();
        self.ledger.hide_records(&erasure.positions);
        self.erasures.add(seq, &erasure);
        seq
    }

    /// Removes the document of a record without an erasure.
    pub fn withhold_document(&self, seq: u64) {
        let positions = [seq].into_iter().collect();
        self.ledger.hide_records(&positions);
        self.ledger.erase(&positions, &|| {}).unwrap();
        self.ledger.unhide_records(&positions);
    }

    /// Ends the block, and returns the size of the log.
    pub fn seal(&mut self) -> u64 {
        let time_us = 1_795_496_400_000_000 + self.size() as i64;
        let drafts = std::mem::take(&mut self.open_block);
        let mut leaves = drafts.iter().map(|draft| {
            let is_record = draft.kind == LeafKind::Record;
            PendingLeaf {
                kind: draft.kind,
                key: draft.key.as_deref().map(str::as_bytes),
                revision: is_record.then_some(1 + u64::from(draft.prev_seq.is_some())),
                prev_seq: draft.prev_seq,
                time_us,
                schema_version: is_record.then_some(0),
                txn: None,
                actor: is_record.then_some("ada"),
                salt: draft.salt,
                body: &draft.body,
                commitment: commitment(&draft.salt, &draft.body),
            }
        });
        if !drafts.is_empty() {
            self.ledger
                .append(self.ledger.seal(time_us, &mut leaves, drafts.len() as u64).unwrap())
                .unwrap();
        }
        self.size()
    }

    /// The true runs of a map that end at `run_end_seqs`, and at the end of the log.
    pub fn build_runs(
        &mut self,
        definition: &MapDefinition,
        run_end_seqs: &[u64],
    ) -> Vec<Arc<MapRun>> {
        let run_end_seqs = [&[0], run_end_seqs, &[self.seal()]].concat();
        let builder = MapRunBuilder::new(
            &self.ledger,
            &self.run_folder,
            definition,
            &self.erasures.positions,
            &|| Ok(()),
        );
        run_end_seqs.windows(2).map(|pair| builder.build(pair[0]..pair[1], &[]).unwrap()).collect()
    }

    /// Returns a copy of `run` after `edit` has changed its entries. A zeroed `chain_hash` is computed again.
    pub fn forge_run(&self, run: &MapRun, edit: impl FnOnce(&mut RunEntries)) -> Arc<MapRun> {
        let mut scan = RunScan::new(run).unwrap();
        let mut entries = RunEntries::new();
        while scan.advance().unwrap() {
            entries.push((scan.current().0.value.to_vec(), *scan.current().1));
        }
        edit(&mut entries);
        let footer = RunFooter { entry_count: entries.len() as u64 + 2, ..run.footer.clone() };
        let mut writer = MapRunWriter::new(&self.run_folder, footer, run.erased_count).unwrap();
        for (value, meta) in entries {
            let mut batch = MapEntryBatch::default();
            batch.push(&value, meta);
            if meta.chain_hash == [0; 32] {
                batch.compute_hash_chains(&run.footer.map_key);
            }
            writer.push(&value, batch.get(0).1).unwrap();
        }
        Arc::new(writer.finish(false).unwrap())
    }

    /// Adds the commitment to these maps, after `edit` has changed it.
    pub fn commit_runs(
        &mut self,
        runs: Vec<Vec<Arc<MapRun>>>,
        edit: impl FnOnce(&mut MapCommitment),
    ) -> CommittedMaps {
        let maps: Vec<_> = runs
            .iter()
            .map(|runs| committed_map_from_runs(&runs[0].footer.definition, runs))
            .collect();
        let mut map_commitment = MapCommitment {
            end: *maps[0].ends.last().unwrap(),
            erased: self.erasures.records,
            maps,
        };
        edit(&mut map_commitment);
        let seq = self.add_leaf(LeafKind::Settings, &map_commitment.to_document().unwrap());
        self.seal();
        CommittedMaps { seq, commitment: map_commitment, runs }
    }

    /// Adds the true commitment to these maps.
    pub fn commit_maps(
        &mut self,
        definitions: &[MapDefinition],
        run_end_seqs: &[u64],
    ) -> CommittedMaps {
        let runs = definitions
            .iter()
            .map(|definition| self.build_runs(definition, run_end_seqs))
            .collect();
        self.commit_runs(runs, |_| {})
    }

    pub fn checkpoint(&self, size: u64) -> Checkpoint {
        Checkpoint::new(ORIGIN, size, root_at(&self.ledger.tiles(), size).unwrap()).unwrap()
    }

    /// The signed checkpoint of `size` leaves, without a witness.
    pub fn signed_checkpoint(&self, size: u64) -> String {
        self.checkpoint(size).sign(&[&self.signers.log_key]).unwrap().to_string()
    }

    /// These leaves and their path.
    pub fn leaves_with_proof(&self, seqs: &[u64]) -> (Vec<DisclosedLeaf>, Vec<Hash>) {
        let leaves: Vec<_> =
            seqs.iter().map(|seq| self.ledger.read(*seq).unwrap().unwrap()).collect();
        prove_leaves(&self.ledger, leaves.iter(), self.size()).unwrap()
    }

    /// Returns the head of a completeness proof for a map commitment that directly follows its leaves.
    pub fn proof_head(
        &self,
        committed: &CommittedMaps,
        map_index: usize,
        query: &ProvenQuery,
    ) -> AnswerHeader {
        let (leaves, path) =
            self.leaves_with_proof(&[committed.seq - 1, committed.seq, committed.seq + 1]);
        AnswerHeader {
            question: query.clone(),
            map: map_index as u64,
            checkpoint: self.signed_checkpoint(self.size()),
            leaves,
            path,
            since: None,
        }
    }

    /// The first page of the proof for `window`, which can be any range of map entries.
    pub fn proof_page(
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
            is_expired: &|_| Ok(false),
            runs,
            query,
            records_max,
        };
        prover.prove_page(&window).unwrap()
    }

    /// Returns the completeness proof that an honest server would send.
    pub fn honest_proof(
        &self,
        committed: &CommittedMaps,
        map_index: usize,
        query: &ProvenQuery,
        records_max: usize,
    ) -> Answer {
        let head = self.proof_head(committed, map_index, query);
        let mut pages = Vec::new();
        let mut checker = Checker::new(&head, &self.checkpoint(self.size())).unwrap();
        while !checker.is_complete() {
            let page = self.proof_page(
                &committed.runs[map_index],
                query,
                checker.remaining_range().clone(),
                records_max,
            );
            checker.verify_page(&page).unwrap();
            pages.push(page);
        }
        Answer { head, pages }
    }
}
