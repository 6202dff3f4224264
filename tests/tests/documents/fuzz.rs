//! Random schemas, filters, sorts and documents. No input may cause a panic, a hang or unbounded memory use. Every
//! error must name the fault, and accepted input must be usable. Each case is JSON text with words from schemas and
//! filters, and some of it is then damaged. A failure prints its seed. `BLOCKDB_SOAK_SECONDS` continues with further
//! seeds.

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::query::{EncodedRecord, Filter, IndexFields, Projection, Sort};
use blockdb::internals::schema::Schema;
use blockdb::{Code, Document, Error};
use blockdb_tests::simulation::campaign::TestCampaign;
use blockdb_tests::simulation::mix_seeds;

const WORDS: [&str; 46] = [
    "a",
    "b",
    "a.b",
    "",
    "$key",
    "$seq",
    "$time",
    "$eq",
    "$ne",
    "$gt",
    "$gte",
    "$lt",
    "$lte",
    "$in",
    "$nin",
    "$exists",
    "$and",
    "$or",
    "$not",
    "$prefix",
    "$binary",
    "$timestamp",
    "type",
    "properties",
    "required",
    "default",
    "items",
    "additionalProperties",
    "minLength",
    "maxLength",
    "pattern",
    "minimum",
    "maximum",
    "enum",
    "$ref",
    "#/$defs/a",
    "#",
    "$defs",
    "format",
    "binary",
    "timestamp",
    "object",
    "string",
    "integer",
    "array",
    "number",
];
const SCALARS: [&str; 20] = [
    "0",
    "-1",
    "1.5",
    "1e300",
    "9223372036854775807",
    "-9223372036854775808",
    "true",
    "false",
    "null",
    "\"\"",
    "\"^a+$\"",
    "\"(a+)+$\"",
    "\"\\\\p{L}{1,200}\"",
    "\"2024-05-01T00:00:00Z\"",
    "\"AAEC\"",
    "[]",
    "{}",
    "\"\\u0000\"",
    "\"é\"",
    "12",
];

fn write_random_json(rng: &mut SeededRng, depth: u64, out: &mut String) {
    match rng.next_below(if depth == 0 { 4 } else { 10 }) {
        0..3 => out.push_str(SCALARS[rng.next_below(SCALARS.len() as u64) as usize]),
        3 => {
            out.push('"');
            out.push_str(WORDS[rng.next_below(WORDS.len() as u64) as usize]);
            out.push('"');
        }
        4 | 5 => {
            out.push('[');
            for index in 0..rng.next_below(4) {
                out.push_str(if index > 0 { "," } else { "" });
                write_random_json(rng, depth - 1, out);
            }
            out.push(']');
        }
        _ => write_random_object(rng, depth - 1, out),
    }
}

fn write_random_object(rng: &mut SeededRng, depth: u64, out: &mut String) {
    out.push('{');
    for index in 0..rng.next_below(5) {
        out.push_str(if index > 0 { "," } else { "" });
        out.push('"');
        out.push_str(WORDS[rng.next_below(WORDS.len() as u64) as usize]);
        out.push_str("\":");
        write_random_json(rng, depth, out);
    }
    out.push('}');
}

/// Returns a text. One in four is damaged.
fn random_json_text(rng: &mut SeededRng, depth: u64) -> Vec<u8> {
    let mut text = String::new();
    write_random_object(rng, depth, &mut text);
    let mut bytes = text.into_bytes();
    if rng.next_below(4) == 0 {
        let index = rng.next_below(bytes.len() as u64) as usize;
        match rng.next_below(3) {
            0 => bytes[index] ^= 1 << rng.next_below(8),
            1 => bytes.truncate(index),
            _ => bytes.insert(index, rng.next_below(256) as u8),
        }
    }
    bytes
}

/// Checks that an error has a code for invalid input and a description.
fn check_input_error(error: &Error) -> Result<(), String> {
    let has_expected_code =
        matches!(error.code(), Code::InvalidArgument | Code::TooLarge | Code::SchemaViolation);
    let is_described = !error.detail().is_empty()
        && error.errors().iter().all(|violation| !violation.rule.is_empty());
    if has_expected_code && is_described {
        Ok(())
    } else {
        Err(format!("refused as {error}, {:?}", error.errors()))
    }
}

macro_rules! unwrap_or_check_error {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return check_input_error(&error),
        }
    };
}

fn run_case(rng: &mut SeededRng) -> Result<(), String> {
    let document_text = random_json_text(rng, 6);
    let schema_or_filter_text = random_json_text(rng, 6);
    let document = unwrap_or_check_error!(Document::from_json_slice(&document_text));
    let reparsed = Document::from_json(&document.to_json()).map_err(|error| error.to_string())?;
    if reparsed != document {
        return Err(format!("{} is another document when read again", document.to_json()));
    }
    let schema_or_filter_document =
        unwrap_or_check_error!(Document::from_json_slice(&schema_or_filter_text));
    let object = document.to_object();
    let schema_or_filter = schema_or_filter_document.to_object();
    match Schema::compile(&schema_or_filter) {
        Err(error) => check_input_error(&error)?,
        Ok(schema) => {
            let checked = schema.validate_and_fill_defaults(document.clone());
            if let Ok(with_defaults) = &checked {
                schema
                    .validate_and_fill_defaults(with_defaults.clone())
                    .map_err(|e| format!("filled, then refused: {e}"))?;
            }
            checked.err().as_ref().map_or(Ok(()), check_input_error)?;
            if !Schema::incompatibilities(Some(&schema), &schema).is_empty() {
                return Err(format!(
                    "{} is not compatible with itself",
                    schema_or_filter_document.to_json()
                ));
            }
        }
    }
    match Filter::parse(&schema_or_filter) {
        Err(error) => check_input_error(&error)?,
        Ok(filter) => {
            let record = EncodedRecord {
                key: "k",
                seq: 7,
                time_us: 9,
                provenance: Default::default(),
                document: &document,
            };
            let check =
                |filter: &Filter| filter.accepts_record(&record).map_err(|error| error.to_string());
            let round_tripped =
                Filter::parse(&filter.to_object()).map_err(|e| format!("shown: {e}"))?;
            if check(&round_tripped)? != check(&filter)? {
                return Err(format!(
                    "{} means another thing when shown",
                    schema_or_filter_document.to_json()
                ));
            }
        }
    }
    let word = |rng: &mut SeededRng| {
        let sign = if rng.next_below(2) == 0 { "-" } else { "" };
        format!("{sign}{}", WORDS[rng.next_below(WORDS.len() as u64) as usize])
    };
    let words: Vec<String> = (0..1 + rng.next_below(3)).map(|_| word(rng)).collect();
    if let Ok(fields) = IndexFields::parse(&words) {
        fields.keys(&object).err().as_ref().map_or(Ok(()), check_input_error)?;
    }
    if let Ok(sort) = Sort::parse(&words) {
        let record = EncodedRecord {
            key: "k",
            seq: 7,
            time_us: 9,
            provenance: Default::default(),
            document: &document,
        };
        sort.sort_key(&record).map_err(|error| error.to_string())?;
    }
    if let Ok(projection) = Projection::parse(&words) {
        let projected = projection.apply(&object);
        if projected.len() > object.len() {
            return Err("a projection shows more than there is".to_owned());
        }
    }
    Ok(())
}

#[test]
fn arbitrary_input_is_accepted_or_refused() {
    let campaign = TestCampaign::begin("fuzz", "arbitrary_input_is_accepted_or_refused", 400_000);
    let cases = campaign.case_count;
    campaign.run_rounds(|_, seed| {
        for number in 0..cases {
            let mut rng = SeededRng::new(mix_seeds(seed, number));
            if let Err(failure) = run_case(&mut rng) {
                panic!(
                    "case {number} of seed {seed}: {failure}\n  repeat: BLOCKDB_SEED={seed} cargo test \
                     -p blockdb-tests --test documents fuzz::"
                );
            }
        }
    });
}
