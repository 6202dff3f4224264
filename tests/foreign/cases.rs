//! The cases for single formats, and the files of the whole corpus: JSON lines by kind, and one folder for each tile
//! log.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{
    Checkpoint, CoseClaims, CoseHeaders, CoseProof, CoseReceipt, Hash, Note, TlogProof,
    VerifierKey, consistency_path, hash_leaf, inclusion_path,
};
use serde_json::{Value, json};

use super::flips::{
    flipped, flipped_base64, flipped_notes, flipped_number, flipped_path, flipped_text,
};
use super::folders::{Folder, SIZES};
use crate::auditor::{continues, includes, leads_to};
use crate::vectors::{Chance, Log, ORIGIN, Signers};

/// Number of leaves in the log of realistic records.
const RECORDS: u64 = 70;

/// A genuine input, or one with a flipped bit in `field` that must be rejected.
pub struct Case {
    /// The format: `checkpoint`, `inclusion`, `consistency`, `proof`, `cose`, `cose_consistency`.
    pub kind: &'static str,
    /// A description of the input.
    pub name: String,
    /// The field with the flipped bit; `None` if the input is genuine.
    pub field: Option<String>,
    /// The input of the tool. Bytes and hashes are in base64.
    pub input: Value,
}

/// All inputs for the tools.
pub struct Corpus {
    /// The keys in the forms that the tools accept: signed-note lines with the name of the log, and PEM.
    pub keys: Value,
    /// The cases.
    pub cases: Vec<Case>,
    /// The tile folders.
    pub folders: Vec<Folder>,
    /// The files that an auditor gets together with the folder `exported`: the parts of a receipt, an earlier
    /// checkpoint and keys. Empty without a database.
    pub handed: Vec<(&'static str, Vec<u8>)>,
}

/// Builds the cases: each input once in genuine form, and once for every field with a flipped bit.
#[derive(Default)]
pub(super) struct Maker {
    pub cases: Vec<Case>,
}

impl Corpus {
    /// Returns logs in memory with sizes and leaves that are difficult for readers. They are the same in every run.
    pub fn of_parts() -> Self {
        let mut chance = Chance::new(0xf0_4e16);
        let signers = Signers::new(&mut chance);
        let log = Log::new(RECORDS, &mut chance);
        let mut folders: Vec<Folder> =
            SIZES.iter().map(|size| Folder::of_records(*size, ORIGIN, &signers.log)).collect();
        let longest = vec![Vec::new(), vec![0xa5; 65_535], b"x".to_vec()];
        folders.push(Folder::new("longest".to_owned(), longest, ORIGIN, &signers.log));
        let log_key = signers.log.verifier();
        let witness = signers.witness.verifier();
        let keys = keys(ORIGIN, &log_key, &signers.cose.verifier(), &witness);
        let mut maker = Maker::default();
        maker.log(&log, &signers);
        maker.paths(&folders[SIZES.len() - 1]);
        Corpus { keys, cases: maker.cases, folders, handed: Vec::new() }
    }

    /// Writes `keys.json`, `cases.jsonl`, `logs.jsonl` and the folders below `folder`, which is empty.
    // The corpus is for third-party programs, so it is not written through the engine's file system.
    #[allow(clippy::disallowed_methods)]
    pub fn write(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        std::fs::write(folder.join("keys.json"), format!("{:#}\n", self.keys))?;
        let mut lines = String::new();
        for case in &self.cases {
            let Case { kind, name, field, input } = case;
            let line = json!({ "kind": kind, "name": name, "field": field, "input": input });
            lines.push_str(&format!("{line}\n"));
        }
        std::fs::write(folder.join("cases.jsonl"), lines)?;
        if !self.handed.is_empty() {
            std::fs::create_dir(folder.join("handed"))?;
        }
        for (name, bytes) in &self.handed {
            std::fs::write(folder.join("handed").join(name), bytes)?;
        }
        let mut logs = String::new();
        for log in &self.folders {
            for (path, bytes) in &log.files {
                let path = folder.join(&log.name).join(path);
                std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
                std::fs::write(path, bytes)?;
            }
            let flips = log.flips();
            let flips = flips
                .iter()
                .map(|flip| json!({ "path": flip.path, "byte": flip.byte, "leaf": flip.leaf }));
            let line = json!({
                "folder": log.name, "size": log.size(), "root": base64(&log.root(log.size())),
                "files": log.files.len(), "flips": flips.collect::<Vec<_>>(),
            });
            logs.push_str(&format!("{line}\n"));
        }
        std::fs::write(folder.join("logs.jsonl"), logs)
    }
}

pub(super) fn keys(
    origin: &str,
    log: &VerifierKey,
    cose: &VerifierKey,
    witness: &VerifierKey,
) -> Value {
    let log = log.for_origin(origin).expect("the key covers the origin");
    json!({
        "origin": origin,
        "log": log.to_string(),
        "log_pem": log.to_pem(),
        "witness": witness.to_string(),
        "cose": base64(&cose.public_bytes()),
        "cose_pem": cose.to_pem(),
    })
}

fn base64(bytes: &[u8]) -> Value {
    json!(STANDARD.encode(bytes))
}

fn hashes(path: &[Hash]) -> Value {
    path.iter().map(|hash| base64(hash)).collect()
}

/// A genuine case and its variants with a flipped bit.
struct Family<'a> {
    cases: &'a mut Vec<Case>,
    kind: &'static str,
    name: String,
    input: Value,
}

impl Family<'_> {
    fn genuine(&mut self) {
        self.push(None, self.input.clone());
    }

    fn flip(&mut self, field: impl Into<String>, part: &str, changed: Value) {
        let mut input = self.input.clone();
        assert_ne!(input[part], changed, "{}: {part} is unchanged", self.name);
        input[part] = changed;
        self.push(Some(field.into()), input);
    }

    fn push(&mut self, field: Option<String>, input: Value) {
        self.cases.push(Case { kind: self.kind, name: self.name.clone(), field, input });
    }
}

/// Returns the checkpoint in a signed note.
pub(super) fn head(note: &str) -> Checkpoint {
    let note = Note::parse(note).expect("it is our own note");
    Checkpoint::parse_text(note.text()).expect("it is our own checkpoint")
}

impl Maker {
    fn family(&mut self, kind: &'static str, name: String, input: Value) -> Family<'_> {
        let mut family = Family { cases: &mut self.cases, kind, name, input };
        family.genuine();
        family
    }

    /// Adds checkpoints, proofs and COSE receipts of a log of realistic records.
    fn log(&mut self, log: &Log, signers: &Signers) {
        for size in [1, 2, 7, 8, 40, 69, 70] {
            self.checkpoint(&log.note(size, signers));
        }
        for (seq, size) in [(0, 1), (1, 2), (2, 3), (4, 13), (30, 40), (69, 70), (0, 70)] {
            let proof = log.proof(seq, size, signers);
            self.proof(&proof.to_string(), &log.leaves[seq as usize]);
        }
        for (seq, size) in [(1, 2), (2, 3), (4, 13), (30, 40), (69, 70)] {
            let receipt = log.cose(seq, size, signers).expect("the path has hashes");
            self.cose(&receipt, &log.leaves[seq as usize], &log.root(size));
        }
        for (old, new) in [(1, 2), (3, 5), (13, 40), (40, 70)] {
            let (old, new) = ((old, log.root(old)), (new, log.root(new)));
            self.cose_consistency(old, new, log.since(old.0, new.0).path, signers);
        }
    }

    /// Adds proofs in a tree of many levels.
    fn paths(&mut self, log: &Folder) {
        let places = [(0, 1), (0, 2), (1, 3), (5, 7), (255, 256), (256, 257), (300, 65_536)];
        for (index, size) in places.into_iter().chain([(65_535, 65_537), (69_999, 70_000)]) {
            let path = inclusion_path(log, index, size).expect("all tiles are in memory");
            self.inclusion(&log.leaves[index as usize], index, (size, log.root(size)), &path);
        }
        let steps = [(1, 2), (2, 5), (3, 7), (255, 256), (256, 257), (257, 65_536)];
        for (old, new) in steps.into_iter().chain([(65_535, 65_537), (65_537, 70_000)]) {
            let path = consistency_path(log, old, new).expect("all tiles are in memory");
            self.consistency((old, log.root(old)), (new, log.root(new)), &path);
        }
    }

    pub fn checkpoint(&mut self, note: &str) {
        let Checkpoint { size, root, .. } = head(note);
        let input = json!({ "note": note, "size": size, "root": base64(&root) });
        let mut family = self.family("checkpoint", format!("size {size}"), input);
        for (field, changed) in flipped_notes(note) {
            family.flip(field, "note", json!(changed));
        }
    }

    /// Adds a record's proof as text, together with its leaf.
    pub fn proof(&mut self, text: &str, leaf: &[u8]) {
        let proof = TlogProof::parse(text).expect("it is our own proof");
        let index = proof.index;
        let path = proof.path;
        let note = proof.checkpoint;
        let input = json!({ "proof": text, "leaf": base64(leaf) });
        let name = format!("leaf {index} of {}", head(&note).size);
        let mut family = self.family("proof", name, input);
        family.flip("leaf", "leaf", base64(&flipped(leaf, leaf.len() / 2)));
        family.flip("header", "proof", json!(flipped_text(text, 0)));
        let (head, _) = text.split_once("\n\n").expect("a blank line ends the path");
        let lines: Vec<&str> = head.split('\n').collect();
        let with = |place: usize, line: String| {
            let mut changed = lines.clone();
            changed[place] = &line;
            json!(format!("{}\n\n{note}", changed.join("\n")))
        };
        family.flip("index", "proof", with(1, flipped_text(lines[1], lines[1].len() - 1)));
        for at in 0..path.len() {
            let line = flipped_base64(lines[2 + at], at);
            family.flip(format!("path {at}"), "proof", with(2 + at, line));
        }
        for (field, changed) in flipped_notes(&note) {
            family.flip(field, "proof", json!(format!("{head}\n\n{changed}")));
        }
    }

    pub fn inclusion(&mut self, leaf: &[u8], index: u64, (size, root): (u64, Hash), path: &[Hash]) {
        let hash = hash_leaf(leaf);
        let input = json!({
            "leaf": base64(leaf), "index": index, "size": size, "path": hashes(path),
            "root": base64(&root),
        });
        let mut family = self.family("inclusion", format!("leaf {index} of {size}"), input);
        family.flip("leaf", "leaf", base64(&flipped(leaf, 3)));
        family.flip("root", "root", base64(&flipped(&root, 0)));
        let fits = |index, size| includes(&hash, index, size, path, &root);
        family.flip("index", "index", json!(flipped_number(index, |other| fits(other, size))));
        family.flip("size", "size", json!(flipped_number(size, |other| fits(index, other))));
        for at in 0..path.len() {
            family.flip(format!("path {at}"), "path", hashes(&flipped_path(path, at)));
        }
    }

    pub fn consistency(
        &mut self,
        (old, old_root): (u64, Hash),
        (new, new_root): (u64, Hash),
        path: &[Hash],
    ) {
        let input = json!({
            "old_size": old, "old_root": base64(&old_root),
            "new_size": new, "new_root": base64(&new_root), "path": hashes(path),
        });
        let mut family = self.family("consistency", format!("{old} to {new}"), input);
        family.flip("old root", "old_root", base64(&flipped(&old_root, 31)));
        family.flip("new root", "new_root", base64(&flipped(&new_root, 31)));
        // Size 0 is excluded, because tools disagree on whether a tree can be consistent with it.
        let fits = |old, new| old == 0 || continues(old, &old_root, new, &new_root, path);
        family.flip("old size", "old_size", json!(flipped_number(old, |other| fits(other, new))));
        family.flip("new size", "new_size", json!(flipped_number(new, |other| fits(old, other))));
        for at in 0..path.len() {
            family.flip(format!("path {at}"), "path", hashes(&flipped_path(path, at)));
        }
    }

    /// Adds a COSE receipt of inclusion, together with its leaf and root.
    pub fn cose(&mut self, receipt: &CoseReceipt, leaf: &[u8], root: &Hash) {
        let CoseProof::Inclusion { size, index, path } = receipt.proof.clone() else {
            panic!("a receipt of inclusion is due")
        };
        let input = json!({
            "receipt": base64(&receipt.encode()), "leaf": base64(leaf), "root": base64(root),
        });
        let mut family = self.family("cose", format!("leaf {index} of {size}"), input);
        family.flip("leaf", "leaf", base64(&flipped(leaf, leaf.len() / 2)));
        family.flip_envelope(receipt);
        let with = |size, index, path: &[Hash]| {
            let proof = CoseProof::Inclusion { size, index, path: path.to_vec() };
            base64(&CoseReceipt { proof, ..receipt.clone() }.encode())
        };
        let hash = hash_leaf(leaf);
        let fits = |index, size| leads_to(&hash, index, size, &path) == Some(*root);
        let other = flipped_number(index, |other| fits(other, size));
        family.flip("index", "receipt", with(size, other, &path));
        let other = flipped_number(size, |other| fits(index, other));
        family.flip("size", "receipt", with(other, index, &path));
        for at in 0..path.len() {
            family.flip(
                format!("path {at}"),
                "receipt",
                with(size, index, &flipped_path(&path, at)),
            );
        }
        // The size and the index are changed instead of a bit. RFC 9942 cannot detect this.
        let mut places = (1..size).flat_map(|size| (0..size).map(move |index| (index, size)));
        if let Some((index, size)) = places.find(|(index, size)| fits(*index, *size)) {
            family.flip("size and index", "receipt", with(size, index, &path));
        }
    }

    fn cose_consistency(
        &mut self,
        (old, old_root): (u64, Hash),
        (new, new_root): (u64, Hash),
        path: Vec<Hash>,
        signers: &Signers,
    ) {
        let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject: ORIGIN.to_owned() };
        let proof = CoseProof::Consistency { old_size: old, new_size: new, path: path.clone() };
        let receipt = CoseReceipt::sign(&signers.cose, Some(claims), proof, &new_root)
            .expect("the path has hashes");
        let input = json!({
            "receipt": base64(&receipt.encode()), "old_size": old, "old_root": base64(&old_root),
            "new_size": new, "new_root": base64(&new_root),
        });
        let mut family = self.family("cose_consistency", format!("{old} to {new}"), input);
        family.flip("old root", "old_root", base64(&flipped(&old_root, 0)));
        family.flip("new root", "new_root", base64(&flipped(&new_root, 0)));
        family.flip_envelope(&receipt);
        let with = |old_size, new_size, path: &[Hash]| {
            let proof = CoseProof::Consistency { old_size, new_size, path: path.to_vec() };
            base64(&CoseReceipt { proof, ..receipt.clone() }.encode())
        };
        family.flip("old size", "receipt", with(old ^ 1, new, &path));
        family.flip("new size", "receipt", with(old, new ^ 1, &path));
        for at in 0..path.len() {
            family.flip(format!("path {at}"), "receipt", with(old, new, &flipped_path(&path, at)));
        }
    }
}

impl Family<'_> {
    /// Flips the parts that all COSE receipts have: tag, protected header and signature.
    fn flip_envelope(&mut self, receipt: &CoseReceipt) {
        let bytes = receipt.encode();
        let headers = receipt.headers.clone();
        let with =
            |headers: CoseHeaders| base64(&CoseReceipt { headers, ..receipt.clone() }.encode());
        let claims = |issuer: &dyn Fn(&str) -> String, subject: &dyn Fn(&str) -> String| {
            let claims = headers.claims.as_ref().map(|claims| CoseClaims {
                issuer: issuer(&claims.issuer),
                subject: subject(&claims.subject),
            });
            with(CoseHeaders { claims, ..headers.clone() })
        };
        let same = |text: &str| text.to_owned();
        let other = |text: &str| flipped_text(text, 0);
        let kid = headers.kid.as_ref().map(|kid| flipped(kid, 0));
        self.flip("key id", "receipt", with(CoseHeaders { kid, ..headers.clone() }));
        self.flip("issuer", "receipt", claims(&other, &same));
        if headers
            .claims
            .as_ref()
            .is_some_and(|claims| claims.subject.starts_with(|c: char| c.is_ascii()))
        {
            self.flip("subject", "receipt", claims(&same, &other));
        }
        // Algorithm (1): -8 is encoded as 01 27. Data structure (395): 1 is encoded as 19 018b 01.
        let at = |marks: &[u8]| {
            let place = bytes.windows(marks.len()).position(|window| window == marks);
            place.expect("the header is there") + marks.len() - 1
        };
        self.flip("algorithm", "receipt", base64(&flipped(&bytes, at(&[0x01, 0x27]))));
        let tree = at(&[0x19, 0x01, 0x8b, 0x01]);
        self.flip("data structure", "receipt", base64(&flipped(&bytes, tree)));
        self.flip("tag", "receipt", base64(&flipped(&bytes, 0)));
        self.flip("signature, R", "receipt", base64(&flipped(&bytes, bytes.len() - 64)));
        self.flip("signature, S", "receipt", base64(&flipped(&bytes, bytes.len() - 32)));
    }
}
