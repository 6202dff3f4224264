//! Collections and an index become provable. Their answers must agree with the model.

use std::collections::BTreeSet;

use blockdb::proof::VerifierKeys;
use blockdb::{
    AnswerOptions, CheckedAnswer, Code, Document, IndexOptions, ProveFindOptions, Value,
    VerifyOptions, doc,
};

use super::{Step, records, restarts};
use crate::checks;
use crate::life::Life;
use crate::model::{Entry, Fate, Log, Maps, PEOPLE, address, document, key_text};
use crate::outcome::{Outcome, require};
use crate::sites::FOLDER;

pub const STEPS: &[Step] = &[
    Step::new("add maps", 5, add_maps).when(|life| !with(life, lacks_map).is_empty()),
    Step::new("remove maps", 1, remove_maps).when(has_maps),
    Step::new("ask for answers", 8, ask).when(has_maps),
    Step::new("an answer is interrupted", 3, interrupt).when(has_maps).not_in_cluster(),
];

const INDEX: &str = "proven";
/// A run stores only the end of a value that begins like the one before it. The numbers differ, so each text is stored whole, and
/// the search for erased documents finds it.
const FIELDS: [&str; 3] = ["person", "n", "text"];
/// With their blocks, so many records complete a run of the small tuning.
const MANY_RECORDS: usize = 14;

fn with(life: &Life, is_meant: fn(&Log) -> bool) -> Vec<String> {
    let logs = life.model.logs.iter();
    logs.filter(|(_, log)| is_meant(log)).map(|(name, _)| name.clone()).collect()
}

fn lacks_map(log: &Log) -> bool {
    log.maps != Maps::KeysAndIndex
}

fn is_provable(log: &Log) -> bool {
    log.maps != Maps::None
}

fn has_maps(life: &Life) -> bool {
    life.model.logs.values().any(is_provable)
}

fn set_provable(life: &Life, name: &str, is_on: bool) -> Outcome {
    life.db().collection(name).configure(&[("provable".to_owned(), Value::Bool(is_on))])?;
    Ok(())
}

fn add_maps(life: &mut Life) -> Outcome {
    let name = life.pick(&with(life, lacks_map));
    let maps = life.pick(&[Maps::Keys, Maps::KeysAndIndex, Maps::KeysAndIndex]);
    life.note(format!("{name}: {maps:?}"));
    if maps == Maps::Keys {
        set_provable(life, &name, true)?;
    } else {
        let collection = life.db().collection(&name);
        let options = IndexOptions { if_not_exists: true, ..IndexOptions::default() };
        collection.create_index(INDEX, &FIELDS, options)?;
        collection.make_provable(INDEX, Some("n"))?;
    }
    life.model.log(&name).maps = maps;
    Ok(())
}

/// The runs can stay for a while. Later erasures must reach them.
fn remove_maps(life: &mut Life) -> Outcome {
    let name = life.pick(&with(life, is_provable));
    let drops_index = life.model.logs[&name].maps == Maps::KeysAndIndex && life.dice.chance(1, 2);
    life.note(format!("{name}, only the index: {drops_index}"));
    let collection = life.db().collection(&name);
    let (left, filter) = match drops_index {
        true => collection.drop_index(INDEX).map(|()| (Maps::Keys, doc! { "person": "" }))?,
        false => set_provable(life, &name, false).map(|()| (Maps::None, doc! {}))?,
    };
    life.model.log(&name).maps = left;
    let code = collection.prove_find(filter, &Default::default()).err().map(|error| error.code());
    require!(code == Some(Code::PreconditionFailed), "a question without a map ends with {code:?}");
    Ok(())
}

fn ask(life: &mut Life) -> Outcome {
    let name = life.pick(&with(life, is_provable));
    life.note(&name);
    verify_earlier(life, &name)?;
    if life.dice.chance(1, 3) {
        let db = life.db();
        (0..MANY_RECORDS).try_for_each(|_| records::write_one(life, &db, &name))?;
    }
    compare_answers(life, &name)
}

/// The process is killed while it builds runs or commits the statement.
fn interrupt(life: &mut Life) -> Outcome {
    let name = life.pick(&with(life, is_provable));
    records::write_one(life, &life.db(), &name)?;
    let (asked, ending) = restarts::kill_during(life, |life| {
        life.db().collection(&name).prove_find(doc! {}, &Default::default())
    });
    asked?;
    life.restart(0, ending, |_| Ok(()))?;
    checks::records(life)?;
    compare_answers(life, &name)
}

/// `verify` finds no fault in an answer of an earlier step, or in one from the last statement.
fn verify_earlier(life: &mut Life, name: &str) -> Outcome {
    let last = ProveFindOptions { last: true, ..Default::default() };
    let last = match life.db().collection(name).prove_find(doc! {}, &last) {
        Err(error) if error.code() == Code::PreconditionFailed => None,
        answer => Some(answer?),
    };
    for answer in life.model.log(name).answer.take().into_iter().chain(last) {
        let collection = Some(name.to_owned());
        let expect = Some(answer);
let options = VerifyOptions { collection, threads: 1, expect, ..Default::default() };
        let report = life.site.engine().verify(&options, &|_, _| {})?;
        // An erasure can prevent the audit of a statement.
        let is_explained = report.not_compared.as_ref().is_none_or(|it| it.is_unaudited);
        require!(report.faults.is_empty() && is_explained, "a false alarm about an earlier answer: {report:?}");
    }
    Ok(())
}

/// Asks one question of each kind. They share a statement.
fn compare_answers(life: &mut Life, name: &str) -> Outcome {
    let log = life.model.logs[name].clone();
    let plain = ProveFindOptions::default();
    let all = answer(life, name, doc! {}, &plain)?;
    require_entries(&log, &all, log.newest(u64::MAX))?;

    // The key is absent unless the number is that of a first revision.
    let key = life.dice.below(2 + log.entries.last().map_or(0, |entry| entry.number));
    let key = life.pick(&log.entries.iter().map(|it| it.key).chain([key; 3]).collect::<Vec<_>>());
    let of_key = doc! { "$key": key_text(key) };
    let newest = answer(life, name, of_key.clone(), &plain)?;
    require_entries(&log, &newest, log.newest(u64::MAX).filter(|it| it.key == key))?;
    let history = answer(life, name, of_key, &ProveFindOptions { history: true, ..plain.clone() })?;
    require_entries(&log, &history, log.entries.iter().filter(|it| it.key == key))?;

    let stored = checks::by_number(life.db().collection(name).changes(None, None)?)?;
    let places: Vec<_> = stored.iter().map(|(number, it)| (*number, Some(it.seq))).collect();
    let (until, as_of_seq) = life.pick(&[&places[..], &[(u64::MAX, None)]].concat());
    let earlier = ProveFindOptions { as_of_seq, ..plain.clone() };
    require_entries(&log, &answer(life, name, doc! {}, &earlier)?, log.newest(until))?;
    if log.maps == Maps::KeysAndIndex {
        compare_index(life, name, &log, (until, &earlier))?;
    }
    Ok(())
}

/// `earlier` asks for the state after the record with the number `until`.
fn compare_index(
    life: &mut Life,
    name: &str,
    log: &Log,
    (until, earlier): (u64, &ProveFindOptions),
) -> Outcome {
    let person = life.dice.below(PEOPLE);
    let from = life.dice.below(20);
    let filter = doc! { "person": address(person), "n": { "$gte": from as i64 } };
    let matches =
        |it: &&Entry| it.fate != Fate::Erased && it.key % PEOPLE == person && it.number >= from;
    let found = answer(life, name, filter.clone(), earlier)?;
    require_entries(log, &found, log.newest(until).filter(matches))?;

    let sum = ProveFindOptions { sum: Some("n".to_owned()), ..Default::default() };
    let totals = answer(life, name, filter, &sum)?;
    let numbers: Vec<u64> = log.newest(u64::MAX).filter(matches).map(|it| it.number).collect();
    let wanted = (numbers.len() as u64, Some(numbers.iter().sum::<u64>().to_string()));
    require!((totals.count, totals.sum.clone()) == wanted, "{totals:?} for {numbers:?}");

    // Otherwise the search for erased documents would prove nothing about runs.
    let mut found = checks::documents_in(&life.machine().decrypted(FOLDER)?, FOLDER);
    found.retain(|(_, path)| path.extension() == Some("run".as_ref()));
    let hidden = log.live().find(|entry| found.iter().all(|(number, _)| *number != entry.number));
    require!(hidden.is_none(), "the search does not find {hidden:?} in a run");
    Ok(())
}

/// Requests an answer, and checks it with the keys that the operator has handed out. The model keeps some for a later step.
fn answer(
    life: &mut Life,
    name: &str,
    filter: Document,
    options: &ProveFindOptions,
) -> Outcome<CheckedAnswer> {
    life.note(format!("{filter}, as of {:?}", options.as_of_seq));
    let bytes = life.db().collection(name).prove_find(filter.clone(), options)?;
    let expected =
        AnswerOptions { filter: Some(&filter), as_of_seq: options.as_of_seq, ..Default::default() };
    // The simulated clock can be ahead of the real one.
    let keys = VerifierKeys::parse(&life.keys)?;
    let checked = CheckedAnswer::of(blockdb::proof::answer::check_answer(&bytes, &keys, expected)?);
    let erased = life.model.logs[name].entries.iter().filter(|it| it.fate == Fate::Erased).count();
    require!(checked.erased == erased as u64, "{erased} records are erased, but: {checked:?}");
    if life.dice.chance(1, 3) {
        life.model.log(name).answer = Some(bytes);
    }
    Ok(checked)
}

/// The answer has exactly these entries. It shows an erased one without its document, unless the key is personal.
fn require_entries<'a>(
    log: &Log,
    answer: &CheckedAnswer,
    wanted: impl Iterator<Item = &'a Entry>,
) -> Outcome {
    let (erased, live): (Vec<_>, Vec<_>) = wanted.partition(|it| it.fate == Fate::Erased);
    let found = checks::by_number(answer.records.iter().cloned().map(Ok))?;
    let numbers: BTreeSet<u64> = live.iter().map(|entry| entry.number).collect();
    require!(found.keys().eq(&numbers), "the answer has {:?}, not {numbers:?}", found.keys());
    for Entry { number, key, .. } in live {
        let record = &found[number];
        let is_same = record.key == key_text(*key) && record.document == document(*number, *key);
        require!(is_same, "the answer shows record {number} as {}", record.to_json());
    }
    let mut keys: Vec<String> =
        erased.iter().filter(|_| !log.has_personal_keys).map(|it| key_text(it.key)).collect();
    keys.sort();
    let shown = &answer.erased_revisions;
    require!(shown.iter().map(|it| &it.key).eq(&keys), "{keys:?} are erased, but: {shown:?}");
    Ok(())
}
