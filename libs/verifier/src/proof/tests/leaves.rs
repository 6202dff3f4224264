//! Tests of the encoding of leaves and block headers: the documented bytes, and the refusal of all
//! other encodings.

use proptest::prelude::*;

use super::{hash_from_hex, hex, is_integrity_violation, unhex};
use crate::error::Code;
use crate::proof::*;

/// The example in `docs/internals/format/proof.md`.
fn example_leaf(commitment: Hash) -> Leaf {
    Leaf {
        kind: LeafKind::Record,
        seq: 3,
        collection: std::array::from_fn(|n| 0xa0 + n as u8),
        key: Some(b"e-1".to_vec()),
        revision: Some(1),
        prev_seq: None,
        time_us: 1_795_496_400_000_000,
        schema: Some(0),
        txn: None,
        actor: None,
        commit_alg: COMMITMENT_SHA256,
        commitment,
        body_len: 25,
    }
}

const EXAMPLE_LEAF: &str = "8e 01 01 03 50a0a1a2a3a4a5a6a7a8a9aaabacadaeaf 43652d31 01 f6
    1b000660fe951e1400 00 f6 f6 01
    5820a35aba0b3f23551d4d4a5192ca67cba4ca5094fac7df09f3344b63ab96ef2bd4 1819";
const EXAMPLE_LEAF_HASH: &str = "14c8ebe2021a1adb9b8c88623e3fd2872bb11b4c2337e3f6e0c761d5c3d70b9c";

#[test]
fn the_documented_leaf_has_these_bytes() {
    let body = unhex("a264757365726275316c616d6f756e745f63656e74731904b0");
    let salt: [u8; 16] = std::array::from_fn(|n| n as u8);
    let leaf = example_leaf(commitment(&salt, &body));
    assert_eq!(hex(&leaf.encode()), hex(&unhex(EXAMPLE_LEAF)));
    assert_eq!(hex(&hash_leaf(&leaf.encode())), EXAMPLE_LEAF_HASH);
    assert_eq!(Leaf::decode(&unhex(EXAMPLE_LEAF)).unwrap(), leaf);

    leaf.as_ref().check_body(&salt, &body).unwrap();
    let mut other_salt = salt;
    other_salt[0] ^= 1;
    assert!(is_integrity_violation(leaf.as_ref().check_body(&other_salt, &body)));
    assert!(is_integrity_violation(leaf.as_ref().check_body(&salt, &body[1..])));
    let newer = Leaf { commit_alg: 2, ..leaf };
    assert_eq!(newer.as_ref().check_body(&salt, &body).unwrap_err().code(), Code::Unsupported);
}

#[test]
fn the_documented_leaf_of_a_personal_key_has_these_bytes() {
    let body = unhex("82 65 6164614078 a1 616e 01");
    let salt: [u8; 16] = std::array::from_fn(|n| n as u8);
    let leaf = example_leaf(commitment(&salt, &body));
    let leaf = Leaf { key: None, body_len: body.len() as u64, ..leaf };
    let documented = unhex(
        "8e 02 01 03 50a0a1a2a3a4a5a6a7a8a9aaabacadaeaf f6 01 f6 1b000660fe951e1400 00 f6 f6 01
         582072afe10e24742ecf25e3536c3a6d447d5041aa4737f83a8a7f3e31e72be79686 0b",
    );
    assert_eq!(hex(&leaf.encode()), hex(&documented));
    let expected = "ce6b882a97af5d1c710e5f0304facaaa6176df9dace032fa238600d314354927";
    assert_eq!(hex(&hash_leaf(&documented)), expected);
    let decoded = decode_leaf(&documented).unwrap();
    decoded.check_body(&salt, &body).unwrap();
    assert_eq!(decoded.key_and_document(&body).unwrap(), ("ada@x", &unhex("a1616e01")[..]));
    // The version says whether the body contains the key.
    let mut with_version_1 = documented.clone();
    with_version_1[1] = 1;
    assert!(is_integrity_violation(decode_leaf(&with_version_1)));
}

#[test]
fn the_documented_block_header_has_these_bytes() {
    let header = BlockHeader {
        id: 0,
        previous_hash: [0; 32],
        first_seq: 0,
        count: 1024,
        merkle_root: hash_from_hex(EXAMPLE_LEAF_HASH),
        timestamp: 1_795_496_400_000_000,
    };
    let collection = std::array::from_fn(|n| 0xa0 + n as u8);
    let body = format!(
        "86 00 5820{} 00 190400 5820{EXAMPLE_LEAF_HASH} 1b000660fe951e1400",
        "00".repeat(32)
    );
    assert_eq!(hex(&header.body()), hex(&unhex(&body)));
    assert_eq!(BlockHeader::decode(&unhex(&body)).unwrap(), header);
    let leaf = unhex(
        "8e 01 02 190400 50a0a1a2a3a4a5a6a7a8a9aaabacadaeaf f6 f6 f6 1b000660fe951e1400 f6 f6 f6
         01 5820b7a6dd1ca0d4d7ac72cd4915318d3daab7607287fdebcfb1f53f3a7ba2d57890 1853",
    );
    assert_eq!(hex(&header.leaf(collection, 1024)), hex(&leaf));
    let expected = "d31c4df75a665f3bfcaba6297d73403223b636598a9799ed2ef86d5d4286c697";
    assert_eq!(hex(&header.hash(collection, 1024)), expected);
    decode_leaf(&leaf).unwrap().check_body(&header::HEADER_SALT, &header.body()).unwrap();
}

#[test]
fn a_leaf_with_fields_of_another_kind_is_refused() {
    let valid_bytes = unhex(EXAMPLE_LEAF);
    for (case_name, offset, length, replacement) in [
        ("a record without key", 21, 4, "f6"),
        ("a record without revision", 25, 1, "f6"),
        ("a record without schema", 36, 1, "f6"),
        ("a header with a key", 2, 1, "02"),
        ("an unknown kind", 2, 1, "06"),
        ("an older version", 1, 1, "00"),
        ("the version of a leaf without key", 1, 1, "02"),
        ("a text for a key", 21, 1, "63"),
        ("thirteen fields", 0, 1, "8d"),
        ("an indefinite array", 0, 1, "9f"),
        ("a longer head", 3, 1, "1803"),
        ("undefined for null", 26, 1, "f7"),
        ("a tagged time", 27, 0, "c1"),
        ("a byte behind", 76, 0, "00"),
    ] {
        let mut bytes = valid_bytes.clone();
        bytes.splice(offset..offset + length, unhex(replacement));
        let error = decode_leaf(&bytes).unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation, "{case_name}: {error}");
    }
    let mut newer = valid_bytes.clone();
    newer[1] = 3;
    assert_eq!(decode_leaf(&newer).unwrap_err().code(), Code::Unsupported);
    for length in 0..valid_bytes.len() {
        assert!(decode_leaf(&valid_bytes[..length]).is_err());
    }
    assert_eq!(decode_leaf(&vec![0; 65_536]).unwrap_err().code(), Code::TooLarge);
}

fn any_leaf() -> impl Strategy<Value = Leaf> {
    let number = || prop_oneof![0..30_u64, 0..70_000_u64, any::<u64>()];
    let bytes = |length: usize| prop::collection::vec(any::<u8>(), 0..length);
    let identity = (0..6_u8, number(), any::<[u8; 16]>(), any::<i64>());
    let record = (prop::option::of(bytes(300)), number(), prop::option::of(number()), number());
    let txn_and_actor = (prop::option::of(bytes(40)), prop::option::of(".{0,20}"));
    let body = (any::<u8>(), any::<[u8; 32]>(), number());
    (identity, record, txn_and_actor, body).prop_map(|(identity, record, (txn, actor), body)| {
        let kind = LeafKind::from_number(identity.0).unwrap();
        let is_header = kind == LeafKind::BlockHeader;
        Leaf {
            kind,
            seq: identity.1,
            collection: identity.2,
            key: record.0.filter(|_| !is_header),
            revision: (!is_header).then_some(record.1),
            prev_seq: record.2.filter(|_| !is_header),
            time_us: identity.3,
            schema: (!is_header).then_some(record.3),
            txn: txn.filter(|_| !is_header),
            actor: actor.filter(|_| !is_header),
            commit_alg: body.0,
            commitment: body.1,
            body_len: body.2,
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_leaf_has_one_encoding_and_it_reads_back(leaf in any_leaf()) {
        let bytes = leaf.encode();
        prop_assert_eq!(Leaf::decode(&bytes).unwrap(), leaf);
        for offset in 0..bytes.len() {
            for bit in 0..8 {
                let mut mutated_bytes = bytes.clone();
                mutated_bytes[offset] ^= 1 << bit;
                if let Ok(other) = decode_leaf(&mutated_bytes) {
                    prop_assert_eq!(other.to_owned().encode(), mutated_bytes);
                }
            }
        }
    }

    #[test]
    fn a_header_has_one_encoding_and_it_reads_back(
        id in any::<u64>(),
        previous_hash in any::<[u8; 32]>(),
        first_seq in 0..1000_u64,
        count in any::<u64>(),
        merkle_root in any::<[u8; 32]>(),
        timestamp in any::<i64>(),
    ) {
        let header =
            BlockHeader { id, previous_hash, first_seq, count, merkle_root, timestamp };
        let body = header.body();
        prop_assert_eq!(BlockHeader::decode(&body).unwrap(), header.clone());
        let leaf = header.leaf([7; 16], 9);
        prop_assert_eq!(decode_leaf(&leaf).unwrap().time_us, timestamp);
        for offset in 0..body.len() {
            prop_assert!(BlockHeader::decode(&body[..offset]).is_err());
            for bit in 0..8 {
                let mut mutated_bytes = body.clone();
                mutated_bytes[offset] ^= 1 << bit;
                if let Ok(other) = BlockHeader::decode(&mutated_bytes) {
                    prop_assert_ne!(&other, &header);
                    prop_assert_eq!(other.body(), mutated_bytes);
                }
            }
        }
    }

    #[test]
    fn arbitrary_bytes_are_refused_without_a_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let _ = (decode_leaf(&bytes).is_ok(), BlockHeader::decode(&bytes).is_ok());
        if bytes.len() > 2 {
            bytes[..2].copy_from_slice(&[0x8e, 1]);
        }
        let _ = decode_leaf(&bytes);
    }
}
