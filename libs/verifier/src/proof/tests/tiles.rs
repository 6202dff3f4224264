//! Tests of tile files.

use proptest::prelude::*;

use super::is_integrity_violation;
use crate::error::Code;
use crate::proof::Hash;
use crate::proof::tlog_tiles::*;

fn paths(files: impl Iterator<Item = TilePath>) -> Vec<String> {
    files.map(|file| file.to_string()).collect()
}

#[test]
fn paths_are_groups_of_three_digits() {
    for (path, content, index, width) in [
        ("tile/0/000", TileContent::Hashes { level: 0 }, 0, 256),
        ("tile/0/000.p/5", TileContent::Hashes { level: 0 }, 0, 5),
        ("tile/2/x001/000", TileContent::Hashes { level: 2 }, 1000, 256),
        ("tile/entries/x001/x234/067", TileContent::Entries, 1_234_067, 256),
        ("tile/entries/x001/x234/067.p/255", TileContent::Entries, 1_234_067, 255),
        ("tile/63/999", TileContent::Hashes { level: 63 }, 999, 256),
        (
            "tile/0/x072/x057/x594/x037/x927/935",
            TileContent::Hashes { level: 0 },
            u64::MAX >> 8,
            256,
        ),
    ] {
        let file = TilePath { content, index, width };
        assert_eq!(file.to_string(), path);
        assert_eq!(TilePath::parse(path).unwrap(), file);
    }
}

#[test]
fn a_path_has_one_spelling() {
    for bad in [
        "",
        "tile",
        "tile/",
        "tile/0",
        "tile/0/",
        "tile/0/0",
        "tile/0/00",
        "tile/0/0000",
        "tile/0/x000/000",
        "tile/0/x001",
        "tile/0/001/000",
        "tile/0/x01/000",
        "tile/0/X001/000",
        "tile/00/000",
        "tile/64/000",
        "tile/-1/000",
        "tile/+1/000",
        "tile/100/000",
        "tile/a/000",
        "/tile/0/000",
        "tile/0/000/",
        "tile/0/000.p",
        "tile/0/000.p/",
        "tile/0/000.p/0",
        "tile/0/000.p/05",
        "tile/0/000.p/256",
        "tile/0/000.p/1000",
        "tile/0/000.p/1.p/1",
        "tile/0/.p/1",
        "tile/entry/000",
        "tile/8/0/000x",
        "tile/0/x072/x057/x594/x037/x927/936",
        "tile/0/x999/x999/x999/x999/x999/x999/x999/999",
        "tile/0/٠٠٠",
    ] {
        let error = TilePath::parse(bad).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument, "{bad}");
    }
}

#[test]
fn a_log_of_70_000_leaves_has_the_files_of_another_implementation() {
    let files = paths(tile_files(70_000));
    assert_eq!(files.len(), 273 + 1 + 1 + 1 + 1);
    assert_eq!(files[0], "tile/0/000");
    assert_eq!(
        &files[272..],
        ["tile/0/272", "tile/0/273.p/112", "tile/1/000", "tile/1/001.p/17", "tile/2/000.p/1"]
    );
    let bundles = paths(bundle_files(70_000));
    assert_eq!((bundles.len(), &*bundles[273]), (274, "tile/entries/273.p/112"));
    assert_eq!(paths(tile_files(256)), ["tile/0/000", "tile/1/000.p/1"]);
    assert_eq!(paths(tile_files(255)), ["tile/0/000.p/255"]);
    assert_eq!(paths(tile_files(0)).len() + paths(bundle_files(0)).len(), 0);
    let first_file_of_largest_log = tile_files(u64::MAX).take(1).next().unwrap();
    assert_eq!(first_file_of_largest_log.to_string(), "tile/0/000");
    assert_eq!(first_file_of_largest_log.hash_file_bytes(), 8192);
}

#[test]
fn the_entries_of_the_fixture_have_these_bytes() {
    let mut bundle = Vec::new();
    let leaves: [&[u8]; 5] = [&[], &[0], &[0x10], &[0x20, 0x21], &[0x30, 0x31]];
    leaves.iter().for_each(|leaf| push_entry(&mut bundle, leaf).unwrap());
    assert_eq!(super::hex(&bundle), "00000001000001100002202100023031");
    assert_eq!(decode_bundle(&bundle, 5).unwrap(), leaves);
    for width in [0, 4, 6] {
        assert!(is_integrity_violation(decode_bundle(&bundle, width)));
    }
    for truncated_len in 0..bundle.len() {
        assert!(is_integrity_violation(decode_bundle(&bundle[..truncated_len], 5)));
    }
    push_entry(&mut bundle, &vec![7; 65_535]).unwrap();
    let error = push_entry(&mut bundle, &vec![7; 65_536]).unwrap_err();
    assert_eq!((error.code(), bundle.len()), (Code::TooLarge, 16 + 2 + 65_535));
    assert_eq!(decode_bundle(&bundle, 6).unwrap()[5].len(), 65_535);
}

#[test]
fn a_tile_is_its_hashes_and_a_partial_one_its_beginning() {
    let hashes: Vec<Hash> = (0..=255).map(|n| [n; 32]).collect();
    let tile = encode_tile(&hashes);
    assert_eq!(decode_tile(&tile, 256).unwrap(), hashes);
    assert_eq!(encode_tile(&hashes[..5]), tile[..160]);
    for (bytes, width) in [(160, 4), (160, 6), (159, 5), (161, 5), (0, 1)] {
        assert!(is_integrity_violation(decode_tile(&tile[..bytes], width)));
    }
}

proptest! {
    #[test]
    fn every_path_reads_back_and_arbitrary_ones_do_not_panic(
        index in prop_oneof![0..2000_u64, 0..=(u64::MAX >> 8)],
        width in 1..=256_u16,
        level in 0..=63_u8,
        text in "(tile/)?(entries|[0-9]{1,3})/(x?[0-9]{3}/){0,7}[0-9]{3}(\\.p/[0-9]{1,3})?",
        any in ".{0,30}",
        bundle in prop::collection::vec(0..4_u8, 0..40),
        count in 0..9_u16,
    ) {
        for content in [TileContent::Entries, TileContent::Hashes { level }] {
            let file = TilePath { content, index, width };
            prop_assert_eq!(TilePath::parse(&file.to_string()).unwrap(), file);
        }
        for text in [text, any] {
            if let Ok(file) = TilePath::parse(&text) {
                prop_assert_eq!(file.to_string(), text);
            }
        }
        if let Ok(leaves) = decode_bundle(&bundle, count) {
            let mut reencoded = Vec::new();
            leaves.iter().for_each(|leaf| push_entry(&mut reencoded, leaf).unwrap());
            prop_assert_eq!(reencoded, bundle);
        }
    }
}
