//! Collections and an index become provable. Their completeness proofs ("answers") must agree with the model.
//! A map is the sorted structure, of the keys or of an index, from which such proofs are made. A life is one
//! simulated history of a database, made of random steps.

use std::collections::BTreeSet;

use blockdb::proof::VerifierKeys;
use blockdb::{
    AnswerOptions, CheckedAnswer, Code, Document, IndexOptions, ProveFindOptions, Value,
    VerifyOptions, doc,
};

use super::{Step, records, restarts};
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::deployments::DB_FOLDER;
use crate::life::LifeSimulation;
use crate::model::{
    ModelCollection, ModelRecord, PERSON_COUNT, ProvableMaps, RecordState, email_address, key_text,
    record_document,
};

pub const STEPS: &[Step] = &[
    Step::new("add maps", 5, add_maps)
        .possible_if(|life| !collections_where(life, lacks_map).is_empty()),
    Step::new("remove maps", 1, remove_maps).possible_if(has_maps),
    Step::new("ask for answers", 8, check_proofs).possible_if(has_maps),
    Step::new("an answer is interrupted", 3, interrupt_proof)
        .possible_if(has_maps)
        .not_in_cluster(),
];

const PROVABLE_INDEX_NAME: &str = "proven";
/// A run (a sorted file of a map) stores only the end of a value that begins like the one before it. The
/// numbers differ, so each text is stored whole, and the search for erased documents finds it.
const INDEX_FIELDS: [&str; 3] = ["person", "n", "text"];
/// With their blocks, so many records complete a run of the small tuning.
const RECORDS_PER_RUN: usize = 14;

fn collections_where(
    life: &LifeSimulation,
    predicate: fn(&ModelCollection) -> bool,
) -> Vec<String> {
    let model_collections = life.model.collections.iter();
    model_collections
        .filter(|(_, model_collection)| predicate(model_collection))
        .map(|(name, _)| name.clone())
        .collect()
}

fn lacks_map(model_collection: &ModelCollection) -> bool {
    model_collection.provable_maps != ProvableMaps::KeysAndIndex
}

fn is_provable(model_collection: &ModelCollection) -> bool {
    model_collection.provable_maps != ProvableMaps::None
}

fn has_maps(life: &LifeSimulation) -> bool {
    life.model.collections.values().any(is_provable)
}

fn set_provable(life: &LifeSimulation, name: &str, is_on: bool) -> CheckResult {
    life.db().collection(name).configure(&[("provable".to_owned(), Value::Bool(is_on))])?;
    Ok(())
}

fn add_maps(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_random(&collections_where(life, lacks_map));
    let maps = life.pick_random(&[
        ProvableMaps::Keys,
        ProvableMaps::KeysAndIndex,
        ProvableMaps::KeysAndIndex,
    ]);
    life.log_detail(format!("{name}: {maps:?}"));
    if maps == ProvableMaps::Keys {
        set_provable(life, &name, true)?;
    } else {
        let collection = life.db().collection(&name);
        let options = IndexOptions { if_not_exists: true, ..IndexOptions::default() };
        collection.create_index(PROVABLE_INDEX_NAME, &INDEX_FIELDS, options)?;
        collection.make_provable(PROVABLE_INDEX_NAME, Some("n"))?;
    }
    life.model.collection_mut(&name).provable_maps = maps;
    Ok(())
}

/// The runs can stay for a while. Later erasures must reach them.
fn remove_maps(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_random(&collections_where(life, is_provable));
    let drops_index = life.model.collections[&name].provable_maps == ProvableMaps::KeysAndIndex
        && life.rng.chance(1, 2);
    life.log_detail(format!("{name}, only the index: {drops_index}"));
    let collection = life.db().collection(&name);
    let (remaining_maps, filter) = match drops_index {
        true => collection
            .drop_index(PROVABLE_INDEX_NAME)
            .map(|()| (ProvableMaps::Keys, doc! { "person": "" }))?,
        false => set_provable(life, &name, false).map(|()| (ProvableMaps::None, doc! {}))?,
    };
    life.model.collection_mut(&name).provable_maps = remaining_maps;
    let code = collection.prove_find(filter, &Default::default()).err().map(|error| error.code());
    ensure!(code == Some(Code::PreconditionFailed), "a question without a map ends with {code:?}");
    Ok(())
}

fn check_proofs(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_random(&collections_where(life, is_provable));
    life.log_detail(&name);
    verify_earlier_proofs(life, &name)?;
    if life.rng.chance(1, 3) {
        let db = life.db();
        (0..RECORDS_PER_RUN).try_for_each(|_| records::write_one(life, &db, &name))?;
    }
    compare_proofs(life, &name)
}

/// The process is killed while it builds runs or writes the map commitment.
fn interrupt_proof(life: &mut LifeSimulation) -> CheckResult {
    let name = life.pick_random(&collections_where(life, is_provable));
    records::write_one(life, &life.db(), &name)?;
    let (proof_result, stop_mode) = restarts::kill_during(life, |life| {
        life.db().collection(&name).prove_find(doc! {}, &Default::default())
    });
    proof_result?;
    life.restart(0, stop_mode, |_| Ok(()))?;
    checks::check_records(life)?;
    compare_proofs(life, &name)
}

/// `verify` finds no fault in a proof of an earlier step, or in one from the last map commitment.
fn verify_earlier_proofs(life: &mut LifeSimulation, name: &str) -> CheckResult {
    let last_commitment_options = ProveFindOptions { last: true, ..Default::default() };
    let last_commitment_proof =
        match life.db().collection(name).prove_find(doc! {}, &last_commitment_options) {
            Err(error) if error.code() == Code::PreconditionFailed => None,
            proof => Some(proof?),
        };
    for proof in
        life.model.collection_mut(name).saved_proof.take().into_iter().chain(last_commitment_proof)
    {
        let collection = Some(name.to_owned());
        let expect = Some(proof);
        let options = VerifyOptions { collection, threads: 1, expect, ..Default::default() };
        let report = life.running_db.leader_db().verify(&options, &|_, _| {})?;
        // An erasure can prevent the audit of a map commitment.
        let is_explained = report.not_compared.as_ref().is_none_or(|it| it.is_unaudited);
        ensure!(
            report.faults.is_empty() && is_explained,
            "a false alarm about an earlier answer: {report:?}"
        );
    }
    Ok(())
}

/// Proves one query of each kind. They share a map commitment.
fn compare_proofs(life: &mut LifeSimulation, name: &str) -> CheckResult {
    let model_collection = life.model.collections[name].clone();
    let default_options = ProveFindOptions::default();
    let all = prove_and_check(life, name, doc! {}, &default_options)?;
    check_proof_records(&model_collection, &all, model_collection.newest_revisions(u64::MAX))?;

    // The key is absent unless the number is that of a first revision.
    let key = life
        .rng
        .next_below(2 + model_collection.records.last().map_or(0, |entry| entry.serial_number));
    let key = life.pick_random(
        &model_collection.records.iter().map(|it| it.key).chain([key; 3]).collect::<Vec<_>>(),
    );
    let key_filter = doc! { "$key": key_text(key) };
    let newest = prove_and_check(life, name, key_filter.clone(), &default_options)?;
    check_proof_records(
        &model_collection,
        &newest,
        model_collection.newest_revisions(u64::MAX).filter(|it| it.key == key),
    )?;
    let history = prove_and_check(
        life,
        name,
        key_filter,
        &ProveFindOptions { history: true, ..default_options.clone() },
    )?;
    check_proof_records(
        &model_collection,
        &history,
        model_collection.records.iter().filter(|it| it.key == key),
    )?;

    let stored = checks::records_by_serial_number(life.db().collection(name).revisions(None, None)?)?;
    let positions: Vec<_> = stored.iter().map(|(number, it)| (*number, Some(it.seq))).collect();
    let (max_number, as_of_seq) = life.pick_random(&[&positions[..], &[(u64::MAX, None)]].concat());
    let as_of_options = ProveFindOptions { as_of_seq, ..default_options.clone() };
    check_proof_records(
        &model_collection,
        &prove_and_check(life, name, doc! {}, &as_of_options)?,
        model_collection.newest_revisions(max_number),
    )?;
    if model_collection.provable_maps == ProvableMaps::KeysAndIndex {
        compare_index(life, name, &model_collection, (max_number, &as_of_options))?;
    }
    Ok(())
}

/// `as_of_options` asks for the state after the record with the number `max_number`.
fn compare_index(
    life: &mut LifeSimulation,
    name: &str,
    model_collection: &ModelCollection,
    (max_number, as_of_options): (u64, &ProveFindOptions),
) -> CheckResult {
    let person = life.rng.next_below(PERSON_COUNT);
    let min_number = life.rng.next_below(20);
    let filter = doc! { "person": email_address(person), "n": { "$gte": min_number as i64 } };
    let matches_filter = |it: &&ModelRecord| {
        it.state != RecordState::Erased
            && it.key % PERSON_COUNT == person
            && it.serial_number >= min_number
    };
    let found = prove_and_check(life, name, filter.clone(), as_of_options)?;
    check_proof_records(
        model_collection,
        &found,
        model_collection.newest_revisions(max_number).filter(matches_filter),
    )?;

    let sum_options = ProveFindOptions { sum: Some("n".to_owned()), ..Default::default() };
    let totals = prove_and_check(life, name, filter, &sum_options)?;
    let numbers: Vec<u64> = model_collection
        .newest_revisions(u64::MAX)
        .filter(matches_filter)
        .map(|it| it.serial_number)
        .collect();
    let expected = (numbers.len() as u64, Some(numbers.iter().sum::<u64>().to_string()));
    ensure!((totals.count, totals.sum.clone()) == expected, "{totals:?} for {numbers:?}");

    // Otherwise the search for erased documents would prove nothing about runs.
    let mut found_in_files = checks::document_numbers_in_files(
        &life.leader_machine().decrypted_folder(DB_FOLDER)?,
        DB_FOLDER,
    );
    found_in_files.retain(|(_, path)| path.extension() == Some("run".as_ref()));
    let unfound_record = model_collection
        .live_records()
        .find(|entry| found_in_files.iter().all(|(number, _)| *number != entry.serial_number));
    ensure!(unfound_record.is_none(), "the search does not find {unfound_record:?} in a run");
    Ok(())
}

/// Requests a completeness proof, and checks it with the keys that the operator has handed out. The model
/// keeps some for a later step.
fn prove_and_check(
    life: &mut LifeSimulation,
    name: &str,
    filter: Document,
    options: &ProveFindOptions,
) -> CheckResult<CheckedAnswer> {
    life.log_detail(format!("{filter}, as of {:?}", options.as_of_seq));
    let bytes = life.db().collection(name).prove_find(filter.clone(), options)?;
    let expected =
        AnswerOptions { filter: Some(&filter), as_of_seq: options.as_of_seq, ..Default::default() };
    // The simulated clock can be ahead of the real one.
    let keys = VerifierKeys::parse(&life.verifier_keys)?;
    let checked = CheckedAnswer::of(blockdb::proof::answer::check_answer(&bytes, &keys, expected)?);
    let erased_count = life.model.collections[name]
        .records
        .iter()
        .filter(|it| it.state == RecordState::Erased)
        .count();
    ensure!(
        checked.erased == erased_count as u64,
        "{erased_count} records are erased, but: {checked:?}"
    );
    if life.rng.chance(1, 3) {
        life.model.collection_mut(name).saved_proof = Some(bytes);
    }
    Ok(checked)
}

/// The proof has exactly these entries. It shows an erased one without its document, unless the key is
/// personal.
fn check_proof_records<'a>(
    model_collection: &ModelCollection,
    proof: &CheckedAnswer,
    expected: impl Iterator<Item = &'a ModelRecord>,
) -> CheckResult {
    let (erased, live): (Vec<_>, Vec<_>) = expected.partition(|it| it.state == RecordState::Erased);
    let found = checks::records_by_serial_number(proof.records.iter().cloned().map(Ok))?;
    let numbers: BTreeSet<u64> = live.iter().map(|entry| entry.serial_number).collect();
    ensure!(found.keys().eq(&numbers), "the answer has {:?}, not {numbers:?}", found.keys());
    for ModelRecord { serial_number: number, key, .. } in live {
        let record = &found[number];
        let is_same =
            record.key == key_text(*key) && record.document == record_document(*number, *key);
        ensure!(is_same, "the answer shows record {number} as {}", record.to_json());
    }
    let mut erased_keys: Vec<String> = erased
        .iter()
        .filter(|_| !model_collection.has_personal_keys)
        .map(|it| key_text(it.key))
        .collect();
    erased_keys.sort();
    let erased_revisions = &proof.erased_revisions;
    ensure!(
        erased_revisions.iter().map(|it| &it.key).eq(&erased_keys),
        "{erased_keys:?} are erased, but: {erased_revisions:?}"
    );
    Ok(())
}
