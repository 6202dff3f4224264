//! The output of a real database: checkpoints, receipts, consistency proofs and an exported folder, all created by the
//! engine. A witness has cosigned the checkpoints with an additional line at their end.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::shard::entry::signed::TreeHead;
use blockdb::proof::{
    CoseReceipt, KeyKind, Note, Receipt, SigningKey, TlogProof, VerifierKeys, verify_consistency,
};
use blockdb::{Collection, CollectionOptions, Options, ProveOptions, Result, doc};

use super::cases::{CaseBuilder, Corpus, keys_json, parse_checkpoint};
use super::folders::TileFolder;

const START_US: i64 = 1_767_225_600_000_000;

/// Returns a short key in one of two alphabets.
fn key(number: i64) -> String {
    if number % 2 == 0 { format!("order-{number}") } else { format!("заказ/{number}") }
}

/// Returns the note with a line of the witness at its end.
fn cosigned(note: &str, witness: &SigningKey) -> Result<String> {
    let mut note = Note::parse(note)?;
    note.push(witness.cosign(note.text(), START_US as u64 / 1_000_000)?)?;
    Ok(note.to_string())
}

/// Returns the cosigned receipt of a record, including its COSE part.
fn cosigned_receipt(orders: &Collection, number: i64, witness: &SigningKey) -> Result<Receipt> {
    let options = ProveOptions { cose: true, ..ProveOptions::default() };
    let mut receipt = Receipt::decode(&orders.prove_with(&key(number), &options)?)?;
    let proof = TlogProof::parse(&receipt.proof)?;
    let checkpoint = cosigned(&proof.checkpoint, witness)?;
    receipt.proof = TlogProof { checkpoint, ..proof }.to_string();
    Ok(receipt)
}

impl Corpus {
    /// Creates a database, writes to it, and collects its output. The result is the same in every run.
    pub fn from_database() -> Result<Self> {
        let disk = Arc::new(SimDisk::new());
        let host = Host::simulated(disk.clone(), SimClock::new(START_US), 0xf0_4e16);
        let db = Options::new().host(host).log_name("shop.example").open("/db")?;
        let settings = CollectionOptions::new().revisions(true).block_records(60);
        let orders = db.create_collection("orders", settings)?;
        let witness = SigningKey::from_seed("witness.example/one", KeyKind::Witness, &[7; 32])?;

        let mut builder = CaseBuilder::default();
        let mut notes: Vec<String> = Vec::new();
        for number in 0..600 {
            orders.insert((key(number), doc! { "n": number, "cents": number * 99 }))?;
            if number % 80 == 40 {
                notes.push(cosigned(&orders.checkpoint()?, &witness)?);
                let receipt = cosigned_receipt(&orders, number / 2, &witness)?;
                builder.add_receipt(&receipt)?;
            }
        }
        notes.iter().for_each(|note| builder.add_checkpoint(note));
        for pair in notes.windows(2) {
            let (old, new) = (parse_checkpoint(&pair[0]), parse_checkpoint(&pair[1]));
            let path = orders.consistency(old.size, new.size)?.path;
            verify_consistency(old.size, &old.root, new.size, &new.root, &path)?;
            builder.add_consistency(
                TreeHead { size: old.size, root: old.root },
                TreeHead { size: new.size, root: new.root },
                &path,
            );
        }

        orders.export_tlog("/exported", &|_, _| {})?;
        let files = disk.files().into_iter().filter_map(|path| {
            let name = path.strip_prefix("/exported").ok()?.to_string_lossy().into_owned();
            Some((name, disk.read_file(&path)))
        });
        let folder = TileFolder::from_exported_files(files.collect::<BTreeMap<_, _>>());

        let database_keys = VerifierKeys::parse(&db.verifier_key()?)?;
        let origin = parse_checkpoint(&notes[0]).origin;
        let log = &database_keys.log_keys_for(&origin)[0];
        let cose = &database_keys.cose_keys_for(&origin)[0];
        let keys = keys_json(&origin, log, cose, &witness.verifier());
        let last = cosigned_receipt(&orders, 599, &witness)?;
        let mut auditor_files: Vec<(&str, Vec<u8>)> =
            last.files().into_iter().map(|(name, bytes)| (name, bytes.to_vec())).collect();
        auditor_files.push(("earlier.checkpoint", notes.swap_remove(1).into_bytes()));
        for (name, field) in
            [("log.key", "log"), ("witness.key", "witness"), ("cose.pem", "cose_pem")]
        {
            auditor_files.push((name, keys[field].as_str().expect("keys are texts").into()));
        }
        Ok(Corpus { keys, cases: builder.cases, tile_folders: vec![folder], auditor_files })
    }
}

impl CaseBuilder {
    /// Adds the parts of a receipt as separate cases.
    fn add_receipt(&mut self, receipt: &Receipt) -> Result<()> {
        let proof = TlogProof::parse(&receipt.proof)?;
        let checkpoint = parse_checkpoint(&proof.checkpoint);
        let cose = CoseReceipt::decode(receipt.cose.as_deref().expect("it was asked for"))?;
        self.add_proof(&receipt.proof, &receipt.leaf);
        let tree = TreeHead { size: checkpoint.size, root: checkpoint.root };
        self.add_inclusion(&receipt.leaf, proof.index, tree, &proof.path);
        self.add_cose_inclusion(&cose, &receipt.leaf, &checkpoint.root);
        Ok(())
    }
}
