//! Tests that compressed inputs are read to their end, and that damaged ones are not read in part without an error.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;

const TEXT: &str = "{\"a\":1}\n{\"b\":2}\r\n{\"c\":3}";
/// `TEXT` in two streams.
const XZ: &str = "\
    /Td6WFoAAAFpIt42AgAhARYAAAB0L+WjAQAIeyJhIjoxfQp7AAAAAD9LHooAAR0Jk2E2ppBCmQ0BAAAAAAFZWv03el\
    haAAABaSLeNgIAIQEWAAAAdC/lowEADiJiIjoyfQ0KeyJjIjozfQAA7qKgJwABIw/b35AOkEKZDQEAAAAAAVla";
/// `TEXT` in two streams.
const BZIP2: &str = "\
    QlpoOTFBWSZTWS7xFmUAAANZgAAQEAAgECAAAAogACIDZQhgEUrR8XckU4UJAu8RZlBCWmg5MUFZJlNZmb7GEAAAAl\
    mAABIQABgQGAAACiAAMQAwGgGJLKpsEAp+LuSKcKEhM32MIA==";
/// `TEXT` in a file next to one that macOS has added.
const ZIP: &str = "\
    UEsDBBQAAAAIAAAAIVxVIR91GAAAABgAAAAHAAAAYS5qc29ubKtWSlSyMqzlqlZKUrIyquUFMpKVrIxrAVBLAwQUAA\
    AACAAAACFcgxbcjAMAAAABAAAACgAAAF9fTUFDT1NYL2GrAABQSwECFAMUAAAACAAAACFcVSEfdRgAAAAYAAAABwAA\
    AAAAAAAAAAAAgAEAAAAAYS5qc29ubFBLAQIUAxQAAAAIAAAAIVyDFtyMAwAAAAEAAAAKAAAAAAAAAAAAAACAAT0AAA\
    BfX01BQ09TWC9hUEsFBgAAAAACAAIAbQAAAGgAAAAAAA==";
/// `TEXT` in a file without compression.
const ZIP_STORED: &str = "\
    UEsDBBQAAAAAAAAAIVxVIR91GAAAABgAAAAHAAAAYS5qc29ubHsiYSI6MX0KeyJiIjoyfQ0KeyJjIjozfVBLAQIUAx\
    QAAAAAAAAAIVxVIR91GAAAABgAAAAHAAAAAAAAAAAAAACAAQAAAABhLmpzb25sUEsFBgAAAAABAAEANQAAAD0AAAAA\
    AA==";
/// Two empty files.
const ZIP_OF_TWO: &str = "\
    UEsDBBQAAAAAAAAAIVwAAAAAAAAAAAAAAAAFAAAAYS5jc3ZQSwMEFAAAAAAAAAAhXAAAAAAAAAAAAAAAAAUAAABiLm\
    NzdlBLAQIUAxQAAAAAAAAAIVwAAAAAAAAAAAAAAAAFAAAAAAAAAAAAAACAAQAAAABhLmNzdlBLAQIUAxQAAAAAAAAA\
    IVwAAAAAAAAAAAAAAAAFAAAAAAAAAAAAAACAASMAAABiLmNzdlBLBQYAAAAAAgACAGYAAABGAAAAAAA=";

fn bytes(packed: &str) -> Vec<u8> {
    STANDARD.decode(packed).unwrap()
}

fn unpacked(packed: Vec<u8>) -> Result<String> {
    let name = Path::new("test");
    let mut text = String::new();
    let read = unpack(Box::new(Cursor::new(packed)), name)?.read_to_string(&mut text);
    read.map(|_| text).map_err(|error| Error::storage("read", name, error))
}

#[test]
fn every_compression_gives_the_text() {
    for packed in [XZ, BZIP2, ZIP, ZIP_STORED] {
        assert_eq!(unpacked(bytes(packed)).unwrap(), TEXT);
    }
    for text in [TEXT, "", "P", "BZh", "BZhamburg,1\n2,3\n", "PKW\n"] {
        assert_eq!(unpacked(text.into()).unwrap(), text);
    }
}

#[test]
fn damaged_data_is_an_error_that_names_the_compression() {
    for (packed, word) in [(XZ, "xz"), (BZIP2, "bzip2"), (ZIP_STORED, "zip")] {
        let whole = bytes(packed);
        for length in [10, whole.len() / 3, whole.len() - 3] {
            let error = unpacked(whole[..length].to_vec()).unwrap_err();
            assert!(error.detail().contains(word), "{word}, {length} bytes: {error}");
        }
        let mut changed = whole;
        // A byte of the content.
        let at = changed.iter().position(|byte| *byte == b'{').unwrap_or(30);
        changed[at] ^= 1;
        assert!(unpacked(changed).is_err(), "{word}");
    }
}

#[test]
fn an_archive_with_several_files_is_refused_with_their_names() {
    let error = unpacked(bytes(ZIP_OF_TWO)).unwrap_err();
    assert!(error.detail().contains("2 files, such as a.csv, b.csv"), "{error}");
}
