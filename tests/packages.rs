//! Real documents: Debian packages from the project's sample, or all packages of a file with `BLOCKDB_PACKAGES=FILE`.

#![allow(clippy::disallowed_methods)] // The input of a test is outside the engine.

use std::io::Read;

use blockdb::Document;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/data/packages-sample.jsonl.gz");

/// Returns the documents by name.
pub fn load_packages() -> Vec<(String, Document)> {
    let path = std::env::var("BLOCKDB_PACKAGES").unwrap_or_else(|_| SAMPLE.to_owned());
    let file = std::fs::File::open(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let mut text = String::new();
    flate2::read::MultiGzDecoder::new(file).read_to_string(&mut text).expect("gzip of UTF-8");
    let parse_document = |line: &str| Document::from_json(line).expect("a JSON object");
    let with_name = |document: Document| {
        let name = document.get("name").expect("whole").expect("every package has a name");
        (name.as_str().expect("a string").to_owned(), document)
    };
    text.lines().map(parse_document).map(with_name).collect()
}
