//! Tests that every layout yields the same documents, and never a fragment of one.

use std::io::Write;

use serde_json::Value;

use super::*;

/// Returns a few bytes per read, like a slow pipe.
struct SlowReader(Cursor<Vec<u8>>, usize);

impl Read for SlowReader {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        let length = buf.len().min(self.1);
        self.0.read(&mut buf[..length])
    }
}

fn parse_object(text: &[u8]) -> Result<Value> {
    match serde_json::from_slice(text) {
        Ok(value @ Value::Object(_)) => Ok(value),
        Ok(_) => Err(Error::invalid("no object")),
        Err(error) => Err(Error::invalid(error.to_string())),
    }
}

type NumberedDocuments = Vec<(u64, Option<String>)>;

/// Reads `bytes`. Returns the line and text of each document, and the error that ended reading.
fn read(
    bytes: &[u8],
    chunk_size: usize,
    text_bytes_max: usize,
) -> (NumberedDocuments, Option<Error>) {
    let raw = Box::new(SlowReader(Cursor::new(bytes.to_vec()), chunk_size));
    let mut documents = match DocumentReader::new(raw, Path::new("test"), None) {
        Ok(documents) => documents,
        Err(error) => return (Vec::new(), Some(error)),
    };
    documents.text_bytes_max = text_bytes_max;
    let mut found = Vec::new();
    loop {
        match documents.next(&mut |text| parse_object(text)) {
            Ok(Some((line, item))) => found.push((line, item.ok().map(|item| item.to_string()))),
            Ok(None) => return (found, None),
            Err(error) => return (found, Some(error)),
        }
    }
}

fn read_all_texts(bytes: &[u8]) -> Vec<String> {
    let mut texts = Vec::new();
    for chunk_size in [1, 3, 1000] {
        let (found, error) = read(bytes, chunk_size, 100);
        assert!(error.is_none(), "{error:?}");
        let found: Vec<String> = found.into_iter().map(|(_, text)| text.unwrap()).collect();
        assert!(chunk_size == 1 || texts == found, "{texts:?} and {found:?}");
        texts = found;
    }
    texts
}

const EXPECTED_DOCUMENTS: [&str; 3] =
    [r#"{"a":1}"#, r#"{"b":[{"x":"}\""},{"y":2}]}"#, r#"{"c":{}}"#];

#[test]
fn documents_are_the_same_in_every_layout() {
    let [a, b, c] = EXPECTED_DOCUMENTS;
    let pretty: Vec<String> = EXPECTED_DOCUMENTS
        .iter()
        .map(|text| format!("{:#}", serde_json::from_str::<Value>(text).unwrap()))
        .collect();
    let layouts = [
        format!("{a}\n{b}\n{c}\n"),
        format!("{a}\r\n\r\n{b}\r\n{c}"),
        format!("{a} {b}{c}"),
        format!("{a}{b}\n{c}"),
        format!("{a},\n{b},\n{c},\n"),
        format!("[{a},{b},{c}]"),
        format!("[\n{a},\n{b},\n{c}\n]\n"),
        format!("[\n  {a}\n, {b}\n, {c}\n]"),
        format!("[{a}]\n[{b},{c}]"),
        format!("\u{FEFF}{a}\n\u{FEFF}{b}\n{c}\n"),
        format!("{a}\n\u{FEFF}[{b},\n{c}]"),
        format!("```json\n{a}\n{b}\n{c}\n```\n"),
        format!("\n```\n[{a},\n{b},\n{c}]\n```"),
        pretty.join("\n"),
        format!("[{}]", pretty.join(",")),
        format!("{a}\n{}\n{c}", pretty[1]),
        "{\"a\":1}\n{\"b\": [\n{\"x\":\"}\\\"\"},\n{\"y\":2}\n]}\n{\"c\":{}}".to_owned(),
    ];
    for layout in layouts {
        assert_eq!(read_all_texts(layout.as_bytes()), EXPECTED_DOCUMENTS, "{layout}");
        let utf16_le: Vec<u8> = layout.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_all_texts(&utf16_le), EXPECTED_DOCUMENTS, "{layout}");
    }
    assert_eq!(read_all_texts(b""), [""; 0]);
    assert_eq!(read_all_texts(b" [ ]\n"), [""; 0]);
}

#[test]
fn a_damaged_line_is_rejected_alone_and_keeps_its_number() {
    let text = |text: &str| Some(text.to_owned());
    let bytes = b"{\"a\":1}\n\nnonsense\n{\"b\":[\n{\"c\":3}\n{\"d\":4}x\n[]\n{\"e\":5}\n{\"f\":\"";
    let expected = vec![
        (1, text("{\"a\":1}")),
        (3, None),
        (4, None),
        (5, text("{\"c\":3}")),
        (6, None),
        (7, None),
        (8, text("{\"e\":5}")),
        (9, None),
    ];
    for chunk_size in [1, 1000] {
        let (found, error) = read(bytes, chunk_size, 100);
        assert_eq!((found, error.map(|error| error.to_string())), (expected.clone(), None));
    }
    let (found, error) = read(b"torn\":1}\n{\"b\":2}\n", 1000, 100);
    assert_eq!((found, error.is_none()), (vec![(1, None), (2, text("{\"b\":2}"))], true));
}

#[test]
fn no_piece_of_a_damaged_document_is_taken() {
    for bytes in [
        "{\"items\": [\n{\"x\":1}\n{\"x\":2}\n]}\n",
        "\"orders\": [\n  {\"x\":1},\n  {\"x\":2}\n]\n",
        "[\n{\"x\":\n",
        "[{\"x\":1\n{\"x\":2}]",
        "{\n\"a\": {\"x\":1}",
    ] {
        let (found, error) = read(bytes.as_bytes(), 1000, 100);
        assert!(found.iter().all(|(_, text)| text.is_none()), "{bytes}");
        assert!(error.is_some() || !found.is_empty(), "{bytes}");
    }
    // The end of a document with a common mistake is known, so it is rejected as a whole.
    let (found, error) = read(b"{\"a\": [\n{\"x\":1},\n{\"x\":2},\n]\n}\n{\"b\":1}\n", 1000, 100);
    assert_eq!(
        (found, error.is_none()),
        (vec![(1, None), (6, Some("{\"b\":1}".to_owned()))], true)
    );
    let (found, error) = read(b"[{\"x\":1},\n{\"x\":2}\n", 1000, 100);
    assert_eq!(found.len(), 2);
    assert!(error.unwrap().detail().contains("ends inside the array"));
}

#[test]
fn a_document_is_given_before_there_is_more_input() {
    for text in [&b"{\"a\":1}\n"[..], b"{\n \"a\": 1\n}\n", b"[{\"a\":1},"] {
        // The compressed streams continue, like those of a program that flushes each document.
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        gzip.write_all(text).unwrap();
        gzip.flush().unwrap();
        let mut zstandard = zstd::Encoder::new(Vec::new(), 1).unwrap();
        zstandard.write_all(text).unwrap();
        zstandard.flush().unwrap();
        for bytes in [text, gzip.get_ref(), zstandard.get_ref()] {
            for location in [RecordsLocation::TopLevel, RecordsLocation::AutoDetect] {
                let (reader, mut writer) = std::io::pipe().unwrap();
                writer.write_all(bytes).unwrap();
                let documents = DocumentReader::new(Box::new(reader), Path::new("test"), None);
                let mut documents = documents.unwrap().with_records_location(location);
                let (line, item) = documents.next(&mut |text| parse_object(text)).unwrap().unwrap();
                assert_eq!((line, item.unwrap()), (1, serde_json::json!({ "a": 1 })));
            }
        }
    }
}

#[test]
fn a_line_too_long_is_skipped_and_those_around_it_are_kept() {
    let bytes = b"{\"a\":1}\n{\"a\":\"1234567890\"}\n{\"a\":2}\n{\"a\":\"1234567890";
    let (found, error) = read(bytes, 1000, 10);
    assert!(error.is_none(), "{error:?}");
    let kept: Vec<_> = found.iter().map(|(line, text)| (*line, text.is_some())).collect();
    assert_eq!(kept, [(1, true), (2, false), (3, true), (4, false)]);
}

#[test]
fn memory_does_not_grow_with_the_input_in_any_layout() {
    let document = format!(r#"{{"text":"{}"}}"#, "x".repeat(4000));
    let pretty = document.replace(':', ":\n");
    let count = 8 * READ_BUFFER_BYTES / document.len();
    for (prefix, document, between, suffix) in [
        ("", &document, "\n", ""),
        ("", &document, " ", ""),
        ("[", &document, ",", "]"),
        ("", &pretty, "\n", ""),
        ("[\n", &pretty, ",\n", "\n]"),
    ] {
        let text = format!("{prefix}{}{suffix}", vec![document.as_str(); count].join(between));
        let raw = Box::new(Cursor::new(text.into_bytes()));
        let mut documents = DocumentReader::new(raw, Path::new("test"), None).unwrap();
        documents.text_bytes_max = 10_000;
        let mut document_count = 0;
        let mut buffer_capacity_max = 0;
        while let Some((_, item)) = documents.next(&mut |text| parse_object(text)).unwrap() {
            item.unwrap();
            document_count += 1;
            buffer_capacity_max = buffer_capacity_max.max(documents.buffer.capacity());
        }
        assert_eq!(document_count, count);
        assert!(
            buffer_capacity_max < 4 * READ_BUFFER_BYTES,
            "{buffer_capacity_max} bytes, with {between:?} between documents"
        );
    }
}

#[test]
fn packed_input_is_recognised_and_may_have_several_parts() {
    let text = b"{\"a\":1}\n{\"b\":2}\r\n{\"c\":3}";
    let mut gzip = Vec::new();
    for half in [&text[..9], &text[9..]] {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        encoder.write_all(half).unwrap();
        gzip.extend(encoder.finish().unwrap());
    }
    let mut zstandard = zstd::encode_all(&text[..9], 1).unwrap();
    zstandard.extend(zstd::encode_all(&text[9..], 1).unwrap());
    assert_eq!(read_all_texts(&gzip), read_all_texts(text));
    assert_eq!(read_all_texts(&zstandard), read_all_texts(text));

    let (_, error) = read(&gzip[..gzip.len() - 8], 1000, 100);
    assert!(error.unwrap().to_string().contains("test"), "the name of the file");
}

#[test]
fn a_comment_before_a_document_of_several_lines_is_named() {
    let (found, error) = read(b"// exported\n{\n  \"a\": 1\n}\n", 1000, 100);
    assert_eq!(found, []);
    let detail = error.unwrap().detail().to_owned();
    assert!(detail.starts_with("line 1: not JSON: found a comment at column 1; "), "{detail}");
}

#[test]
fn input_that_is_not_json_is_refused_as_a_whole() {
    for (bytes, name) in [
        // In Shift_JIS, the second byte of this character is a backslash.
        (&b"{\n\"city\": \"\x95\\\xE3\x81\x82\"\n}"[..], "--encoding"),
        (b"\xFD7zXZ\0\0\x04", "xz"),
        (b"PK\x03\x04\x14\0", "zip"),
        (b"id,name\n", "--format csv"),
        (b"{\"name\":\"N\xFA\xF1ez\"}\n{\"name\":\"Zo\xEB\"}\n", "not UTF-8"),
        (b"id;name\n1;N\xFA\xF1ez\n2;Pe\xF1a\n", "not UTF-8"),
    ] {
        let (found, error) = read(bytes, 1000, 1000);
        assert_eq!(found, []);
        assert!(error.unwrap().detail().contains(name), "{name}");
    }
}
