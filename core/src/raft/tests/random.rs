//! Compares the log with the model during random steps, and after the log is closed or abandoned and opened again.

use super::model::RaftLogModel;
use super::*;
use crate::host::simulated::SeededRng;

fn run_random_steps(seed: u64, steps: u64) {
    let mut rng = SeededRng::new(seed);
    let disk = new_sim_disk();
    let cache_bytes = [0, 600, 100_000][rng.next_below(3) as usize];
    let segment_bytes = [4096, 16_384][rng.next_below(2) as usize];
    let options = RaftLogOptions { segment_bytes, cache_bytes, ..small_log_options(&disk) };
    let mut log = open_log(&options);
    let mut store = log.store().unwrap();
    let mut model = RaftLogModel::default();
    for step_index in 0..steps {
        let step = model.random_op(&mut rng);
        model.apply(&step);
        let label = format!("seed {seed}, step {step_index}: {step:?}");
        step.execute(&mut store).unwrap_or_else(|error| panic!("{label}: {error}"));
        assert_eq!(RaftLogModel::from_store(&mut store).unwrap(), model, "{label}");
        check_range_reads(&store, &model, &mut rng, &label);
        if rng.chance(1, 12) {
            drop(store);
            let is_clean_close = rng.chance(1, 2);
            match is_clean_close {
                true => drop(log.close().unwrap()),
                false => drop(log),
            }
            log = open_log(&options);
            store = log.store().unwrap();
            let reopened = RaftLogModel::from_store(&mut store).unwrap();
            if !is_clean_close {
                // The last `committed` is written together with the next frame, and there was none.
                assert!(reopened.committed <= model.committed, "{label}");
                model.committed = reopened.committed;
            }
            assert_eq!(reopened, model, "{label}, opened again");
        }
    }
    // A purge keeps only the newest segment, and the one that its own frame may begin.
    let end_index = model.last_log_id().map_or(0, |last| last.index + 1);
    purge(&mut store, log_id(u64::MAX, end_index)).unwrap();
    assert!(log.segments().len() <= 2, "seed {seed}: {:?}", log.segments());
}

/// Reads a random range of entries with each kind of read.
fn check_range_reads(store: &LogStore, model: &RaftLogModel, rng: &mut SeededRng, label: &str) {
    let end = model.last_log_id().map_or(0, |last| last.index + 1);
    let (from, to) = (rng.next_below(end + 2), rng.next_below(end + 4));
    let expected: Vec<RaftLogEntry> = match from < to {
        true => model.entries.range(from..to).map(|(_, entry)| entry.clone()).collect(),
        false => Vec::new(),
    };
    let mut reader = store.reader();
    let read =
        poll_ready_now(RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, from..to));
    assert_eq!(read.unwrap(), expected, "{label}");
    let is_range_purged =
        from < to && model.purged.is_some_and(|last_purged| from <= last_purged.index);
    match read_range_prefix(store, from, to) {
        Ok(prefix) => {
            assert!(!is_range_purged && expected.starts_with(&prefix), "{label}");
            assert!(expected.is_empty() || !prefix.is_empty(), "{label}");
        }
        Err(error) => {
            assert!(is_range_purged && error.kind() == std::io::ErrorKind::NotFound, "{label}")
        }
    }
}

#[test]
fn random_steps_match_the_model_also_after_reopening() {
    (1..=u64::from(crate::cases::case_count(60))).for_each(|seed| run_random_steps(seed, 150));
}
