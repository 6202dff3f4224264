//! Random schemas, filters, sorts and documents. No input may cause a panic, a hang or unbounded memory use. Every
//! error must name the fault, and accepted input must be usable. Each case is JSON text with words from schemas and
//! filters, and some of it is then damaged. A failure prints its seed. `BLOCKDB_SOAK_SECONDS` continues with further
//! seeds.

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::query::{EncodedRecord, Filter, IndexFields, Projection, Sort};
use blockdb::internals::schema::Schema;
use blockdb::{Code, Document, Error};
use blockdb_tests::simulation::campaign::Campaign;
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

fn json(dice: &mut SeededRng, depth: u64, out: &mut String) {
    match dice.below(if depth == 0 { 4 } else { 10 }) {
        0..3 => out.push_str(SCALARS[dice.below(SCALARS.len() as u64) as usize]),
        3 => {
            out.push('"');
            out.push_str(WORDS[dice.below(WORDS.len() as u64) as usize]);
            out.push('"');
        }
        4 | 5 => {
            out.push('[');
            for at in 0..dice.below(4) {
                out.push_str(if at > 0 { "," } else { "" });
                json(dice, depth - 1, out);
            }
            out.push(']');
        }
        _ => object(dice, depth - 1, out),
    }
}

fn object(dice: &mut SeededRng, depth: u64, out: &mut String) {
    out.push('{');
    for at in 0..dice.below(5) {
        out.push_str(if at > 0 { "," } else { "" });
        out.push('"');
        out.push_str(WORDS[dice.below(WORDS.len() as u64) as usize]);
        out.push_str("\":");
        json(dice, depth, out);
    }
    out.push('}');
}

/// Returns a text. One in four is damaged.
fn text(dice: &mut SeededRng, depth: u64) -> Vec<u8> {
    let mut text = String::new();
    object(dice, depth, &mut text);
    let mut bytes = text.into_bytes();
    if dice.below(4) == 0 {
        let at = dice.below(bytes.len() as u64) as usize;
        match dice.below(3) {
            0 => bytes[at] ^= 1 << dice.below(8),
            1 => bytes.truncate(at),
            _ => bytes.insert(at, dice.below(256) as u8),
        }
    }
    bytes
}

/// Checks that an error has a code for invalid input and a description.
fn refused(error: &Error) -> Result<(), String> {
    let expected =
        matches!(error.code(), Code::InvalidArgument | Code::TooLarge | Code::SchemaViolation);
    let told =
        !error.detail().is_empty() && error.errors().iter().all(|each| !each.rule.is_empty());
    if expected && told { Ok(()) } else { Err(format!("refused as {error}, {:?}", error.errors())) }
}

macro_rules! accepted {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return refused(&error),
        }
    };
}

fn one(dice: &mut SeededRng) -> Result<(), String> {
    let first = text(dice, 6);
    let second = text(dice, 6);
    let document = accepted!(Document::from_json_slice(&first));
    let again = Document::from_json(&document.to_json()).map_err(|error| error.to_string())?;
    if again != document {
        return Err(format!("{} is another document when read again", document.to_json()));
    }
    let other = accepted!(Document::from_json_slice(&second));
    let object = document.to_object();
    let source = other.to_object();
    match Schema::compile(&source) {
        Err(error) => refused(&error)?,
        Ok(schema) => {
            let checked = schema.check(document.clone());
            if let Ok(filled) = &checked {
                schema.check(filled.clone()).map_err(|e| format!("filled, then refused: {e}"))?;
            }
            checked.err().as_ref().map_or(Ok(()), refused)?;
            if !Schema::incompatibilities(Some(&schema), &schema).is_empty() {
                return Err(format!("{} is not compatible with itself", other.to_json()));
            }
        }
    }
    match Filter::parse(&source) {
        Err(error) => refused(&error)?,
        Ok(filter) => {
            let record = EncodedRecord {
                key: "k",
                seq: 7,
                time_us: 9,
                provenance: Default::default(),
                document: &document,
            };
            let check = |filter: &Filter| filter.check(&record).map_err(|error| error.to_string());
            let shown = Filter::parse(&filter.to_object()).map_err(|e| format!("shown: {e}"))?;
            if check(&shown)? != check(&filter)? {
                return Err(format!("{} means another thing when shown", other.to_json()));
            }
        }
    }
    let word = |dice: &mut SeededRng| {
        let sign = if dice.below(2) == 0 { "-" } else { "" };
        format!("{sign}{}", WORDS[dice.below(WORDS.len() as u64) as usize])
    };
    let words: Vec<String> = (0..1 + dice.below(3)).map(|_| word(dice)).collect();
    if let Ok(fields) = IndexFields::parse(&words) {
        fields.keys(&object).err().as_ref().map_or(Ok(()), refused)?;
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
        let shown = projection.apply(&object);
        if shown.len() > object.len() {
            return Err("a projection shows more than there is".to_owned());
        }
    }
    Ok(())
}

#[test]
fn arbitrary_input_is_accepted_or_refused() {
    let campaign = Campaign::begin("fuzz", "arbitrary_input_is_accepted_or_refused", 400_000);
    let cases = campaign.cases;
    campaign.run_rounds(|_, seed| {
        for number in 0..cases {
            let mut dice = SeededRng::new(mix_seeds(seed, number));
            if let Err(what) = one(&mut dice) {
                panic!(
                    "case {number} of seed {seed}: {what}\n  repeat: BLOCKDB_SEED={seed} cargo test \
                     -p blockdb-tests --test documents fuzz::"
                );
            }
        }
    });
}
