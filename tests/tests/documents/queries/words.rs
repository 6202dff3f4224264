//! Searches for words, prefixes and phrases must give the results of SQLite's FTS5, with and without word indexes.

use super::*;

const DOCUMENTS: usize = 500;
const SEARCHED: [&str; 3] = ["description", "depends", "tags"];

/// Creates the table `texts`, with a row for each text and number of a document.
fn add_texts(sqlite: &Connection) {
    let sql = "CREATE VIRTUAL TABLE texts USING fts5(owner UNINDEXED, path UNINDEXED, text);
               INSERT INTO texts SELECT t.key, e.fullkey, e.atom FROM t, json_tree(doc) e WHERE e.type IN ('text', 'integer')";
    sqlite.execute_batch(sql).expect("SQLite has FTS5");
}

/// Up to three successive words of a text in `field`. The last one may be cut to a prefix, or they may be reversed.
fn phrase(chance: &mut Chance, documents: &[(String, Document)], field: &str) -> (String, bool) {
    let text = match chance.pick(documents).1.get(field).expect("whole") {
        Some(Value::Array(items)) if !items.is_empty() => chance.pick(&items).clone(),
        value => value.unwrap_or_default(),
    };
    let text = text.as_str().filter(|text| text.is_ascii()).unwrap_or("absent");
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.collect();
    let count = *chance.pick(&[1, 1, 2, 3]);
    let mut words: Vec<&str> =
        words[chance.below(words.len())..].iter().take(count).copied().collect();
    if chance.below(6) == 0 {
        words.reverse();
    }
    let is_prefix = chance.below(3) == 0;
    if let Some(last) = words.last_mut().filter(|_| is_prefix) {
        *last = &last[..1 + chance.below(last.len())];
    }
    (words.join(" ").to_uppercase(), is_prefix)
}

/// `$words` with one or two phrases, for all texts or for one field, which is mostly one of `usual`.
fn condition(chance: &mut Chance, documents: &[(String, Document)], usual: &[&str]) -> Question {
    let fields = if chance.below(8) == 0 { &SEARCHED } else { usual };
    let field = *chance.pick(fields);
    let is_everywhere = chance.below(6) == 0;
    let path = if is_everywhere { "*".to_owned() } else { format!("$.{field}*") };
    let one = format!("key IN (SELECT owner FROM texts WHERE text MATCH ? AND path GLOB '{path}')");
    let mut phrases = Vec::new();
    for _ in 0..*chance.pick(&[1, 1, 2]) {
        let (words, is_prefix) = phrase(chance, documents, field);
        phrases.push(format!("\"{words}\"{}", if is_prefix { "*" } else { "" }));
    }
    let search = object("$words", phrases.join(" "));
    Question {
        filter: if is_everywhere { search } else { object(field, search) },
        sql: format!("({})", vec![one; phrases.len()].join(" AND ")),
        values: phrases.into_iter().map(Sql::Text).collect(),
    }
}

#[test]
fn searches_give_the_results_of_sqlite_with_and_without_word_indexes() {
    let seed = variable("BLOCKDB_SEED", 1);
    let documents: Vec<_> = packages().into_iter().step_by(3).take(DOCUMENTS).collect();
    let values = values_of(&documents);
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path()).expect("it opens");
    let mut chance = Chance(seed);
    let rounds: [(&str, &[&str], &[&str], u64); 4] = [
        ("none", &[], &SEARCHED, 8),
        ("one_field", &["$words(description)"], &["description"], 25),
        ("two_fields", &["$words(description)", "$words(tags)"], &["description", "tags"], 25),
        ("all_texts", &["$words"], &SEARCHED, 30),
    ];
    for (name, fields, usual, questions) in rounds {
        let options = CollectionOptions::new().key_field("name").revisions(true);
        let packages = db.create_collection(name, options).expect("a collection");
        if !fields.is_empty() {
            packages.create_index("words", fields, IndexOptions::default()).expect("it is built");
        }
        packages.insert_many(documents.iter().map(|(_, it)| it.clone())).expect("inserted");
        if name == "all_texts" {
            // The planner overestimates rare words in tables, so the smaller indexes would rarely be used.
            db.rotate(name).expect("the memtables are frozen");
            db.settle().expect("they are written");
        }
        // These revisions hide records that the index lists.
        for _ in 0..DOCUMENTS / 10 {
            let (key, _) = chance.pick(&documents);
            let mut other = chance.pick(&documents).1.to_object();
            other.insert("name", key.as_str());
            packages.put(key, Document::from_value(&other).expect("encodes"), None).expect("put");
        }
        let mixed = |chance: &mut Chance| match chance.below(8) {
            0 => Question::condition(chance, &values),
            _ => condition(chance, &documents, usual),
        };
        let sqlite = judge(&packages);
        add_texts(&sqlite);
        compare_asked(&packages, &sqlite, seed, name, questions, &|chance| {
            Question::nested(chance, &mixed, 1)
        });
    }
}
