//! Tests of selecting compactions.

use super::*;
use crate::lsm::compaction::{WriteStall, key_comparison_count};

fn table_meta(number: u32, first_key: &str, last_key: &str, bytes: u64) -> TableMeta {
    TableMeta {
        number,
        level: 0,
        file_bytes: bytes,
        entry_count: 1,
        first_key: first_key.as_bytes().to_vec(),
        last_key: last_key.as_bytes().to_vec(),
        min_seq: u64::from(number),
        max_seq: u64::from(number),
        checksum: 0,
    }
}

fn compaction_options() -> CompactionOptions {
    let level1_bytes = 100;
    let small_table_bytes = 0;
    CompactionOptions {
        level0_trigger_tables: 2,
        level1_bytes,
        small_table_bytes,
        ..CompactionOptions::default()
    }
}

fn pick_job(
    levels: &[Vec<TableMeta>],
    being_compacted: &[u32],
    options: &CompactionOptions,
) -> Option<CompactionJob> {
    let levels: Vec<Vec<&TableMeta>> = levels.iter().map(|level| level.iter().collect()).collect();
    pick_compaction(&levels, &being_compacted.iter().copied().collect(), options)
}

fn pick_level_inputs_and_move(
    levels: &[Vec<TableMeta>],
    being_compacted: &[u32],
) -> Option<(u8, Vec<u32>, bool)> {
    let job = pick_job(levels, being_compacted, &compaction_options())?;
    assert_eq!(job.output_level, job.input_level + 1);
    Some((job.input_level, job.inputs, job.is_trivial_move))
}

#[test]
fn nothing_is_due_below_the_thresholds() {
    assert_eq!(pick_level_inputs_and_move(&[], &[]), None);
    assert_eq!(pick_level_inputs_and_move(&[vec![table_meta(1, "a", "z", 10)]], &[]), None);
    assert_eq!(
        pick_level_inputs_and_move(&[vec![], vec![table_meta(1, "a", "z", 100)]], &[]),
        None
    );
}

#[test]
fn disjoint_tables_of_level_zero_move_down_unwritten() {
    let level0 =
        vec![table_meta(3, "x", "z", 10), table_meta(2, "k", "m", 10), table_meta(1, "a", "c", 10)];
    assert_eq!(
        pick_level_inputs_and_move(std::slice::from_ref(&level0), &[]),
        Some((0, vec![1, 2, 3], true))
    );
    let level1 = vec![table_meta(9, "l", "l", 10)];
    assert_eq!(pick_level_inputs_and_move(&[level0, level1], &[]), Some((0, vec![1, 3], true)));
}

#[test]
fn a_table_of_level_zero_is_merged_with_all_tables_that_it_overlaps() {
    let level0 =
        vec![table_meta(3, "e", "h", 10), table_meta(2, "c", "f", 10), table_meta(1, "a", "d", 10)];
    let level1 = vec![table_meta(8, "g", "k", 10), table_meta(9, "l", "m", 10)];
    assert_eq!(
        pick_level_inputs_and_move(&[level0, level1], &[]),
        Some((0, vec![1, 2, 3, 8], false))
    );
}

#[test]
fn a_stretch_of_keys_that_is_being_written_is_left_alone() {
    // A running job compacts 1, 2 and 8, and will cover the keys a to k. Table 3 would overlap its
    // output.
    let level0 = [table_meta(4, "b", "c", 10), table_meta(3, "j", "j", 10)];
    let all_level0 =
        [&level0[..], &[table_meta(2, "a", "d", 10), table_meta(1, "a", "d", 10)]].concat();
    let level1 = vec![table_meta(8, "d", "k", 10)];
    assert_eq!(pick_level_inputs_and_move(&[all_level0, level1], &[1, 2, 8]), None);
}

#[test]
fn jobs_on_distant_keys_run_at_once() {
    let level0 = vec![
        table_meta(4, "p", "r", 10),
        table_meta(3, "o", "q", 10),
        table_meta(2, "a", "c", 10),
        table_meta(1, "b", "d", 10),
    ];
    let levels = [level0, vec![table_meta(8, "c", "f", 10), table_meta(9, "q", "z", 10)]];
    assert_eq!(pick_level_inputs_and_move(&levels, &[]), Some((0, vec![1, 2, 8], false)));
    assert_eq!(pick_level_inputs_and_move(&levels, &[1, 2, 8]), Some((0, vec![3, 4, 9], false)));
    assert_eq!(pick_level_inputs_and_move(&levels, &[1, 2, 3, 4, 8, 9]), None);
}

#[test]
fn a_deeper_level_compacts_the_table_with_the_least_overlap() {
    let level1 = vec![table_meta(1, "a", "f", 60), table_meta(2, "g", "m", 60)];
    let level2 =
        vec![table_meta(3, "a", "c", 90), table_meta(4, "d", "g", 90), table_meta(5, "h", "z", 30)];
    let levels = [vec![], level1, level2];
    assert_eq!(pick_level_inputs_and_move(&levels, &[]), Some((1, vec![2, 4, 5], false)));
    assert_eq!(
        pick_level_inputs_and_move(&levels, &[4]),
        None,
        "both choices of the level meet a busy table"
    );
    assert_eq!(
        pick_level_inputs_and_move(&levels, &[1]),
        None,
        "without the busy table the level is small enough"
    );
}

#[test]
fn a_table_that_overlaps_nothing_below_moves_first() {
    let level1 = vec![table_meta(1, "a", "f", 60), table_meta(2, "g", "m", 60)];
    let levels = [vec![], level1, vec![table_meta(3, "a", "c", 1)]];
    assert_eq!(pick_level_inputs_and_move(&levels, &[]), Some((1, vec![2], true)));
}

#[test]
fn a_write_pauses_longer_with_each_table_beyond_the_slow_bound() {
    let options = CompactionOptions::default();
    let delays_us: Vec<_> = (0..options.level0_stop_tables)
        .map(|table_count| options.write_delay(table_count, 1 << 20).as_micros())
        .collect();
    let (undelayed, slowed) = delays_us.split_at(options.level0_slow_tables);
    assert!(undelayed.iter().all(|pause| *pause == 0) && slowed[0] > 0, "{delays_us:?}");
    assert!(slowed.is_sorted_by(|a, b| a < b), "{delays_us:?}");
    assert_eq!(options.write_delay(options.level0_slow_tables, 256).as_micros(), 5);
    assert_eq!(options.write_delay(options.level0_stop_tables, 64 << 20).as_secs(), 1, "no longer");
}

#[test]
fn pressure_rises_with_level_zero() {
    let options = CompactionOptions::default();
    assert_eq!(options.write_stall(0), WriteStall::None);
    assert_eq!(options.write_stall(options.level0_slow_tables), WriteStall::Slow);
    assert_eq!(options.write_stall(options.level0_stop_tables), WriteStall::Stop);
}

#[test]
fn a_compaction_takes_a_limited_number_of_the_oldest_tables() {
    let level0: Vec<TableMeta> =
        (1..=100).rev().map(|number| table_meta(number, "a", "z", 10)).collect();
    let picked_inputs = |options: &CompactionOptions| {
        let job = pick_job(std::slice::from_ref(&level0), &[], options).unwrap();
        assert_eq!((job.input_level, job.output_level), (0, 1));
        assert_eq!(job.is_trivial_move, job.inputs.len() == 1);
        job.inputs
    };
    assert_eq!(picked_inputs(&compaction_options()), Vec::from_iter(1..=16));
    // Reading a table needs at least one data block of memory.
    let options_with_memory_for = |table_count: u64| CompactionOptions {
        level0_inputs_memory_bytes_max: table_count << 12,
        ..compaction_options()
    };
    assert_eq!(picked_inputs(&options_with_memory_for(3)), [1, 2, 3]);
    assert_eq!(picked_inputs(&options_with_memory_for(0)), [1]);
}

#[test]
fn the_oldest_table_moves_down_if_a_merge_can_read_only_one() {
    let options = CompactionOptions {
        level0_inputs_memory_bytes_max: 0,
        small_table_bytes: 10,
        ..compaction_options()
    };
    let level0 = |bytes| vec![table_meta(2, "a", "z", bytes), table_meta(1, "a", "z", bytes)];
    let moved =
        CompactionJob { input_level: 0, output_level: 1, inputs: vec![1], is_trivial_move: true };
    assert_eq!(pick_job(&[level0(10)], &[], &options), Some(moved));
    assert_eq!(pick_job(&[level0(9)], &[], &options), None, "it would still be small on level 1");
}

#[test]
fn small_tables_above_a_large_one_are_merged_with_it_at_once() {
    let small = |number, first, last| table_meta(number, first, last, 30);
    let level1 =
        vec![small(1, "b", "b"), small(2, "d", "e"), small(3, "g", "i"), small(4, "x", "x")];
    let level2 = vec![table_meta(8, "a", "h", 450), table_meta(9, "w", "z", 450)];
    // Table 3 also covers keys between the tables of level 2.
    let merged = Some((1, vec![1, 2, 8], false));
    assert_eq!(pick_level_inputs_and_move(&[vec![], level1, level2], &[]), merged);
}

#[test]
fn a_full_level_one_is_emptied_before_a_very_late_level_zero() {
    let level0: Vec<TableMeta> =
        (1..=100).rev().map(|number| table_meta(number, "a", "z", 10)).collect();
    let levels = [level0, vec![table_meta(200, "a", "m", 1000), table_meta(201, "n", "z", 1000)]];
    assert_eq!(pick_level_inputs_and_move(&levels, &[]), Some((1, vec![200, 201], true)));
}

#[test]
fn small_tables_are_merged_on_level_zero_until_they_are_worth_moving_down() {
    let options = CompactionOptions { level1_bytes: 100_000_000, ..compaction_options() };
    let pick_output_level_and_inputs = |sizes: &[u64], level1_bytes: u64| {
        // The sizes are those from new to old.
        let numbers = (1..=sizes.len() as u32).rev();
        let level0 = numbers.zip(sizes).map(|(number, bytes)| table_meta(number, "a", "z", *bytes));
        let levels = [level0.collect(), vec![table_meta(99, "a", "z", level1_bytes)]];
        pick_job(&levels, &[], &options).map(|job| (job.output_level, job.inputs))
    };
    // Up to 16 times the new bytes are rewritten.
    assert_eq!(
        pick_output_level_and_inputs(&[10, 10, 10, 10], 640),
        Some((1, vec![1, 2, 3, 4, 99]))
    );
    assert_eq!(pick_output_level_and_inputs(&[10, 10, 10, 10], 641), Some((0, vec![1, 2, 3, 4])));
    // An older table is included if it is at most twice as large as the newer ones together.
    assert_eq!(pick_output_level_and_inputs(&[10, 10, 50, 140], 9000), Some((0, vec![1, 2, 3, 4])));
    assert_eq!(pick_output_level_and_inputs(&[10, 10, 50, 141], 9000), Some((0, vec![3, 4])));
    assert_eq!(
        pick_output_level_and_inputs(&[10, 21, 63], 9000),
        None,
        "each table is large enough for those above it"
    );
    // Writers must not be slowed by tables that stay on level 0.
    let growing: Vec<u64> = (0..12).map(|power| 3u64.pow(power)).collect();
    assert_eq!(pick_output_level_and_inputs(&growing[..11], 90_000_000), None);
    assert_eq!(pick_output_level_and_inputs(&growing, 90_000_000).map(|(level, _)| level), Some(1));
}

#[test]
fn small_tables_that_overlap_nothing_are_merged_before_they_move_down() {
    let options = CompactionOptions { small_table_bytes: 25, ..compaction_options() };
    let level0 = |bytes| {
        vec![
            table_meta(3, "x", "z", bytes),
            table_meta(2, "k", "m", bytes),
            table_meta(1, "a", "c", bytes),
        ]
    };
    let job = |bytes| pick_job(&[level0(bytes)], &[], &options).unwrap();
    let merged = CompactionJob {
        input_level: 0,
        output_level: 0,
        inputs: vec![1, 2, 3],
        is_trivial_move: false,
    };
    assert_eq!(job(10), merged);
    assert_eq!(job(25), CompactionJob { output_level: 1, is_trivial_move: true, ..merged });
}

#[test]
fn neighbouring_small_tables_of_a_deeper_level_are_merged_when_they_make_a_large_one() {
    let options = CompactionOptions { small_table_bytes: 25, ..compaction_options() };
    let small = |number, key| table_meta(number, key, key, 10);
    let level1 = vec![
        small(1, "b"),
        small(2, "d"),
        small(3, "f"),
        small(4, "h"),
        table_meta(5, "j", "k", 30),
    ];
    let merged = CompactionJob {
        input_level: 1,
        output_level: 1,
        inputs: vec![1, 2, 3],
        is_trivial_move: false,
    };
    let picked = |level0: &[TableMeta], busy: &[u32]| {
        pick_job(&[level0.to_vec(), level1.clone()], busy, &options)
    };
    assert_eq!(picked(&[], &[]), Some(merged.clone()));
    assert_eq!(picked(&[], &[5]), Some(merged.clone()));
    assert_eq!(picked(&[], &[2]), None, "tables on both sides of a busy one are not neighbours");
    // A table that is moving down between them would overlap the merged one.
    assert_eq!(picked(&[small(9, "c")], &[9]), None);
    assert_eq!(picked(&[small(9, "x")], &[9]), Some(merged));
}

#[test]
fn no_table_moves_between_two_that_are_being_merged() {
    let levels = [
        vec![table_meta(4, "e", "f", 10), table_meta(3, "c", "d", 10)],
        vec![table_meta(1, "a", "b", 10), table_meta(2, "g", "h", 10)],
    ];
    assert_eq!(pick_level_inputs_and_move(&levels, &[1, 2]), None);
    assert_eq!(pick_level_inputs_and_move(&levels, &[1]), Some((0, vec![3, 4], true)));
    assert_eq!(pick_level_inputs_and_move(&levels, &[2]), Some((0, vec![3, 4], true)));
}

#[test]
fn a_choice_compares_each_key_a_few_times_on_levels_of_10_000_tables() {
    let table = |number: u32, first: u32, last: u32| {
        table_meta(number, &format!("{first:06}"), &format!("{last:06}"), 10)
    };
    // Each table overlaps one table of the next level.
    let upper = (0..10_000).map(|index| table(index, 10 * index, 10 * index + 6)).collect();
    let lower =
        (0..10_000).map(|index| table(10_000 + index, 10 * index + 5, 10 * index + 8)).collect();
    let comparisons_before = key_comparison_count();
    assert_eq!(
        pick_level_inputs_and_move(&[vec![], upper, lower], &[]),
        Some((1, vec![0, 10_000], false))
    );
    let comparison_count = key_comparison_count() - comparisons_before;
    assert!(comparison_count < 50_000, "{comparison_count} comparisons for 20,000 tables");
}
