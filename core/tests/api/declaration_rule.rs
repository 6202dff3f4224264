//! The rule of declarations, in random sequences: each declared thing exists afterwards, or a warning names it, or the
//! call fails. A warning is never enough for a unique index.

#![allow(clippy::unwrap_used)] // A panic fails the test.

use std::collections::BTreeSet;

use blockdb::{Code, Collection, CollectionOptions, Db, IndexOptions, Warning, doc};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const INDEX_NAMES: [&str; 2] = ["first", "second"];
const FIELDS: [&str; 2] = ["a", "b"];

/// One version of a program.
#[derive(Debug)]
struct Program {
    /// The schemas differ only in their titles, so that the records never violate them.
    schema_title: String,
    indexes: Vec<DeclaredIndex>,
}

#[derive(Debug)]
struct DeclaredIndex {
    name: &'static str,
    field: &'static str,
    options: IndexOptions,
}

fn pick<T: Copy>(random: &mut StdRng, items: &[T]) -> T {
    items[random.random_range(0..items.len())]
}

impl Program {
    fn random(random: &mut StdRng) -> Program {
        let mut indexes = Vec::new();
        for name in INDEX_NAMES {
            let options = IndexOptions {
                unique: random.random_bool(0.5),
                sparse: random.random_bool(0.3),
                ..IndexOptions::default()
            };
            if random.random_bool(0.6) {
                indexes.push(DeclaredIndex { name, field: pick(random, &FIELDS), options });
            }
        }
        Program { schema_title: random.random_range(0..3).to_string(), indexes }
    }

    /// Starts a worker, and checks the rule. Returns the codes of its warnings, or that of its error.
    fn start_and_check(&self, db: &Db, context: &str) -> Vec<String> {
        let schema = doc! { "title": self.schema_title.as_str() }.to_object();
        let mut options =
            CollectionOptions::new().if_not_exists(true).revisions(true).schema(schema);
        for index in &self.indexes {
            options = options.index(index.name, &[index.field], index.options.clone());
        }
        let warnings = match db.declare_collection("things", options) {
            Ok(declared) => declared.warnings,
            Err(error) => return vec![error.code().as_str().to_owned()],
        };

        let info = db.collection("things").describe().unwrap();
        let mut omitted = Vec::new();
        if info.schema.unwrap().source["title"] != self.schema_title.as_str() {
            omitted.push((Warning::EARLIER_SCHEMA, ""));
        }
        for DeclaredIndex { name, field, options } in &self.indexes {
            let exists = info.indexes.iter().any(|index| {
                index.name == *name
                    && index.fields == [*field]
                    && (index.unique, index.sparse) == (options.unique, options.sparse)
                    && index.state == "ready"
            });
            assert!(exists || !options.unique, "{context}: {name} is missing after {self:?}");
            if !exists {
                omitted.push((Warning::INDEX_NOT_CREATED, *name));
            }
        }
        let named: Vec<(&str, &str)> = warnings.iter().map(|it| (&*it.code, &*it.field)).collect();
        assert_eq!(named, omitted, "{context}: {self:?}");
        warnings.iter().map(|warning| warning.code.clone()).collect()
    }
}

/// Writes one of few records with one of few values, so that duplicates come and go.
fn write_random_record(things: &Collection, random: &mut StdRng) {
    let mut document = blockdb::Object::new();
    for field in FIELDS {
        if random.random_bool(0.7) {
            document.insert(field, random.random_range(0..3_i64));
        }
    }
    let document = blockdb::Document::from_value(&document).unwrap();
    if let Err(error) = things.put(pick(random, &["x", "y", "z"]), document, None) {
        assert_eq!(error.code(), Code::DuplicateKey, "{error}");
    }
}

#[test]
fn a_declaration_does_what_it_says_or_says_what_it_has_not_done() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..30 {
        let random = &mut StdRng::seed_from_u64(seed);
        let programs: Vec<Program> = (0..4).map(|_| Program::random(random)).collect();
        let db = Db::open(":memory:").unwrap();
        programs[0].start_and_check(&db, &format!("seed {seed}"));
        let things = db.collection("things");
        for step in 0..30 {
            match random.random_range(0..5) {
                0 => write_random_record(&things, random),
                1 => {
                    if let Err(error) = things.drop_index(pick(random, &INDEX_NAMES)) {
                        assert_eq!(error.code(), Code::NotFound, "{error}");
                    }
                }
                _ => {
                    let program = &programs[random.random_range(0..programs.len())];
                    outcomes
                        .extend(program.start_and_check(&db, &format!("seed {seed}, step {step}")));
                }
            }
        }
    }
    // The sequences reach each outcome, and no other error.
    let expected = ["collection_exists", "duplicate_key", "earlier_schema", "index_not_created"];
    assert_eq!(Vec::from_iter(outcomes), expected);
}
