//! Completes the built pages of the folder `pages` with the verifier and the data. An *answer* is the
//! completeness proof of a query, and `UnsignedMetadata` is the unsigned description that the maker of a file has
//! added.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::ConsistencyProof;

use crate::proof::period::is_period;
use crate::reader::file::{
    ANSWER_VERSION_LINE, BASIC_VERSION_LINE, CONSISTENCY_PROOF_VERSION_LINE,
    EMPTY_PERIOD_VERSION_LINE, OPENING_TAG, PERIOD_OPENING_TAG, UnsignedMetadata, checksum_line,
};

/// The verifier as WebAssembly. It replaces [`VERIFIER_PLACEHOLDER`] in both pages.
const VERIFIER_WASM: &[u8] = include_bytes!("../pages/verifier.wasm.gz");
const VERIFIER_PLACEHOLDER: &str = "{{verifier}}";
/// The hashes of the pages that this version and earlier ones write, one per line.
const KNOWN_PAGE_HASHES: &str = include_str!("../pages/known-pages.txt");

static CHECKER_PAGE: LazyLock<String> =
    LazyLock::new(|| embed_verifier(include_str!("../pages/checker.html")));
static EVIDENCE_PAGE: LazyLock<String> =
    LazyLock::new(|| embed_verifier(include_str!("../pages/evidence.html")));
/// The page of an evidence file before and after [`OPENING_TAG`].
static HTML_AROUND_DATA_BLOCK: LazyLock<(&str, &str)> = LazyLock::new(|| {
    EVIDENCE_PAGE.split_once(OPENING_TAG).expect("the page has an empty data block")
});

/// The checker: one HTML file that checks a dropped receipt, answer or evidence file. It contains its Content-Security-Policy.
pub fn checker_page() -> &'static str {
    &CHECKER_PAGE
}

/// An evidence file with this content.
pub fn evidence_page(
    remarks: &UnsignedMetadata,
    answer: Option<&[u8]>,
    receipts: &[Vec<u8>],
) -> String {
    let remarks = serde_json::to_vec(remarks).expect("texts can always be written");
    let period = answer.filter(|it| is_period(it));
    let answer = answer.filter(|it| !is_period(it));
    let version = match (answer, period) {
        (Some(_), _) => ANSWER_VERSION_LINE,
        (None, Some(_)) if receipts.is_empty() => EMPTY_PERIOD_VERSION_LINE,
        (None, _) => BASIC_VERSION_LINE,
    };
    let mut block = format!("{version}\nremarks {}\n", STANDARD.encode(remarks));
    let receipts = receipts.iter().map(|receipt| ("receipt ", &receipt[..]));
    for (name, bytes) in answer.map(|answer| ("answer ", answer)).into_iter().chain(receipts) {
        block.push_str(name);
        STANDARD.encode_string(bytes, &mut block);
        block.push('\n');
    }
    let (before, after) = *HTML_AROUND_DATA_BLOCK;
    let period = period.map(|bytes| format!("{PERIOD_OPENING_TAG}{}\n", STANDARD.encode(bytes)));
    [before, OPENING_TAG, &block, &checksum_line(&block), &period.unwrap_or_default(), after]
        .concat()
}

/// The file `html`, which [`evidence_page`] has made, with a consistency proof from the reader's checkpoint.
pub fn with_consistency_proof(html: &str, proof: &ConsistencyProof) -> String {
    let parts = html.split_once(OPENING_TAG).and_then(|(before, rest)| {
        let (lines, rest) = rest.split_once('\n')?.1.split_once("\nsha256 ")?;
        Some((before, lines, rest.split_once('\n')?.1))
    });
    let (before, lines, after) = parts.expect("the file has a data block");
    let encoded_proof =
        STANDARD.encode([&proof.held_size.to_be_bytes(), proof.path.as_flattened()].concat());
    let block = format!("{CONSISTENCY_PROOF_VERSION_LINE}\nsince {encoded_proof}\n{lines}\n");
    [before, OPENING_TAG, &block, &checksum_line(&block), after].concat()
}

/// Whether this version or an earlier one writes the page with this hash.
pub fn is_known_page(page_hash: &str) -> bool {
    KNOWN_PAGE_HASHES.lines().any(|line| line == page_hash)
}

fn embed_verifier(page: &str) -> String {
    page.replacen(VERIFIER_PLACEHOLDER, &STANDARD.encode(VERIFIER_WASM), 1)
}
