//! The cases for single formats, and the files of the whole corpus: JSON lines by kind, and one folder for each tile
//! log.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::internals::shard::entry::signed::TreeHead;
use blockdb::proof::{
    Checkpoint, CoseClaims, CoseHeaders, CoseProof, CoseReceipt, Hash, Note, TlogProof,
    VerifierKey, consistency_path, hash_leaf, inclusion_path,
};
use serde_json::{Value, json};

use super::flips::{
    flipped_base64, flipped_bytes, flipped_notes, flipped_number, flipped_path, flipped_text,
};
use super::folders::{LOG_SIZES, TileFolder};
use crate::auditor::{root_from_inclusion_path, verify_consistency_path, verify_inclusion};
use crate::vectors::{ORIGIN, SplitMix64, VectorLog, VectorSigners};

/// Number of leaves in the log of realistic records.
const LEAF_COUNT: u64 = 70;

/// A genuine input, or one with a flipped bit in `flipped_field` that must be rejected.
pub struct CorpusCase {
    /// The format: `checkpoint`, `inclusion`, `consistency`, `proof`, `cose`, `cose_consistency`.
    pub kind: &'static str,
    /// A description of the input.
    pub name: String,
    /// The field with the flipped bit; `None` if the input is genuine.
    pub flipped_field: Option<String>,
    /// The input of the tool. Bytes and hashes are in base64.
    pub input: Value,
}

/// All inputs for the tools.
pub struct Corpus {
    /// The keys in the forms that the tools accept: signed-note lines with the name of the log, and PEM.
    pub keys: Value,
    /// The cases.
    pub cases: Vec<CorpusCase>,
    /// The tile folders.
    pub tile_folders: Vec<TileFolder>,
    /// The files that an auditor gets together with the folder `exported`: the parts of a receipt, an earlier
    /// checkpoint and keys. Empty without a database.
    pub auditor_files: Vec<(&'static str, Vec<u8>)>,
}

/// Builds the cases: each input once in genuine form, and once for every field with a flipped bit.
#[derive(Default)]
pub(super) struct CaseBuilder {
    pub cases: Vec<CorpusCase>,
}

impl Corpus {
    /// Returns logs in memory with sizes and leaves that are difficult for readers. They are the same in every run.
    pub fn from_in_memory_logs() -> Self {
        let mut rng = SplitMix64::new(0xf0_4e16);
        let signers = VectorSigners::new(&mut rng);
        let log = VectorLog::new(LEAF_COUNT, &mut rng);
        let mut folders: Vec<TileFolder> = LOG_SIZES
            .iter()
            .map(|size| TileFolder::with_numbered_records(*size, ORIGIN, &signers.log_key))
            .collect();
        let extreme_length_leaves = vec![Vec::new(), vec![0xa5; 65_535], b"x".to_vec()];
        folders.push(TileFolder::new(
            "longest".to_owned(),
            extreme_length_leaves,
            ORIGIN,
            &signers.log_key,
        ));
        let log_key = signers.log_key.verifier();
        let witness_key = signers.witness.verifier();
        let keys = keys_json(ORIGIN, &log_key, &signers.cose_key.verifier(), &witness_key);
        let mut builder = CaseBuilder::default();
        builder.add_log_cases(&log, &signers);
        builder.add_path_cases(&folders[LOG_SIZES.len() - 1]);
        Corpus { keys, cases: builder.cases, tile_folders: folders, auditor_files: Vec::new() }
    }

    /// Writes `keys.json`, `cases.jsonl`, `logs.jsonl` and the folders below `folder`, which is empty.
    // The corpus is for third-party programs, so it is not written through the engine's file system.
    #[allow(clippy::disallowed_methods)]
    pub fn write(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        std::fs::write(folder.join("keys.json"), format!("{:#}\n", self.keys))?;
        let mut lines = String::new();
        for case in &self.cases {
            let CorpusCase { kind, name, flipped_field: field, input } = case;
            let line = json!({ "kind": kind, "name": name, "field": field, "input": input });
            lines.push_str(&format!("{line}\n"));
        }
        std::fs::write(folder.join("cases.jsonl"), lines)?;
        if !self.auditor_files.is_empty() {
            std::fs::create_dir(folder.join("handed"))?;
        }
        for (name, bytes) in &self.auditor_files {
            std::fs::write(folder.join("handed").join(name), bytes)?;
        }
        let mut logs = String::new();
        for log in &self.tile_folders {
            for (path, bytes) in &log.files {
                let path = folder.join(&log.name).join(path);
                std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
                std::fs::write(path, bytes)?;
            }
            let flips = log.bit_flips();
            let flips = flips.iter().map(
                |flip| json!({ "path": flip.path, "byte": flip.byte_offset, "leaf": flip.affected_leaf_index }),
            );
            let line = json!({
                "folder": log.name, "size": log.size(), "root": base64(&log.root(log.size())),
                "files": log.files.len(), "flips": flips.collect::<Vec<_>>(),
            });
            logs.push_str(&format!("{line}\n"));
        }
        std::fs::write(folder.join("logs.jsonl"), logs)
    }
}

pub(super) fn keys_json(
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

fn base64_hashes(path: &[Hash]) -> Value {
    path.iter().map(|hash| base64(hash)).collect()
}

/// A genuine case and its variants with a flipped bit.
struct CaseFamily<'a> {
    cases: &'a mut Vec<CorpusCase>,
    kind: &'static str,
    name: String,
    input: Value,
}

impl CaseFamily<'_> {
    fn add_genuine(&mut self) {
        self.push(None, self.input.clone());
    }

    fn add_flipped(&mut self, field: impl Into<String>, input_key: &str, changed_value: Value) {
        let mut input = self.input.clone();
        assert_ne!(input[input_key], changed_value, "{}: {input_key} is unchanged", self.name);
        input[input_key] = changed_value;
        self.push(Some(field.into()), input);
    }

    fn push(&mut self, field: Option<String>, input: Value) {
        self.cases.push(CorpusCase {
            kind: self.kind,
            name: self.name.clone(),
            flipped_field: field,
            input,
        });
    }
}

/// Returns the checkpoint in a signed note.
pub(super) fn parse_checkpoint(note: &str) -> Checkpoint {
    let note = Note::parse(note).expect("it is our own note");
    Checkpoint::parse_text(note.text()).expect("it is our own checkpoint")
}

impl CaseBuilder {
    fn start_family(&mut self, kind: &'static str, name: String, input: Value) -> CaseFamily<'_> {
        let mut family = CaseFamily { cases: &mut self.cases, kind, name, input };
        family.add_genuine();
        family
    }

    /// Adds checkpoints, proofs and COSE receipts of a log of realistic records.
    fn add_log_cases(&mut self, log: &VectorLog, signers: &VectorSigners) {
        for size in [1, 2, 7, 8, 40, 69, 70] {
            self.add_checkpoint(&log.signed_checkpoint(size, signers));
        }
        for (seq, size) in [(0, 1), (1, 2), (2, 3), (4, 13), (30, 40), (69, 70), (0, 70)] {
            let proof = log.inclusion_proof(seq, size, signers);
            self.add_proof(&proof.to_string(), &log.leaves[seq as usize]);
        }
        for (seq, size) in [(1, 2), (2, 3), (4, 13), (30, 40), (69, 70)] {
            let receipt = log.cose_receipt(seq, size, signers).expect("the path has hashes");
            self.add_cose_inclusion(&receipt, &log.leaves[seq as usize], &log.root(size));
        }
        for (old, new) in [(1, 2), (3, 5), (13, 40), (40, 70)] {
            self.add_cose_consistency(
                TreeHead { size: old, root: log.root(old) },
                TreeHead { size: new, root: log.root(new) },
                log.consistency_proof(old, new).path,
                signers,
            );
        }
    }

    /// Adds proofs in a tree of many levels.
    fn add_path_cases(&mut self, log: &TileFolder) {
        let indexes_and_sizes =
            [(0, 1), (0, 2), (1, 3), (5, 7), (255, 256), (256, 257), (300, 65_536)];
        for (index, size) in
            indexes_and_sizes.into_iter().chain([(65_535, 65_537), (69_999, 70_000)])
        {
            let path = inclusion_path(log, index, size).expect("all tiles are in memory");
            self.add_inclusion(
                &log.leaves[index as usize],
                index,
                TreeHead { size, root: log.root(size) },
                &path,
            );
        }
        let size_pairs = [(1, 2), (2, 5), (3, 7), (255, 256), (256, 257), (257, 65_536)];
        for (old, new) in size_pairs.into_iter().chain([(65_535, 65_537), (65_537, 70_000)]) {
            let path = consistency_path(log, old, new).expect("all tiles are in memory");
            let tree_head = |size| TreeHead { size, root: log.root(size) };
            self.add_consistency(tree_head(old), tree_head(new), &path);
        }
    }

    pub fn add_checkpoint(&mut self, note: &str) {
        let Checkpoint { size, root, .. } = parse_checkpoint(note);
        let input = json!({ "note": note, "size": size, "root": base64(&root) });
        let mut family = self.start_family("checkpoint", format!("size {size}"), input);
        for (field, changed) in flipped_notes(note) {
            family.add_flipped(field, "note", json!(changed));
        }
    }

    /// Adds a record's proof as text, together with its leaf.
    pub fn add_proof(&mut self, text: &str, leaf: &[u8]) {
        let proof = TlogProof::parse(text).expect("it is our own proof");
        let index = proof.index;
        let path = proof.path;
        let note = proof.checkpoint;
        let input = json!({ "proof": text, "leaf": base64(leaf) });
        let name = format!("leaf {index} of {}", parse_checkpoint(&note).size);
        let mut family = self.start_family("proof", name, input);
        family.add_flipped("leaf", "leaf", base64(&flipped_bytes(leaf, leaf.len() / 2)));
        family.add_flipped("header", "proof", json!(flipped_text(text, 0)));
        let (head, _) = text.split_once("\n\n").expect("a blank line ends the path");
        let lines: Vec<&str> = head.split('\n').collect();
        let with_line = |line_index: usize, line: String| {
            let mut changed = lines.clone();
            changed[line_index] = &line;
            json!(format!("{}\n\n{note}", changed.join("\n")))
        };
        family.add_flipped(
            "index",
            "proof",
            with_line(1, flipped_text(lines[1], lines[1].len() - 1)),
        );
        for path_index in 0..path.len() {
            let line = flipped_base64(lines[2 + path_index], path_index);
            family.add_flipped(
                format!("path {path_index}"),
                "proof",
                with_line(2 + path_index, line),
            );
        }
        for (field, changed) in flipped_notes(&note) {
            family.add_flipped(field, "proof", json!(format!("{head}\n\n{changed}")));
        }
    }

    pub fn add_inclusion(
        &mut self,
        leaf: &[u8],
        index: u64,
        TreeHead { size, root }: TreeHead,
        path: &[Hash],
    ) {
        let hash = hash_leaf(leaf);
        let input = json!({
            "leaf": base64(leaf), "index": index, "size": size, "path": base64_hashes(path),
            "root": base64(&root),
        });
        let mut family = self.start_family("inclusion", format!("leaf {index} of {size}"), input);
        family.add_flipped("leaf", "leaf", base64(&flipped_bytes(leaf, 3)));
        family.add_flipped("root", "root", base64(&flipped_bytes(&root, 0)));
        let is_accepted = |index, size| verify_inclusion(&hash, index, size, path, &root);
        family.add_flipped(
            "index",
            "index",
            json!(flipped_number(index, |other| is_accepted(other, size))),
        );
        family.add_flipped(
            "size",
            "size",
            json!(flipped_number(size, |other| is_accepted(index, other))),
        );
        for path_index in 0..path.len() {
            family.add_flipped(
                format!("path {path_index}"),
                "path",
                base64_hashes(&flipped_path(path, path_index)),
            );
        }
    }

    pub fn add_consistency(
        &mut self,
        TreeHead { size: old, root: old_root }: TreeHead,
        TreeHead { size: new, root: new_root }: TreeHead,
        path: &[Hash],
    ) {
        let input = json!({
            "old_size": old, "old_root": base64(&old_root),
            "new_size": new, "new_root": base64(&new_root), "path": base64_hashes(path),
        });
        let mut family = self.start_family("consistency", format!("{old} to {new}"), input);
        family.add_flipped("old root", "old_root", base64(&flipped_bytes(&old_root, 31)));
        family.add_flipped("new root", "new_root", base64(&flipped_bytes(&new_root, 31)));
        // Size 0 is excluded, because tools disagree on whether a tree can be consistent with it.
        let is_accepted =
            |old, new| old == 0 || verify_consistency_path(old, &old_root, new, &new_root, path);
        family.add_flipped(
            "old size",
            "old_size",
            json!(flipped_number(old, |other| is_accepted(other, new))),
        );
        family.add_flipped(
            "new size",
            "new_size",
            json!(flipped_number(new, |other| is_accepted(old, other))),
        );
        for path_index in 0..path.len() {
            family.add_flipped(
                format!("path {path_index}"),
                "path",
                base64_hashes(&flipped_path(path, path_index)),
            );
        }
    }

    /// Adds a COSE receipt of inclusion, together with its leaf and root.
    pub fn add_cose_inclusion(&mut self, receipt: &CoseReceipt, leaf: &[u8], root: &Hash) {
        let CoseProof::Inclusion { size, index, path } = receipt.proof.clone() else {
            panic!("a receipt of inclusion is due")
        };
        let input = json!({
            "receipt": base64(&receipt.encode()), "leaf": base64(leaf), "root": base64(root),
        });
        let mut family = self.start_family("cose", format!("leaf {index} of {size}"), input);
        family.add_flipped("leaf", "leaf", base64(&flipped_bytes(leaf, leaf.len() / 2)));
        family.add_envelope_flips(receipt);
        let encode_with = |size, index, path: &[Hash]| {
            let proof = CoseProof::Inclusion { size, index, path: path.to_vec() };
            base64(&CoseReceipt { proof, ..receipt.clone() }.encode())
        };
        let hash = hash_leaf(leaf);
        let is_accepted =
            |index, size| root_from_inclusion_path(&hash, index, size, &path) == Some(*root);
        let other = flipped_number(index, |other| is_accepted(other, size));
        family.add_flipped("index", "receipt", encode_with(size, other, &path));
        let other = flipped_number(size, |other| is_accepted(index, other));
        family.add_flipped("size", "receipt", encode_with(other, index, &path));
        for path_index in 0..path.len() {
            family.add_flipped(
                format!("path {path_index}"),
                "receipt",
                encode_with(size, index, &flipped_path(&path, path_index)),
            );
        }
        // The size and the index are changed instead of a bit. RFC 9942 cannot detect this.
        let mut indexes_and_sizes =
            (1..size).flat_map(|size| (0..size).map(move |index| (index, size)));
        if let Some((index, size)) =
            indexes_and_sizes.find(|(index, size)| is_accepted(*index, *size))
        {
            family.add_flipped("size and index", "receipt", encode_with(size, index, &path));
        }
    }

    fn add_cose_consistency(
        &mut self,
        TreeHead { size: old, root: old_root }: TreeHead,
        TreeHead { size: new, root: new_root }: TreeHead,
        path: Vec<Hash>,
        signers: &VectorSigners,
    ) {
        let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject: ORIGIN.to_owned() };
        let proof = CoseProof::Consistency { old_size: old, new_size: new, path: path.clone() };
        let receipt = CoseReceipt::sign(&signers.cose_key, Some(claims), proof, &new_root)
            .expect("the path has hashes");
        let input = json!({
            "receipt": base64(&receipt.encode()), "old_size": old, "old_root": base64(&old_root),
            "new_size": new, "new_root": base64(&new_root),
        });
        let mut family = self.start_family("cose_consistency", format!("{old} to {new}"), input);
        family.add_flipped("old root", "old_root", base64(&flipped_bytes(&old_root, 0)));
        family.add_flipped("new root", "new_root", base64(&flipped_bytes(&new_root, 0)));
        family.add_envelope_flips(&receipt);
        let encode_with = |old_size, new_size, path: &[Hash]| {
            let proof = CoseProof::Consistency { old_size, new_size, path: path.to_vec() };
            base64(&CoseReceipt { proof, ..receipt.clone() }.encode())
        };
        family.add_flipped("old size", "receipt", encode_with(old ^ 1, new, &path));
        family.add_flipped("new size", "receipt", encode_with(old, new ^ 1, &path));
        for path_index in 0..path.len() {
            family.add_flipped(
                format!("path {path_index}"),
                "receipt",
                encode_with(old, new, &flipped_path(&path, path_index)),
            );
        }
    }
}

impl CaseFamily<'_> {
    /// Flips the parts that all COSE receipts have: tag, protected header and signature.
    fn add_envelope_flips(&mut self, receipt: &CoseReceipt) {
        let bytes = receipt.encode();
        let headers = receipt.headers.clone();
        let encode_with =
            |headers: CoseHeaders| base64(&CoseReceipt { headers, ..receipt.clone() }.encode());
        let encode_with_claims =
            |issuer: &dyn Fn(&str) -> String, subject: &dyn Fn(&str) -> String| {
                let claims = headers.claims.as_ref().map(|claims| CoseClaims {
                    issuer: issuer(&claims.issuer),
                    subject: subject(&claims.subject),
                });
                encode_with(CoseHeaders { claims, ..headers.clone() })
            };
        let unchanged = |text: &str| text.to_owned();
        let flip_first_char = |text: &str| flipped_text(text, 0);
        let kid = headers.kid.as_ref().map(|kid| flipped_bytes(kid, 0));
        self.add_flipped("key id", "receipt", encode_with(CoseHeaders { kid, ..headers.clone() }));
        self.add_flipped("issuer", "receipt", encode_with_claims(&flip_first_char, &unchanged));
        if headers
            .claims
            .as_ref()
            .is_some_and(|claims| claims.subject.starts_with(|c: char| c.is_ascii()))
        {
            self.add_flipped(
                "subject",
                "receipt",
                encode_with_claims(&unchanged, &flip_first_char),
            );
        }
        // Algorithm (1): -8 is encoded as 01 27. Data structure (395): 1 is encoded as 19 018b 01.
        let last_byte_offset = |pattern: &[u8]| {
            let offset = bytes.windows(pattern.len()).position(|window| window == pattern);
            offset.expect("the header is there") + pattern.len() - 1
        };
        self.add_flipped(
            "algorithm",
            "receipt",
            base64(&flipped_bytes(&bytes, last_byte_offset(&[0x01, 0x27]))),
        );
        let data_structure_offset = last_byte_offset(&[0x19, 0x01, 0x8b, 0x01]);
        self.add_flipped(
            "data structure",
            "receipt",
            base64(&flipped_bytes(&bytes, data_structure_offset)),
        );
        self.add_flipped("tag", "receipt", base64(&flipped_bytes(&bytes, 0)));
        self.add_flipped(
            "signature, R",
            "receipt",
            base64(&flipped_bytes(&bytes, bytes.len() - 64)),
        );
        self.add_flipped(
            "signature, S",
            "receipt",
            base64(&flipped_bytes(&bytes, bytes.len() - 32)),
        );
    }
}
