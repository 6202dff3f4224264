//! A step of a life (one simulated history of a database): an auditor requests a period file, which proves
//! all records between two times. It has exactly these, whatever was erased, archived or restored before.

use std::collections::BTreeSet;

use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::{Reader, VerifierKeys};
use blockdb::{Timestamp, doc};
use blockdb_evidence::{PeriodReader, PeriodWriter};

use super::Step;
use crate::check_result::{CheckResult, ensure};
use crate::checks;
use crate::life::LifeSimulation;

pub const STEPS: &[Step] =
    &[Step::new("prove a period", 5, prove).possible_if(LifeSimulation::has_live_record)];

fn prove(life: &mut LifeSimulation) -> CheckResult {
    let (name, _) = life.pick_record();
    let times: Vec<i64> =
        life.model.collections[&name].records.iter().map(|it| it.commit_time_us).collect();
    let mut bounds = [life.pick_random(&times), life.pick_random(&times)];
    bounds.sort_unstable();
    let [first, last] = bounds.map(Timestamp::from_micros);
    life.log_detail(format!("from {first} to {last} of {name}"));

    let filter = doc! { "$time": { "$gte": first, "$lte": last } };
    let mut file = Vec::new();
    // Without the recipient's keys and without a server, the proof does not wait for witnesses.
    let writer = PeriodWriter::begin(
        &life.db(),
        &name,
        &filter,
        ProofRecipient { keys: None, has_server: false },
    )?;
    writer.on_one_thread().write(&mut file, "the period".as_ref(), &|_, _| {})?;

    let keys = VerifierKeys::parse(&life.verifier_keys)?;
    let checked =
        PeriodReader::open(&file[..], &keys)?.assess(&Reader::new(&keys), Default::default())?;
    let found = checks::records_by_serial_number(
        PeriodReader::open(&file[..], &keys)?.records(&checked.verdict),
    )?;
    let period = &checked.verdict.period;
    let model_collection = &life.model.collections[&name];
    let expected: BTreeSet<u64> = model_collection
        .live_records()
        .filter(|it| period.times().contains(&it.commit_time_us))
        .map(|it| it.serial_number)
        .collect();
    ensure!(
        found.keys().eq(&expected),
        "the period has {:?} instead of {expected:?}",
        found.keys()
    );
    let erased_count =
        times.iter().filter(|it| period.times().contains(it)).count() - expected.len();
    ensure!(
        period.erased.records() == erased_count as u64,
        "{erased_count} records are erased, but it shows {:?}",
        period.erased
    );
    Ok(())
}
