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

fn decode_base64(compressed: &str) -> Vec<u8> {
    STANDARD.decode(compressed).unwrap()
}

fn decompress_to_string(compressed: Vec<u8>) -> Result<String> {
    let name = Path::new("test");
    let mut text = String::new();
    let read = decompress(Box::new(Cursor::new(compressed)), name)?.read_to_string(&mut text);
    read.map(|_| text).map_err(|error| Error::storage("read", name, error))
}

#[test]
fn every_compression_gives_the_text() {
    for compressed in [XZ, BZIP2, ZIP, ZIP_STORED] {
        assert_eq!(decompress_to_string(decode_base64(compressed)).unwrap(), TEXT);
    }
    for text in [TEXT, "", "P", "BZh", "BZhamburg,1\n2,3\n", "PKW\n"] {
        assert_eq!(decompress_to_string(text.into()).unwrap(), text);
    }
}

#[test]
fn damaged_data_is_an_error_that_names_the_compression() {
    for (compressed, word) in [(XZ, "xz"), (BZIP2, "bzip2"), (ZIP_STORED, "zip")] {
        let intact = decode_base64(compressed);
        for length in [10, intact.len() / 3, intact.len() - 3] {
            let error = decompress_to_string(intact[..length].to_vec()).unwrap_err();
            assert!(error.detail().contains(word), "{word}, {length} bytes: {error}");
        }
        let mut changed = intact;
        // A byte of the content.
        let offset = changed.iter().position(|byte| *byte == b'{').unwrap_or(30);
        changed[offset] ^= 1;
        assert!(decompress_to_string(changed).is_err(), "{word}");
    }
}

#[test]
fn an_archive_with_several_files_is_refused_with_their_names() {
    let error = decompress_to_string(decode_base64(ZIP_OF_TWO)).unwrap_err();
    assert!(error.detail().contains("2 files, such as a.csv, b.csv"), "{error}");
}
