//! Tests of the tree with the vectors of other implementations: hashes, roots and paths of eight
//! leaves, a path from a public log, and the cases of transparency-dev. The eight leaves also serve
//! for edge cases that the RFC leaves open.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::reference_tree::ReferenceTree;
use super::{hash_from_hex, hex, is_integrity_violation, unhex};
use crate::error::Code;
use crate::proof::*;

const LEAVES: [&str; 8] = [
    "",
    "00",
    "10",
    "2021",
    "3031",
    "40414243",
    "5051525354555657",
    "606162636465666768696a6b6c6d6e6f",
];

const ROOTS: [&str; 9] = [
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
    "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
    "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
    "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
    "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
    "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
    "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
    "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
    "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
];

const LEAF_0: &str = "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d";
const LEAF_1: &str = "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7";
const LEAF_2: &str = "0298d122906dcfc10892cb53a73992fc5b9f493ea4c9badb27b791b4127a7fe7";
const LEAF_3: &str = "07506a85fd9dd2f120eb694f86011e5bb4662e5c415a62917033d4a9624487e7";
const LEAF_4: &str = "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b";
const LEAF_5: &str = "4271a26be0d8a84f0bd54c8c302e7cb3a3b5d1fa6780a40bcce2873477dab658";
const LEAF_6: &str = "b08693ec2e721597130641e8211e7eedccb4c26413963eee6c1e2ed16ffb1a5f";
const LEAF_7: &str = "46f6ffadd3d06a09ff3c5860d2755c8b9819db7df44251788c7d8e3180de8eb1";
const NODE_2_TO_4: &str = "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e";
const NODE_4_TO_6: &str = "0ebc5d3437fbe2db158b9f126a1d118e308181031d0a949f8dededebc558ef6a";
const NODE_6_TO_8: &str = "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0";
const NODE_4_TO_8: &str = "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4";

impl ReferenceTree {
    /// The tree of [`LEAVES`].
    fn from_shared_vectors() -> Self {
        ReferenceTree::new(LEAVES.iter().map(|leaf| unhex(leaf)).collect())
    }
}

#[test]
fn hashes_are_those_of_other_implementations() {
    assert_eq!(hex(&empty_root()), ROOTS[0]);
    for (leaf, expected) in
        LEAVES.iter().zip([LEAF_0, LEAF_1, LEAF_2, LEAF_3, LEAF_4, LEAF_5, LEAF_6, LEAF_7])
    {
        assert_eq!(hex(&hash_leaf(&unhex(leaf))), expected);
    }
    let leaf = "101112131415161718191a1b1c1d1e1f";
    let expected = "3bfb960453ebaebf33727da7a1f4db38acc051d381b6da20d6d4e88f0eabfd7a";
    assert_eq!(hex(&hash_leaf(&unhex(leaf))), expected);
    let left: Hash = std::array::from_fn(|n| n as u8);
    let right: Hash = std::array::from_fn(|n| 32 + n as u8);
    let expected = "1a378704c17da31e2d05b6d121c2bb2c7d76f6ee6fa8f983e596c2d034963c57";
    assert_eq!(hex(&hash_node(&left, &right)), expected);
    assert_eq!(
        hash_node(&hash_from_hex(LEAF_4), &hash_from_hex(LEAF_5)),
        hash_from_hex(NODE_4_TO_6)
    );
    assert_eq!(
        hash_node(&hash_from_hex(NODE_4_TO_6), &hash_from_hex(NODE_6_TO_8)),
        hash_from_hex(NODE_4_TO_8)
    );
}

#[test]
fn roots_are_those_of_other_implementations() {
    let reference = ReferenceTree::from_shared_vectors();
    let mut frontier = Frontier::new();
    for (size, root) in ROOTS.iter().enumerate() {
        assert_eq!(hex(&frontier.root()), *root);
        assert_eq!(hex(&root_at(&reference, size as u64).unwrap()), *root);
        assert_eq!(hex(&reference.root(size)), *root);
        if let Some(leaf) = LEAVES.get(size) {
            frontier.push(hash_leaf(&unhex(leaf)));
        }
    }
}

#[test]
fn inclusion_paths_are_those_of_other_implementations() {
    let cases: [(usize, usize, &[&str]); 6] = [
        (0, 1, &[]),
        (0, 8, &[LEAF_1, NODE_2_TO_4, NODE_4_TO_8]),
        (2, 3, &[ROOTS[2]]),
        (1, 5, &[LEAF_0, NODE_2_TO_4, LEAF_4]),
        (3, 5, &[LEAF_2, ROOTS[2], LEAF_4]),
        (4, 5, &[ROOTS[4]]),
    ];
    for (index, size, path) in cases {
        let path: Vec<Hash> = path.iter().map(|text| hash_from_hex(text)).collect();
        let actual =
            inclusion_path(&ReferenceTree::from_shared_vectors(), index as u64, size as u64)
                .unwrap();
        assert_eq!(actual, path);
        let leaf = hash_leaf(&unhex(LEAVES[index]));
        verify_inclusion(&leaf, index as u64, size as u64, &path, &hash_from_hex(ROOTS[size]))
            .unwrap();
    }
}

#[test]
fn consistency_paths_are_those_of_other_implementations() {
    let cases: [(usize, usize, &[&str]); 7] = [
        (1, 1, &[]),
        (1, 8, &[LEAF_1, NODE_2_TO_4, NODE_4_TO_8]),
        (2, 5, &[NODE_2_TO_4, LEAF_4]),
        (3, 5, &[LEAF_2, LEAF_3, ROOTS[2], LEAF_4]),
        (4, 5, &[LEAF_4]),
        (6, 7, &[NODE_4_TO_6, LEAF_6, ROOTS[4]]),
        (6, 8, &[NODE_4_TO_6, NODE_6_TO_8, ROOTS[4]]),
    ];
    for (old, new, path) in cases {
        let path: Vec<Hash> = path.iter().map(|text| hash_from_hex(text)).collect();
        let actual =
            consistency_path(&ReferenceTree::from_shared_vectors(), old as u64, new as u64)
                .unwrap();
        assert_eq!(actual, path);
        let old_root = hash_from_hex(ROOTS[old]);
        let new_root = hash_from_hex(ROOTS[new]);
        verify_consistency(old as u64, &old_root, new as u64, &new_root, &path).unwrap();
    }
}

/// The path of leaf 848,049 of 3,630,887 in a certificate log, published with
/// google/certificate-transparency.
const LONG_PATH: [&str; 22] = [
    "1a208aeebcd1b39fe2de247ee8db9454e1e93a312d206b87f6ca9cc6ec6f1ddd",
    "0a1b78b383f580856f433c01a5741e160d451c185910027f6cc9f828687a40c4",
    "3d1745789bc63f2da15850de1c12a5bf46ed81e1cc90f086148b1662e79aab3d",
    "9095b61e14d8990acf390905621e62b1714fb8e399fbb71de5510e0aef45affe",
    "0a332b91b8fab564e6afd1dd452449e04619b18accc0ff9aa8393cd4928451f2",
    "2336f0181d264aed6d8f3a6507ca14a8d3b3c3a23791ac263e845d208c1ee330",
    "b4ce56e300590500360c146c6452edbede25d4ed83919278749ee5dbe178e048",
    "933f6ddc848ea562e4f9c5cfb5f176941301dad0c6fdb9d1fbbe34fac1be6966",
    "b95a6222958a86f74c030be27c44f57dbe313e5e7c7f4ffb98bcbd3a03bb52f2",
    "daeeb3ce5923defd0faeb8e0c210b753b85b809445d7d3d3cd537a9aabaa9c45",
    "7fadd0a13e9138a2aa6c3fdec4e2275af233b94812784f66bcca9aa8e989f2bc",
    "1864e6ba3e32878610546539734fb5eeae2529991f130c575c73a7e25a2a7c56",
    "12842d1202b1dc6828a17ab253c02e7ce9409b5192430feba44189f39cc02d66",
    "29af64b16fa3053c13d02ac63aa75b23aa468506e44c3a2315edc85d2dc22b11",
    "b527b99934a0bd9edd154e449b0502e2c499bba783f3bc3dfe23364b6b532009",
    "4584db8ae8e351ace08e01f306378a92bfd43611714814f3d834a2842d69faa8",
    "86a9a41573b0d6e4292f01e93243d6cc65b30f06606fc6fa57390e7e90ed580f",
    "a88b98fbe84d4c6aae8db9d1605dfac059d9f03fe0fcb0d5dff1295dacba09e6",
    "06326dc617a6d1f7021dc536026dbfd5fffc6f7c5531d48ef6ccd1ed1569f2a1",
    "f41fe8fdc3a2e4e8345e30216e7ebecffee26ff266eeced208a6c2a3cf08f960",
    "40cf5bde8abb76983f3e98ba97aa36240402975674e120f234b3448911090f8d",
    "b3222dc8658538079883d980d7fdc2bef9285344ea34338968f736b04aeb387a",
];

#[test]
fn a_path_of_22_hashes_from_a_public_log_holds() {
    let path = LONG_PATH.map(hash_from_hex);
    let leaf = hash_from_hex("7a395c866d5ecdb0cccb623e011dbc392cd348d1d1d72776174e127a24b09c78");
    let root = hash_from_hex("78316a05c9bcf14a3a4548f5b854a9adfcd46a4c034401b3ce7eb7ac2f1d0ecb");
    verify_inclusion(&leaf, 848_049, 3_630_887, &path, &root).unwrap();
    assert!(is_integrity_violation(verify_inclusion(&leaf, 848_048, 3_630_887, &path, &root)));
}

/// One line of `testdata/merkle.jsonl`; hashes are base64.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct TransparencyDevCase {
    name: String,
    want_err: bool,
    proof: Option<Vec<String>>,
    #[serde(default)]
    leaf_idx: u64,
    #[serde(default)]
    tree_size: u64,
    #[serde(default)]
    size1: u64,
    #[serde(default)]
    size2: u64,
    root: Option<String>,
    leaf_hash: Option<String>,
    root1: Option<String>,
    root2: Option<String>,
}

impl TransparencyDevCase {
    /// The result of the verification. Hashes that do not have 32 bytes are refused by their type.
    fn verify(&self) -> Option<()> {
        let hash = |text: &String| STANDARD.decode(text).ok()?.try_into().ok();
        let path: Vec<Hash> = self.proof.iter().flatten().map(hash).collect::<Option<_>>()?;
        if let (Some(leaf), Some(root)) = (&self.leaf_hash, &self.root) {
            let leaf = hash(leaf)?;
            let root = hash(root)?;
            return verify_inclusion(&leaf, self.leaf_idx, self.tree_size, &path, &root).ok();
        }
        let root1 = hash(self.root1.as_ref()?)?;
        let root2 = hash(self.root2.as_ref()?)?;
        verify_consistency(self.size1, &root1, self.size2, &root2, &path).ok()
    }
}

#[test]
fn the_196_cases_of_transparency_dev_are_judged_as_there() {
    // This implementation accepts a root of 12 bytes. Here every hash has 32.
    let exempt_case_name = "sizes-are-equal-one-and-proof-is-empty";
    let mut accepted_count = 0;
    for line in include_str!("../testdata/merkle.jsonl").lines() {
        let case: TransparencyDevCase = serde_json::from_str(line).unwrap();
        let expected = !case.want_err && !case.name.ends_with(exempt_case_name);
        assert_eq!(case.verify().is_some(), expected, "{}", case.name);
        accepted_count += usize::from(expected);
    }
    assert_eq!(accepted_count, 11);
}

#[test]
fn another_leafs_path_is_refused_under_a_wrong_index() {
    let reference = ReferenceTree::from_shared_vectors();
    let root = hash_from_hex(ROOTS[3]);
    for leaf in 0..2 {
        let path = reference.inclusion_path(leaf, 0, 3);
        assert!(is_integrity_violation(verify_inclusion(
            &hash_from_hex([LEAF_0, LEAF_1][leaf]),
            2,
            3,
            &path,
            &root
        )));
        let truncated_path = &path[..1];
        assert!(is_integrity_violation(verify_inclusion(
            &hash_from_hex([LEAF_0, LEAF_1][leaf]),
            2,
            3,
            truncated_path,
            &root
        )));
    }
}

#[test]
fn edge_cases_that_the_rfc_does_not_define_are_refused() {
    let root = |size: usize| hash_from_hex(ROOTS[size]);
    assert!(is_integrity_violation(verify_consistency(0, &root(0), 1, &root(1), &[])));
    assert!(is_integrity_violation(verify_consistency(0, &root(0), 0, &root(0), &[])));
    assert!(is_integrity_violation(verify_consistency(3, &root(3), 3, &root(3), &[root(3)])));
    assert!(is_integrity_violation(verify_consistency(3, &root(3), 3, &root(4), &[])));
    assert!(is_integrity_violation(verify_consistency(
        5,
        &root(5),
        2,
        &root(2),
        &[hash_from_hex(NODE_2_TO_4), hash_from_hex(LEAF_4)]
    )));
    assert!(is_integrity_violation(verify_consistency(3, &root(3), 4, &root(4), &[])));
    assert!(is_integrity_violation(verify_inclusion(&root(0), 0, 0, &[], &root(0))));
    assert!(is_integrity_violation(verify_inclusion(&hash_from_hex(LEAF_0), 1, 1, &[], &root(1))));
    let long_path = vec![root(1); 64];
    assert!(is_integrity_violation(verify_inclusion(
        &hash_from_hex(LEAF_0),
        0,
        u64::MAX,
        &long_path,
        &root(1)
    )));
    assert!(is_integrity_violation(verify_inclusion(
        &hash_from_hex(LEAF_0),
        u64::MAX - 1,
        u64::MAX,
        &long_path,
        &root(1)
    )));
    assert!(is_integrity_violation(verify_consistency(
        1,
        &root(1),
        u64::MAX,
        &root(1),
        &long_path
    )));
    assert!(is_integrity_violation(verify_consistency(
        u64::MAX - 1,
        &root(1),
        u64::MAX,
        &root(1),
        &long_path
    )));
    for (old, new) in [(0, 1), (3, 2)] {
        let error = consistency_path(&ReferenceTree::from_shared_vectors(), old, new).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
    }
    assert!(inclusion_path(&ReferenceTree::from_shared_vectors(), 3, 3).is_err());
}
