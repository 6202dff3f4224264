//! An auditor requests a period file. It has exactly the records of its period, whatever was erased, archived or restored before.

use std::collections::BTreeSet;

use blockdb::api::witnessed::Recipient;
use blockdb::proof::{Reader, VerifierKeys};
use blockdb::{Timestamp, doc};
use blockdb_evidence::{PeriodReader, PeriodWriter};

use super::Step;
use crate::checks;
use crate::life::Life;
use crate::outcome::{Outcome, require};

pub const STEPS: &[Step] = &[Step::new("prove a period", 5, prove).when(Life::has_record)];

fn prove(life: &mut Life) -> Outcome {
    let (name, _) = life.pick_record();
    let times: Vec<i64> = life.model.logs[&name].entries.iter().map(|it| it.dated_us).collect();
    let mut ends = [life.pick(&times), life.pick(&times)];
    ends.sort_unstable();
    let [first, last] = ends.map(Timestamp::from_micros);
    life.note(format!("from {first} to {last} of {name}"));

    let filter = doc! { "$time": { "$gte": first, "$lte": last } };
    let mut file = Vec::new();
    let writer = PeriodWriter::begin(
        &life.db(),
        &name,
        &filter,
        Recipient { keys: None, is_served: false },
    )?;
    writer.on_one_thread().write(&mut file, "the period".as_ref(), &|_, _| {})?;

    let keys = VerifierKeys::parse(&life.keys)?;
    let checked =
        PeriodReader::open(&file[..], &keys)?.assess(&Reader::new(&keys), Default::default())?;
    let found = checks::by_number(PeriodReader::open(&file[..], &keys)?.records(&checked.verdict))?;
    let period = &checked.verdict.period;
    let log = &life.model.logs[&name];
    let wanted: BTreeSet<u64> =
        log.live().filter(|it| period.times().contains(&it.dated_us)).map(|it| it.number).collect();
    require!(found.keys().eq(&wanted), "the period has {:?} instead of {wanted:?}", found.keys());
    let erased = times.iter().filter(|it| period.times().contains(it)).count() - wanted.len();
    require!(
        period.erased.records() == erased as u64,
        "{erased} records are erased, but it shows {:?}",
        period.erased
    );
    Ok(())
}
