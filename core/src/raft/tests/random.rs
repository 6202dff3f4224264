//! Compares the log with the model during random steps, and after the log is closed or abandoned and opened again.

use super::model::RaftLogModel;
use super::*;
use crate::host::simulated::SeededRng;

fn run_random_steps(seed: u64, steps: u64) {
    let mut rng = SeededRng::new(seed);
    let disk = disk();
    let cache_bytes = [0, 600, 100_000][rng.below(3) as usize];
    let segment_bytes = [4096, 16_384][rng.below(2) as usize];
    let options = RaftLogOptions { segment_bytes, cache_bytes, ..small_options(&disk) };
    let mut log = open(&options);
    let mut store = log.store().unwrap();
    let mut model = RaftLogModel::default();
    for number in 0..steps {
        let step = model.random_step(&mut rng);
        model.apply(&step);
        let label = format!("seed {seed}, step {number}: {step:?}");
        step.execute(&mut store).unwrap_or_else(|error| panic!("{label}: {error}"));
        assert_eq!(RaftLogModel::from_store(&mut store).unwrap(), model, "{label}");
        check_range_reads(&store, &model, &mut rng, &label);
        if rng.chance(1, 12) {
            drop(store);
            let closed = rng.chance(1, 2);
            match closed {
                true => drop(log.close().unwrap()),
                false => drop(log),
            }
            log = open(&options);
            store = log.store().unwrap();
            let reopened = RaftLogModel::from_store(&mut store).unwrap();
            if !closed {
                // The last `committed` is written together with the next frame, and there was none.
                assert!(reopened.committed <= model.committed, "{label}");
                model.committed = reopened.committed;
            }
            assert_eq!(reopened, model, "{label}, opened again");
        }
    }
    // A purge keeps only the newest segment, and the one that its own frame may begin.
    let end_index = model.last().map_or(0, |last| last.index + 1);
    purge(&mut store, id(u64::MAX, end_index)).unwrap();
    assert!(log.segments().len() <= 2, "seed {seed}: {:?}", log.segments());
}

/// Reads a random range of entries with each kind of read.
fn check_range_reads(store: &LogStore, model: &RaftLogModel, rng: &mut SeededRng, label: &str) {
    let end = model.last().map_or(0, |last| last.index + 1);
    let (from, to) = (rng.below(end + 2), rng.below(end + 4));
    let expected: Vec<RaftLogEntry> = match from < to {
        true => model.entries.range(from..to).map(|(_, entry)| entry.clone()).collect(),
        false => Vec::new(),
    };
    let mut reader = store.reader();
    let read =
        expect_ready(RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, from..to));
    assert_eq!(read.unwrap(), expected, "{label}");
    let purged = from < to && model.purged.is_some_and(|purged| from <= purged.index);
    match read_limited(store, from, to) {
        Ok(first) => {
            assert!(!purged && expected.starts_with(&first), "{label}");
            assert!(expected.is_empty() || !first.is_empty(), "{label}");
        }
        Err(error) => assert!(purged && error.kind() == std::io::ErrorKind::NotFound, "{label}"),
    }
}

#[test]
fn random_steps_match_the_model_also_after_reopening() {
    (1..=u64::from(crate::cases::cases(60))).for_each(|seed| run_random_steps(seed, 150));
}
