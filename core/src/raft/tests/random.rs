//! Compares the log with the model during random steps, and after the log is closed or abandoned and opened again.

use super::model::Model;
use super::*;
use crate::host::simulated::Dice;

fn walk(seed: u64, steps: u64) {
    let mut dice = Dice::new(seed);
    let disk = disk();
    let cache_bytes = [0, 600, 100_000][dice.below(3) as usize];
    let segment_bytes = [4096, 16_384][dice.below(2) as usize];
    let options = RaftLogOptions { segment_bytes, cache_bytes, ..small(&disk) };
    let mut log = open(&options);
    let mut store = log.store().unwrap();
    let mut model = Model::default();
    for number in 0..steps {
        let step = model.roll(&mut dice);
        model.take(&step);
        let label = format!("seed {seed}, step {number}: {step:?}");
        step.call(&mut store).unwrap_or_else(|error| panic!("{label}: {error}"));
        assert_eq!(Model::of(&mut store).unwrap(), model, "{label}");
        check_parts(&store, &model, &mut dice, &label);
        if dice.chance(1, 12) {
            drop(store);
            let closed = dice.chance(1, 2);
            match closed {
                true => drop(log.close().unwrap()),
                false => drop(log),
            }
            log = open(&options);
            store = log.store().unwrap();
            let found = Model::of(&mut store).unwrap();
            if !closed {
                // The last `committed` is written together with the next frame, and there was none.
                assert!(found.committed <= model.committed, "{label}");
                model.committed = found.committed;
            }
            assert_eq!(found, model, "{label}, opened again");
        }
    }
    // A purge keeps only the newest segment, and the one that its own frame may begin.
    let behind = model.last().map_or(0, |last| last.index + 1);
    purge(&mut store, id(u64::MAX, behind)).unwrap();
    assert!(log.segments().len() <= 2, "seed {seed}: {:?}", log.segments());
}

/// Reads a random range of entries with each kind of read.
fn check_parts(store: &LogStore, model: &Model, dice: &mut Dice, label: &str) {
    let end = model.last().map_or(0, |last| last.index + 1);
    let (from, to) = (dice.below(end + 2), dice.below(end + 4));
    let expected: Vec<Entry> = match from < to {
        true => model.entries.range(from..to).map(|(_, entry)| entry.clone()).collect(),
        false => Vec::new(),
    };
    let mut reader = store.reader();
    let read = now(RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, from..to));
    assert_eq!(read.unwrap(), expected, "{label}");
    let purged = from < to && model.purged.is_some_and(|purged| from <= purged.index);
    match limited(store, from, to) {
        Ok(first) => {
            assert!(!purged && expected.starts_with(&first), "{label}");
            assert!(expected.is_empty() || !first.is_empty(), "{label}");
        }
        Err(error) => assert!(purged && error.kind() == std::io::ErrorKind::NotFound, "{label}"),
    }
}

#[test]
fn random_steps_match_the_model_also_after_reopening() {
    (1..=u64::from(crate::cases::cases(60))).for_each(|seed| walk(seed, 150));
}
