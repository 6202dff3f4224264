//! What `$words` finds, and which keys a word index stores for it. `plan/model.rs` compares the two.

use super::fold::fold_text;
use crate::doc;
use crate::document::Document;
use crate::error::{Code, Result};
use crate::limits::{FILTER_WORDS_MAX, WORD_KEYS_MAX, WORD_SEARCH_BYTES_MAX};
use crate::query::index_key::OVERSIZED_VALUES_KEY;
use crate::query::{EncodedRecord, Filter, IndexFields};

fn parse(filter: &Document) -> Result<Filter> {
    Filter::parse(&filter.to_object())
}

fn accepts(filter: &Document, document: &Document) -> bool {
    let record =
        EncodedRecord { key: "key", seq: 1, time_us: 0, provenance: Default::default(), document };
    parse(filter).unwrap().accepts_record(&record).unwrap()
}

fn index_keys(fields: &[&str], document: &Document) -> Vec<Vec<u8>> {
    IndexFields::parse(fields).unwrap().keys(&document.to_object()).unwrap().keys
}

#[test]
fn a_text_is_found_by_its_words_in_any_case_and_script() {
    let cases: &[(&str, &[&str], &[&str])] = &[
        (
            "Payment FAILED, twice.",
            &["payment", "twice Failed", "pay*", "failed -"],
            &["pay", "ment*"],
        ),
        (
            "the payment failed",
            &["\"payment failed\"", "“payment fail*”", "\"payment fail\"*", "\"the payment"],
            &["\"failed payment\"", "„the failed“", "\"pay failed\"", "payment refused"],
        ),
        ("see INC-4711_b", &["inc-4711", "4711", "INC-47*", "b"], &["inc-471", "4711-inc"]),
        ("<Ada.L@example.com>", &["ada.l@example.com", "@example.com"], &["ada@example.com"]),
        (
            "Zoë Straße Łódź Ærø",
            &["ZOE", "zoe\u{308}", "STRASSE", "STRAẞE", "lodz", "aero"],
            &["zo"],
        ),
        ("İSTANBUL ırmak ΟΔΟΣ Ёлка", &["istanbul", "IRMAK", "οδός", "οδοσ*", "елка"], &[]),
        (
            "ＡＢＣ１ ﬁle Brand™ co\u{ad}op O’Neil",
            &["abc1", "file", "brand", "coop", "o'neil"],
            &["tm"],
        ),
        ("שָׁלוֹם مُحَمَّد", &["שלום", "محمد"], &["של"]),
        ("हिन्दी भाषा", &["हिन्दी", "भा*"], &["हिन", "भष"]),
        (
            "我们在北京大学用iPhone付款",
            &["北京", "京", "京大学", "iphone", "用iphone付"],
            &["京北", "北大"],
        ),
        ("東京のガイドがｶﾞｽを", &["東京", "ガイド", "ガス", "が"], &["カイ", "か"]),
        ("การชำระเงินล้มเหลว", &["ชำระเงิน", "ล้มเหลว"], &["ลมเหลว"]),
        ("서울에서 결제", &["서울", "결제", "\u{1109}\u{1165}울"], &["설", "겨"]),
    ];
    for (text, matching_searches, non_matching_searches) in cases {
        let finds = |search: &str| accepts(&doc! { "$words": search }, &doc! { "a": *text });
        matching_searches.iter().for_each(|search| assert!(finds(search), "{search} in {text}"));
        non_matching_searches
            .iter()
            .for_each(|search| assert!(!finds(search), "{search} in {text}"));
    }
}

#[test]
fn identifiers_are_found_with_their_punctuation_and_their_ends() {
    let cases: &[(&str, &[&str], &[&str])] = &[
        ("10.1.*", &["10.1.2.3", "to 10.10.1.1, 10.1.0.9"], &["10.17.2.3", "09:10:15", "9.10.1.5"]),
        ("10.1.2.3", &["10.1.2.3:80", "is 10.1.2.3."], &["10.1.2.30", "10-1-2-3", "10.1.2.3.4"]),
        (
            "lee@example.org",
            &["<Lee@example.org>", "mailto:lee@example.org.", "?to=lee%40example.org"],
            &["ann.lee@example.org", "lee.example.org", "lee@example.org.uk"],
        ),
        ("*@example.org", &["ann.lee@example.org"], &["www.example.org"]),
        ("::1", &["::1", "[::1]:80"], &["1", "fe80::1", "::1:5"]),
        ("10.0.0.0/8", &["from 10.9.8.7.", "ip:10.0.0.1:22"], &["110.0.0.1", "10.0.0"]),
        ("\"10.0.0.0/8\"", &["10.0.0.0/8"], &["10.9.8.7"]),
        ("0.0.0.0/0", &["open to 0.0.0.0/0"], &["10.9.8.7"]),
        ("/etc/passwd", &["cat /etc/passwd", "..%2Fetc%2Fpasswd"], &["etc passwd", "etc/passwd"]),
        (r"c:\new", &[r"C:\New\a", r"C:\\new"], &["c/new"]),
        ("c++", &["in C++,"], &["c", "c+"]),
        ("*denied*", &["AccessDenied", "denied", "undeniedly"], &["den ied"]),
        ("*Exception", &["a.NullPointerException: b"], &["Exceptions"]),
        ("*é-b", &["caféé café-b"], &["café b"]),
        ("error", &["\u{1b}[1;31mERROR\u{1b}[0m", r"a\nerror", "a#033[31merror"], &["31merror"]),
        ("user=ada", &["\u{1b}[2muser\u{1b}[0m=\u{1b}[1mada"], &["user ada"]),
        ("\"user: ada\"", &[r#"{"user":"ada"}"#], &["user ada"]),
        ("北京-1", &["在北京－1"], &["北京 1"]),
    ];
    for (search, matching_texts, non_matching_texts) in cases {
        let finds = |text: &str| accepts(&doc! { "$words": *search }, &doc! { "a": text });
        matching_texts.iter().for_each(|text| assert!(finds(text), "{search} in {text}"));
        non_matching_texts.iter().for_each(|text| assert!(!finds(text), "{search} in {text}"));
    }
}

// A legacy match is one by the rules of `$words` in earlier versions.
#[test]
fn a_hold_covers_legacy_and_current_word_matches() {
    let mail = doc! { "a": ["ann.lee@example.org", 4711] };
    for (filter, is_legacy_match) in [
        (doc! { "$words": "lee@example.org" }, true),
        (doc! { "a": { "$elemMatch": { "$words": "ann-lee" } } }, true),
        (doc! { "$not": { "$words": "4711" } }, true),
        (doc! { "$words": "4711" }, false),
        (doc! { "$words": "*xample" }, false),
    ] {
        let provenance = Default::default();
        let record = EncodedRecord { key: "key", seq: 1, time_us: 0, provenance, document: &mail };
        let filter = parse(&filter).unwrap();
        assert_eq!(filter.accepts_record(&record).unwrap(), !is_legacy_match, "{filter:?}");
        assert_eq!(filter.with_legacy_words().accepts_record(&record).unwrap(), is_legacy_match);
        assert!(filter.including_legacy_word_matches().accepts_record(&record).unwrap());
    }
}

#[test]
fn each_space_of_a_folded_text_has_a_gap() {
    for character in ('\0'..'\u{3400}').chain('\u{f900}'..'\u{10000}') {
        let text = format!("{character}a{character}{character} {character}");
        let spaces = fold_text(&text).matches(' ').count();
        assert_eq!(super::punctuation::word_gaps(&text).len(), spaces, "{text:?}");
    }
}

#[test]
fn all_texts_in_a_value_are_searched_and_a_phrase_stays_in_one() {
    let document = doc! {
        "at": crate::Timestamp::from_micros(5), "n": 4711, "x": 1.5, "b": crate::Value::Binary(b"raw".to_vec()),
        "user": { "name": "Ada Lovelace", "tags": ["red", ["deep blue"]] },
        "notes": [{ "by": "bob", "text": "late" }, { "by": "eve", "text": "paid" }],
    };
    for (filter, expected) in [
        (doc! { "$words": "ada blue eve" }, true),
        (doc! { "$words": "4711 1.5" }, true),
        (doc! { "$words": "name" }, false),
        (doc! { "$words": "key" }, false),
        (doc! { "$words": "raw" }, false),
        (doc! { "$words": "\"red deep\"" }, false),
        (doc! { "user": { "$words": "lovelace \"deep blue\"" } }, true),
        (doc! { "user.name": { "$words": "red" } }, false),
        (doc! { "notes.text": { "$words": "late paid" } }, true),
        (doc! { "missing": { "$not": { "$words": "late" } } }, true),
        (doc! { "notes": { "$elemMatch": { "$words": "bob late" } } }, true),
        (doc! { "notes": { "$elemMatch": { "$words": "bob paid" } } }, false),
        (doc! { "notes": { "$elemMatch": { "by": "eve", "text": { "$words": "paid" } } } }, true),
        (doc! { "notes": { "$elemMatch": { "by": "eve", "text": { "$words": "eve" } } } }, false),
    ] {
        assert_eq!(accepts(&filter, &document), expected, "{filter:?}");
    }
}

#[test]
fn a_search_is_shown_as_a_filter_with_the_same_meaning() {
    let filter = parse(&doc! { "a": { "$words": "Zoë INC-47*" }, "$words": "北京" }).unwrap();
    assert_eq!(Filter::parse(&filter.to_object()).unwrap(), filter);
    let rendered = parse(&doc! { "a": { "$words": "INC-47*" } }).unwrap().to_object();
    assert_eq!(rendered, doc! { "a": { "$words": "INC-47*" } }.to_object());
}

#[test]
fn invalid_searches_and_indexes_are_refused_with_the_reason() {
    for (filter, code, reason) in [
        (doc! { "$words": " * - " }, Code::InvalidArgument, "letters or digits"),
        (doc! { "a": { "$words": 5 } }, Code::InvalidArgument, "found 5"),
        (doc! { "$key": { "$words": "a" } }, Code::InvalidArgument, "a field of the document"),
        (doc! { "$words": "a-".repeat(FILTER_WORDS_MAX + 1) }, Code::TooLarge, "number of words"),
        (doc! { "$words": "a".repeat(WORD_SEARCH_BYTES_MAX + 1) }, Code::TooLarge, "length"),
    ] {
        let error = parse(&filter).unwrap_err();
        assert!(error.code() == code && error.detail().contains(reason), "{error}");
    }
    for (fields, reason) in [
        (&["$words(a)", "b"][..], "cannot have the field b"),
        (&["$words", "b"], "cannot have the field b"),
        (&["$words", "$words(a)"], "cannot have the field $words;"),
        (&["-$words(a)"], "cannot have the field -$words(a)"),
        (&["$words($time(a))"], "cannot have the field"),
        (&["$words(a)", "$words(a)"], "twice"),
        (&["$words()"], "invalid field path"),
    ] {
        let error = IndexFields::parse(fields).unwrap_err();
        assert!(error.detail().contains(reason), "{error}");
    }
    assert!(IndexFields::parse(&["\\$words"]).unwrap().word_fields().is_none());
}

#[test]
fn the_keys_of_a_document_are_those_of_the_format() {
    let document =
        doc! { "a": "Zoë, zoe: 北京市 OK", "b": [{ "c": "x".repeat(40) }], "d": "other" };
    let log_line_document = doc! { "a": [-7, 1.5, true, "\u{1b}[31mx%2Fy"] };
    let expected = ["1", "2fy", "31mx", "5", "7", "x", "y"].map(|key| key.as_bytes().to_vec());
    assert_eq!(index_keys(&["$words"], &log_line_document), expected);
    let long = "x".repeat(32);
    let expected = ["ok", &long, "zoe", "京市", "北京", "市"].map(|key| key.as_bytes().to_vec());
    assert_eq!(index_keys(&["$words(a)", "$words(b.c)"], &document), expected);
    assert_eq!(index_keys(&["$words"], &document).len(), expected.len() + 1);
    assert!(index_keys(&["$words(e)"], &document).is_empty());
}

#[test]
fn a_document_with_too_many_words_has_only_the_overflow_key() {
    let text = |count: usize| (0..count).map(|i| format!("{i} ")).collect::<String>();
    assert_eq!(index_keys(&["$words"], &doc! { "a": text(WORD_KEYS_MAX) }).len(), WORD_KEYS_MAX);
    assert_eq!(
        index_keys(&["$words"], &doc! { "a": text(WORD_KEYS_MAX + 1) }),
        [OVERSIZED_VALUES_KEY]
    );
}

#[test]
fn ascii_is_folded_alike_alone_and_among_other_characters() {
    let ascii: String = (0..128_u8).flat_map(|byte| [char::from(byte), 'a']).collect();
    assert_eq!(fold_text(&ascii), fold_text(&format!("{ascii}…")));
}

/// If this test fails after an update of Rust or ICU, stored indexes no longer match their records. Do not
/// change the checksum: make `fold_text` give the earlier result for the characters that differ.
#[test]
fn the_folding_of_all_characters_never_changes() {
    // No other plane has letters.
    let planes = ('\0'..'\u{40000}').chain('\u{e0000}'..'\u{e1000}');
    let folded = fold_text(&planes.collect::<String>());
    assert_eq!(xxhash_rust::xxh3::xxh3_64(folded.as_bytes()), 11_805_120_109_207_972_354);
}
