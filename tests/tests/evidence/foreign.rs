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
use blockdb_tests::auditor::{Tree, leaf_hash};
use blockdb_tests::foreign::{Case, Corpus, Folder};
use blockdb_tests::vectors::Chance;
use serde_json::Value;

/// A third-party implementation.
pub struct Tool {
    /// Its name.
    pub name: &'static str,
    /// The kinds of cases it can check.
    pub kinds: &'static [&'static str],
    /// Returns `Some` if it accepts the case.
    pub accepts: fn(&Value, &Value) -> Option<()>,
    /// Fields that it does not check, with the reason. It must accept changes in them.
    pub blind: &'static [(&'static str, &'static str)],
}

/// Returns a text field.
pub fn text<'a>(input: &'a Value, name: &str) -> &'a str {
    input[name].as_str().unwrap_or_else(|| panic!("{name} is a text in {input}"))
}

/// Returns a numeric field.
pub fn number(input: &Value, name: &str) -> u64 {
    input[name].as_u64().unwrap_or_else(|| panic!("{name} is a number in {input}"))
}

/// Returns a binary field.
pub fn bytes(input: &Value, name: &str) -> Vec<u8> {
    STANDARD.decode(text(input, name)).expect("the corpus has good base64")
}

/// Returns a hash field.
pub fn hash(input: &Value, name: &str) -> Hash {
    bytes(input, name).try_into().expect("a hash has 32 bytes")
}

/// Returns a field with a list of hashes.
pub fn hashes(input: &Value, name: &str) -> Vec<Hash> {
    let list = input[name].as_array().expect("a path is a list");
    let hash = |text: &Value| STANDARD.decode(text.as_str()?).ok()?.try_into().ok();
    list.iter().map(|text| hash(text).expect("a path is made of hashes")).collect()
}

/// Returns both corpora: one made of separate parts, and one from a real database.
fn corpora() -> [Corpus; 2] {
    [Corpus::of_parts(), Corpus::of_database().expect("the database works")]
}

#[test]
fn third_party_crates_accept_genuine_proofs_and_refuse_every_flipped_bit() {
    let tools = || [notes::TOOL, paths::TLOG_TILES, paths::CT_MERKLE, cose::TOOL];
    for (corpus, tool) in corpora().iter().flat_map(|corpus| tools().map(|tool| (corpus, tool))) {
        let mut accepted = 0;
        let mut refused = 0;
        let mut unseen = 0;
        for case in corpus.cases.iter().filter(|case| tool.kinds.contains(&case.kind)) {
            let Case { kind, name, field, input } = case;
            let accepts = (tool.accepts)(input, &corpus.keys).is_some();
            let is_blind = field
                .as_ref()
                .is_some_and(|field| tool.blind.iter().any(|(blind, _)| *blind == field.as_str()));
            let due = field.is_none() || is_blind;
            let tool = tool.name;
            assert_eq!(accepts, due, "{tool}: {kind}, {name}, field {field:?}");
            match (field, accepts) {
                (None, _) => accepted += 1,
                (Some(_), false) => refused += 1,
                (Some(_), true) => unseen += 1,
            }
        }
        println!("{}: {accepted} accepted, {refused} refused, {unseen} not seen", tool.name);
        assert!(accepted >= 7 && refused >= 30, "{}: {accepted} and {refused}", tool.name);
    }
}

#[test]
fn all_pairs_of_sizes_to_256_are_accepted_by_two_other_crates() {
    let records = (0..256).map(|n| format!("record {n}").into_bytes());
    let leaves: Vec<Vec<u8>> = records.collect();
    let tree = Source(Tree::new(leaves.iter().map(|leaf| leaf_hash(leaf)).collect()));
    // Unoptimised builds test all pairs to 64, and one in eight of the others.
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse().ok());
    let mut chance = Chance::new(seed.unwrap_or(1));
    let all = if blockdb_tests::is_debug_build() { 64 } else { 256 };
    for new in 1..=256 {
        let root = root_at(&tree, new).expect("the tree is in memory");
        for old in 1..=new {
            if new > all && chance.below(8) > 0 {
                continue;
            }
            let index = old - 1;
            let path = inclusion_path(&tree, index, new).expect("the tree is in memory");
            let leaf = &leaves[index as usize];
            assert!(paths::tlog_includes(leaf, index, new, &path, &root), "{index} of {new}");
            assert!(paths::ct_includes(leaf, index, new, &path, &root), "{index} of {new}");
            let path = consistency_path(&tree, old, new).expect("the tree is in memory");
            let old_root = root_at(&tree, old).expect("the tree is in memory");
            let (old, new) = ((old, &old_root), (new, &root));
            assert!(paths::tlog_continues(old, new, &path), "{} to {}", old.0, new.0);
            assert!(paths::ct_continues(old, new, &path), "{} to {}", old.0, new.0);
        }
    }
}

/// Provides the auditor's tree to the engine.
struct Source(Tree);

impl blockdb::proof::HashSource for Source {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        let start = (index << level) as usize;
        Ok(self.0.hash(start, start + (1 << level)))
    }
}

#[test]
fn tile_folders_are_byte_for_byte_those_of_another_implementation() {
    for folder in corpora().into_iter().flat_map(|corpus| corpus.folders) {
        let golden = tiles::Stored::new(&folder.leaves).tiles(folder.leaves.len());
        let ours = folder
            .files
            .iter()
            .filter(|(path, _)| path.starts_with("tile/") && !path.starts_with("tile/entries/"));
        let ours: Vec<_> = ours.map(|(path, bytes)| (path.clone(), bytes.clone())).collect();
        assert_eq!(ours.len(), golden.len(), "files of {}", folder.name);
        for (path, bytes) in ours {
            assert!(golden.get(&path) == Some(&bytes), "{path} of {}", folder.name);
        }
    }
}

#[test]
fn a_partial_tile_of_any_earlier_size_is_the_beginning_of_a_later_one() {
    let key = SigningKey::from_seed("blockdb.example/shop", KeyKind::Log, &[7; 32]).expect("a key");
    let folder = Folder::of_records(70_000, "blockdb.example/shop/orders", &key);
    let full = |path: &str| path.split(".p/").next().unwrap_or(path).to_owned();
    let files: BTreeMap<String, &Vec<u8>> =
        folder.files.iter().map(|(path, bytes)| (full(path), bytes)).collect();
    let stored = tiles::Stored::new(&folder.leaves);
    for size in (1..=520).chain([4095, 65_535, 65_536, 65_537, 65_793]) {
        for (path, bytes) in stored.tiles(size) {
            let later = files.get(&full(&path)).expect("a tile never goes away");
            assert!(later.starts_with(&bytes), "{path} of {size}");
        }
    }
}

#[test]
fn another_implementation_accepts_tile_folders_until_a_bit_is_flipped() {
    let corpora = corpora();
    let folders = || {
        corpora.iter().flat_map(|corpus| corpus.folders.iter().map(move |folder| (corpus, folder)))
    };
    for (corpus, folder) in folders() {
        tiles::audit(folder, &corpus.keys)
            .unwrap_or_else(|fault| panic!("{}: {fault}", folder.name));
        for flip in folder.flips() {
            let mut changed = folder.files.clone();
            changed.get_mut(&flip.path).expect("the flip is in a file")[flip.byte] ^= 1;
            let believed = tiles::believes(&changed, &corpus.keys, flip.leaf);
            assert!(believed.is_err(), "{}: {} byte {}", folder.name, flip.path, flip.byte);
            let believed = tiles::believes(&folder.files, &corpus.keys, flip.leaf);
            assert_eq!(believed, Ok(()), "{}: leaf {}", folder.name, flip.leaf);
        }
    }
    assert!(folders().map(|(_, folder)| folder.flips().len()).sum::<usize>() >= 17);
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
