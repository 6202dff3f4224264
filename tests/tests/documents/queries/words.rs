//! Searches for words, prefixes and phrases must give the results of SQLite's FTS5, with and without word indexes.

use super::*;

const DOCUMENT_COUNT: usize = 500;
const SEARCHED_FIELDS: [&str; 3] = ["description", "depends", "tags"];

/// Creates the table `texts`, with a row for each text and number of a document.
fn create_fts_table(sqlite: &Connection) {
    let sql = "CREATE VIRTUAL TABLE texts USING fts5(owner UNINDEXED, path UNINDEXED, text);
               INSERT INTO texts SELECT t.key, e.fullkey, e.atom FROM t, json_tree(doc) e WHERE e.type IN ('text', 'integer')";
    sqlite.execute_batch(sql).expect("SQLite has FTS5");
}

/// Up to three successive words of a text in `field`. The last one may be cut to a prefix, or they may be reversed.
fn random_phrase(
    rng: &mut SplitMix64,
    documents: &[(String, Document)],
    field: &str,
) -> (String, bool) {
    let text = match rng.pick(documents).1.get(field).expect("whole") {
        Some(Value::Array(items)) if !items.is_empty() => rng.pick(&items).clone(),
        value => value.unwrap_or_default(),
    };
    let text = text.as_str().filter(|text| text.is_ascii()).unwrap_or("absent");
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.collect();
    let count = *rng.pick(&[1, 1, 2, 3]);
    let mut words: Vec<&str> =
        words[rng.below(words.len())..].iter().take(count).copied().collect();
    if rng.below(6) == 0 {
        words.reverse();
    }
    let is_prefix = rng.below(3) == 0;
    if let Some(last) = words.last_mut().filter(|_| is_prefix) {
        *last = &last[..1 + rng.below(last.len())];
    }
    (words.join(" ").to_uppercase(), is_prefix)
}

/// `$words` with one or two phrases, for all texts or for one field, which is mostly one of `preferred_fields`.
fn random_words_condition(
    rng: &mut SplitMix64,
    documents: &[(String, Document)],
    preferred_fields: &[&str],
) -> GeneratedQuery {
    let fields = if rng.below(8) == 0 { &SEARCHED_FIELDS } else { preferred_fields };
    let field = *rng.pick(fields);
    let searches_all_fields = rng.below(6) == 0;
    let path = if searches_all_fields { "*".to_owned() } else { format!("$.{field}*") };
    let phrase_sql =
        format!("key IN (SELECT owner FROM texts WHERE text MATCH ? AND path GLOB '{path}')");
    let mut phrases = Vec::new();
    for _ in 0..*rng.pick(&[1, 1, 2]) {
        let (words, is_prefix) = random_phrase(rng, documents, field);
        phrases.push(format!("\"{words}\"{}", if is_prefix { "*" } else { "" }));
    }
    let search = single_field_object("$words", phrases.join(" "));
    GeneratedQuery {
        filter: if searches_all_fields { search } else { single_field_object(field, search) },
        sql: format!("({})", vec![phrase_sql; phrases.len()].join(" AND ")),
        sql_params: phrases.into_iter().map(Sql::Text).collect(),
    }
}

#[test]
fn searches_give_the_results_of_sqlite_with_and_without_word_indexes() {
    let seed = env_number("BLOCKDB_SEED", 1);
    let documents: Vec<_> = load_packages().into_iter().step_by(3).take(DOCUMENT_COUNT).collect();
    let values = sample_values(&documents);
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path()).expect("it opens");
    let mut rng = SplitMix64(seed);
    let rounds: [(&str, &[&str], &[&str], u64); 4] = [
        ("none", &[], &SEARCHED_FIELDS, 8),
        ("one_field", &["$words(description)"], &["description"], 25),
        ("two_fields", &["$words(description)", "$words(tags)"], &["description", "tags"], 25),
        ("all_texts", &["$words"], &SEARCHED_FIELDS, 30),
    ];
    for (name, index_fields, preferred_fields, query_count) in rounds {
        let options = CollectionOptions::new().key_field("name").revisions(true);
        let packages = db.create_collection(name, options).expect("a collection");
        if !index_fields.is_empty() {
            packages
                .create_index("words", index_fields, IndexOptions::default())
                .expect("it is built");
        }
        packages.insert_many(documents.iter().map(|(_, it)| it.clone())).expect("inserted");
        if name == "all_texts" {
            // The planner overestimates rare words in tables, so the smaller indexes would rarely be used.
            db.rotate_memtable(name).expect("the memtables are frozen");
            db.wait_until_idle().expect("they are written");
        }
        // These revisions hide records that the index lists.
        for _ in 0..DOCUMENT_COUNT / 10 {
            let (key, _) = rng.pick(&documents);
            let mut other = rng.pick(&documents).1.to_object();
            other.insert("name", key.as_str());
            packages.put(key, Document::from_value(&other).expect("encodes"), None).expect("put");
        }
        let random_condition = |rng: &mut SplitMix64| match rng.below(8) {
            0 => GeneratedQuery::random_condition(rng, &values),
            _ => random_words_condition(rng, &documents, preferred_fields),
        };
        let sqlite = load_into_sqlite(&packages);
        create_fts_table(&sqlite);
        compare_generated_queries(&packages, &sqlite, seed, name, query_count, &|rng| {
            GeneratedQuery::random_nested(rng, &random_condition, 1)
        });
    }
}
