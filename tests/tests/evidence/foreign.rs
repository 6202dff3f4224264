//! Third-party crates must accept the database's checkpoints, proofs, tile folders and COSE receipts, and reject each
//! of them after a bit flip in any field. `cargo xtask foreign` runs packages of Python, Node and Go on the same corpus
//! (see `tests/foreign/README.md`).

mod cose;
mod notes;
mod paths;
mod tiles;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{Hash, KeyKind, SigningKey, consistency_path, inclusion_path, root_at};
use blockdb_tests::auditor::{ReferenceTree, leaf_hash};
use blockdb_tests::foreign::{Corpus, CorpusCase, TileFolder};
use blockdb_tests::vectors::SplitMix64;
use serde_json::Value;

/// A third-party implementation.
pub struct ThirdPartyVerifier {
    /// Its name.
    pub name: &'static str,
    /// The kinds of cases it can check.
    pub case_kinds: &'static [&'static str],
    /// Returns `Some` if it accepts the case.
    // The arguments are the input of a case and the keys of its corpus.
    pub accepts: fn(&Value, &Value) -> Option<()>,
    /// Fields that it does not check, with the reason. It must accept changes in them.
    pub unchecked_fields: &'static [(&'static str, &'static str)],
}

/// Returns a text field.
pub fn text_field<'a>(input: &'a Value, name: &str) -> &'a str {
    input[name].as_str().unwrap_or_else(|| panic!("{name} is a text in {input}"))
}

/// Returns a numeric field.
pub fn u64_field(input: &Value, name: &str) -> u64 {
    input[name].as_u64().unwrap_or_else(|| panic!("{name} is a number in {input}"))
}

/// Returns a binary field.
pub fn bytes_field(input: &Value, name: &str) -> Vec<u8> {
    STANDARD.decode(text_field(input, name)).expect("the corpus has good base64")
}

/// Returns a hash field.
pub fn hash_field(input: &Value, name: &str) -> Hash {
    bytes_field(input, name).try_into().expect("a hash has 32 bytes")
}

/// Returns a field with a list of hashes.
pub fn hashes_field(input: &Value, name: &str) -> Vec<Hash> {
    let list = input[name].as_array().expect("a path is a list");
    let hash = |text: &Value| STANDARD.decode(text.as_str()?).ok()?.try_into().ok();
    list.iter().map(|text| hash(text).expect("a path is made of hashes")).collect()
}

/// Returns both corpora: one made of separate parts, and one from a real database.
fn corpora() -> [Corpus; 2] {
    [Corpus::from_in_memory_logs(), Corpus::from_database().expect("the database works")]
}

#[test]
fn third_party_crates_accept_genuine_proofs_and_refuse_every_flipped_bit() {
    let verifiers =
        || [notes::NOTE_VERIFIER, paths::TLOG_TILES, paths::CT_MERKLE, cose::COSE_VERIFIER];
    for (corpus, tool) in corpora().iter().flat_map(|corpus| verifiers().map(|tool| (corpus, tool)))
    {
        let mut accepted = 0;
        let mut refused = 0;
        let mut undetected = 0;
        for case in corpus.cases.iter().filter(|case| tool.case_kinds.contains(&case.kind)) {
            let CorpusCase { kind, name, flipped_field: field, input } = case;
            let accepts = (tool.accepts)(input, &corpus.keys).is_some();
            let is_unchecked_field = field.as_ref().is_some_and(|field| {
                tool.unchecked_fields
                    .iter()
                    .any(|(unchecked_name, _)| *unchecked_name == field.as_str())
            });
            let should_accept = field.is_none() || is_unchecked_field;
            let tool = tool.name;
            assert_eq!(accepts, should_accept, "{tool}: {kind}, {name}, field {field:?}");
            match (field, accepts) {
                (None, _) => accepted += 1,
                (Some(_), false) => refused += 1,
                (Some(_), true) => undetected += 1,
            }
        }
        println!("{}: {accepted} accepted, {refused} refused, {undetected} not seen", tool.name);
        assert!(accepted >= 7 && refused >= 30, "{}: {accepted} and {refused}", tool.name);
    }
}

#[test]
fn all_pairs_of_sizes_to_256_are_accepted_by_two_other_crates() {
    let records = (0..256).map(|n| format!("record {n}").into_bytes());
    let leaves: Vec<Vec<u8>> = records.collect();
    let tree =
        AuditorTreeSource(ReferenceTree::new(leaves.iter().map(|leaf| leaf_hash(leaf)).collect()));
    // Unoptimised builds test all pairs to 64, and one in eight of the others.
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut rng = SplitMix64::new(seed.unwrap_or(1));
    let exhaustive_size = if blockdb_tests::is_debug_build() { 64 } else { 256 };
    for new in 1..=256 {
        let root = root_at(&tree, new).expect("the tree is in memory");
        for old_size in 1..=new {
            if new > exhaustive_size && rng.next_below(8) > 0 {
                continue;
            }
            let index = old_size - 1;
            let path = inclusion_path(&tree, index, new).expect("the tree is in memory");
            let leaf = &leaves[index as usize];
            assert!(
                paths::tlog_verify_inclusion(leaf, index, new, &path, &root),
                "{index} of {new}"
            );
            assert!(
                paths::ct_merkle_verify_inclusion(leaf, index, new, &path, &root),
                "{index} of {new}"
            );
            let path = consistency_path(&tree, old_size, new).expect("the tree is in memory");
            let old_root = root_at(&tree, old_size).expect("the tree is in memory");
            let (old, new) = ((old_size, &old_root), (new, &root));
            assert!(paths::tlog_verify_consistency(old, new, &path), "{} to {}", old.0, new.0);
            assert!(paths::ct_merkle_verify_consistency(old, new, &path), "{} to {}", old.0, new.0);
        }
    }
}

/// Provides the auditor's tree to the engine.
struct AuditorTreeSource(ReferenceTree);

impl blockdb::proof::HashSource for AuditorTreeSource {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        let start = (index << level) as usize;
        Ok(self.0.range_hash(start, start + (1 << level)))
    }
}

#[test]
fn tile_folders_are_byte_for_byte_those_of_another_implementation() {
    for folder in corpora().into_iter().flat_map(|corpus| corpus.tile_folders) {
        let third_party_tiles = tiles::StoredHashes::new(&folder.leaves).tiles(folder.leaves.len());
        let ours = folder
            .files
            .iter()
            .filter(|(path, _)| path.starts_with("tile/") && !path.starts_with("tile/entries/"));
        let ours: Vec<_> = ours.map(|(path, bytes)| (path.clone(), bytes.clone())).collect();
        assert_eq!(ours.len(), third_party_tiles.len(), "files of {}", folder.name);
        for (path, bytes) in ours {
            assert!(third_party_tiles.get(&path) == Some(&bytes), "{path} of {}", folder.name);
        }
    }
}

#[test]
fn a_partial_tile_of_any_earlier_size_is_the_beginning_of_a_later_one() {
    let key = SigningKey::from_seed("blockdb.example/shop", KeyKind::Log, &[7; 32]).expect("a key");
    let folder = TileFolder::with_numbered_records(70_000, "blockdb.example/shop/orders", &key);
    let full_tile_path = |path: &str| path.split(".p/").next().unwrap_or(path).to_owned();
    let files: BTreeMap<String, &Vec<u8>> =
        folder.files.iter().map(|(path, bytes)| (full_tile_path(path), bytes)).collect();
    let stored = tiles::StoredHashes::new(&folder.leaves);
    for size in (1..=520).chain([4095, 65_535, 65_536, 65_537, 65_793]) {
        for (path, bytes) in stored.tiles(size) {
            let later = files.get(&full_tile_path(&path)).expect("a tile never goes away");
            assert!(later.starts_with(&bytes), "{path} of {size}");
        }
    }
}

#[test]
fn another_implementation_accepts_tile_folders_until_a_bit_is_flipped() {
    let corpora = corpora();
    let folders = || {
        corpora
            .iter()
            .flat_map(|corpus| corpus.tile_folders.iter().map(move |folder| (corpus, folder)))
    };
    for (corpus, folder) in folders() {
        tiles::audit(folder, &corpus.keys)
            .unwrap_or_else(|fault| panic!("{}: {fault}", folder.name));
        for flip in folder.bit_flips() {
            let mut changed = folder.files.clone();
            changed.get_mut(&flip.path).expect("the flip is in a file")[flip.byte_offset] ^= 1;
            let check_result =
                tiles::check_inclusion(&changed, &corpus.keys, flip.affected_leaf_index);
            assert!(
                check_result.is_err(),
                "{}: {} byte {}",
                folder.name,
                flip.path,
                flip.byte_offset
            );
            let check_result =
                tiles::check_inclusion(&folder.files, &corpus.keys, flip.affected_leaf_index);
            assert_eq!(check_result, Ok(()), "{}: leaf {}", folder.name, flip.affected_leaf_index);
        }
    }
    assert!(folders().map(|(_, folder)| folder.bit_flips().len()).sum::<usize>() >= 17);
}

/// Not a test: writes both corpora for the programs in other languages, if the environment variable is set.
#[test]
#[allow(clippy::disallowed_methods)] // The folder belongs to cargo and not to the engine.
fn the_corpora_are_written_where_they_are_asked_for() {
    let Some(folder) = std::env::var_os("BLOCKDB_FOREIGN_CORPUS") else { return };
    let folder = std::path::PathBuf::from(folder);
    if folder.exists() {
        std::fs::remove_dir_all(&folder).expect("the old ones can be removed");
    }
    for (name, corpus) in ["parts", "database"].iter().zip(corpora()) {
        corpus.write(&folder.join(name)).expect("it can be written");
    }
}
