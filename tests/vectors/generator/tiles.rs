//! Test vectors for tile paths and entry bundles.

use blockdb::proof::tlog_tiles::{TileContent, push_entry, tile_files};
use serde_json::{Value, json};

use super::{VectorGenerator, base64};

impl VectorGenerator {
    pub(super) fn add_tile_vectors(&mut self) {
        for size in [1, 255, 256, 257, 65_535, 65_536, 65_537, 70_000] {
            // The `width` of a tile is its number of hashes or entries. A full tile has 256.
            for file in tile_files(size).filter(|file| file.width < 256 || file.index % 100 == 0) {
                let level = match file.content {
                    TileContent::Hashes { level } => level,
                    _ => continue,
                };
                let path = match file.width {
                    256 => format!("tile/{level}/{:03}", file.index),
                    width => format!("tile/{level}/{:03}.p/{width}", file.index),
                };
                let expect = json!({ "level": level, "index": file.index, "width": file.width });
                // The third argument is the expected result, or `None` if the input must be refused.
                self.add_case(
                    "tile",
                    format!("size {size}: {path}"),
                    Some(expect),
                    &json!({ "path": path }),
                );
            }
        }
        for (path, index) in [
            ("tile/entries/999", 999),
            ("tile/entries/x001/000", 1000),
            ("tile/entries/x001/x234/067", 1_234_067),
        ] {
            let expect = json!({ "level": "entries", "index": index, "width": 256 });
            self.add_case("tile", path.to_owned(), Some(expect), &json!({ "path": path }));
        }
        for path in [
            "",
            "tile",
            "tile/0",
            "tile/0/0",
            "tile/0/0000",
            "tile/0/x000/000",
            "tile/0/001/000",
            "tile/0/x01/000",
            "tile/0/x001",
            "tile/00/000",
            "tile/64/000",
            "tile/a/000",
            "/tile/0/000",
            "tile/0/000/",
            "tile/0/000.p",
            "tile/0/000.p/",
            "tile/0/000.p/0",
            "tile/0/000.p/05",
            "tile/0/000.p/256",
            "tile/entry/000",
            "tile/8/0/000",
        ] {
            self.add_case("tile", format!("no path: {path:?}"), None, &json!({ "path": path }));
        }
        self.add_bundle_vectors();
    }

    fn add_bundle_vectors(&mut self) {
        for count in [2, 3, 5, 8] {
            let leaves = self.logs[3].leaves[..count].to_vec();
            let mut bundle = Vec::new();
            for leaf in &leaves {
                push_entry(&mut bundle, leaf).expect("a leaf is short enough");
            }
            let input = json!({ "bundle": base64(&bundle), "width": count });
            let leaves: Value = leaves.iter().map(|leaf| base64(leaf)).collect();
            let name = format!("a bundle of {count}");
            self.add_case("tile", name.clone(), Some(json!({ "leaves": leaves })), &input);
            for width in [0, count - 1, count + 1] {
                let name = format!("{name}, read as {width}");
                self.add_invalid_case("tile", name, &input, "width", json!(width));
            }
            for round in 0..4 {
                let cut_len = self.rng.next_below(bundle.len() as u64) as usize;
                let name = format!("{name}, cut {round} at {cut_len}");
                self.add_invalid_case("tile", name, &input, "bundle", base64(&bundle[..cut_len]));
            }
            bundle.push(0);
            self.add_invalid_case(
                "tile",
                format!("{name}, a byte more"),
                &input,
                "bundle",
                base64(&bundle),
            );
        }
    }
}
