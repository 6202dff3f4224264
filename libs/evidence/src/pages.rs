//! Completes the built pages of the folder `pages` with the verifier and the data.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::ConsistencyProof;

use crate::proof::period::is_period;
use crate::reader::file::{
    ANSWER_VERSION_LINE, EMPTY_PERIOD_VERSION_LINE, OPENING_TAG, PERIOD_OPENING, Remarks,
    SINCE_VERSION_LINE, VERSION_LINE, checksum_line,
};

/// The verifier as WebAssembly. It replaces [`VERIFIER_PLACEHOLDER`] in both pages.
const VERIFIER: &[u8] = include_bytes!("../pages/verifier.wasm.gz");
const VERIFIER_PLACEHOLDER: &str = "{{verifier}}";
/// The hashes of the pages that this version and earlier ones write, one per line.
const KNOWN_PAGES: &str = include_str!("../pages/known-pages.txt");

static CHECKER: LazyLock<String> =
    LazyLock::new(|| embed_verifier(include_str!("../pages/checker.html")));
static EVIDENCE: LazyLock<String> =
    LazyLock::new(|| embed_verifier(include_str!("../pages/evidence.html")));
/// The page of an evidence file before and after [`OPENING_TAG`].
static AROUND_BLOCK: LazyLock<(&str, &str)> =
    LazyLock::new(|| EVIDENCE.split_once(OPENING_TAG).expect("the page has an empty data block"));

/// The checker: one HTML file that checks a dropped receipt, answer or evidence file. It contains its Content-Security-Policy.
pub fn checker_page() -> &'static str {
    &CHECKER
}

/// An evidence file with this content.
pub fn evidence_page(remarks: &Remarks, answer: Option<&[u8]>, receipts: &[Vec<u8>]) -> String {
    let remarks = serde_json::to_vec(remarks).expect("texts can always be written");
    let period = answer.filter(|it| is_period(it));
    let answer = answer.filter(|it| !is_period(it));
    let version = match (answer, period) {
        (Some(_), _) => ANSWER_VERSION_LINE,
        (None, Some(_)) if receipts.is_empty() => EMPTY_PERIOD_VERSION_LINE,
        (None, _) => VERSION_LINE,
    };
    let mut block = format!("{version}\nremarks {}\n", STANDARD.encode(remarks));
    let receipts = receipts.iter().map(|receipt| ("receipt ", &receipt[..]));
    for (name, bytes) in answer.map(|answer| ("answer ", answer)).into_iter().chain(receipts) {
        block.push_str(name);
        STANDARD.encode_string(bytes, &mut block);
        block.push('\n');
    }
    let (before, after) = *AROUND_BLOCK;
    let period = period.map(|bytes| format!("{PERIOD_OPENING}{}\n", STANDARD.encode(bytes)));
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
    let since =
        STANDARD.encode([&proof.held_size.to_be_bytes(), proof.path.as_flattened()].concat());
    let block = format!("{SINCE_VERSION_LINE}\nsince {since}\n{lines}\n");
    [before, OPENING_TAG, &block, &checksum_line(&block), after].concat()
}

/// Whether this version or an earlier one writes the page with this hash.
pub fn is_known(page_hash: &str) -> bool {
    KNOWN_PAGES.lines().any(|line| line == page_hash)
}

fn embed_verifier(page: &str) -> String {
    page.replacen(VERIFIER_PLACEHOLDER, &STANDARD.encode(VERIFIER), 1)
}
