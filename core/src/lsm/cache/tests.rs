use std::ops::Range;

use super::*;

const MIB: u64 = 1 << 20;
const KINDS: [Kind; 5] = [Kind::Records, Kind::Frames, Kind::Tables, Kind::Tiles, Kind::Columns];

static ZEROS: [u8; MIB as usize] = [0; MIB as usize];

/// Reads pieces of one size, and inserts the missed ones. Returns the number of hits.
fn read(cache: &BlockCache, file: u64, offsets: impl Iterator<Item = u64>, bytes: u64) -> usize {
    let is_hit = |offset: &u64| {
        let is_hit = cache.get((file, *offset)).is_some();
        if !is_hit {
            cache.insert((file, *offset), ZEROS[..bytes as usize].into());
        }
        is_hit
    };
    offsets.filter(is_hit).count()
}

/// One offset below `count` for each number of `steps`, in a fixed order that looks random.
fn scattered(steps: Range<u64>, count: u64) -> impl Iterator<Item = u64> {
    steps.map(move |step| key::hash((key::hash((step, 1)), 2)) % count)
}

fn used(cache: &BlockCache, kind: Kind) -> u64 {
    cache.used(&cache.budget.lock())[kind as usize]
}

/// A cache that is full of frames.
fn filled(capacity: u64) -> BlockCache {
    let cache = BlockCache::new(capacity);
    read(&cache, cache.new_file_id(Kind::Frames), 0..capacity / 2048, 4096);
    cache
}

#[test]
fn a_key_has_the_kind_of_its_file() {
    let cache = BlockCache::new(MIB);
    assert_eq!(KINDS.map(|kind| Kind::of((cache.new_file_id(kind), u64::MAX))), KINDS);
}

#[test]
fn a_block_is_missed_again_unless_many_others_were_missed_since() {
    let cache = BlockCache::new(MIB);
    assert!(!cache.is_missed_again((1, 64), 10));
    assert!(cache.is_missed_again((1, 64), 10));
    for offset in 0..10 {
        cache.is_missed_again((2, offset), 10);
    }
    assert!(!cache.is_missed_again((1, 64), 10));
    for offset in 0..100_000 {
        cache.is_missed_again((2, offset), 10);
    }
    assert!(!cache.is_missed_again((1, 64), u32::MAX), "only recent misses are remembered");
}

#[test]
fn a_cache_has_room_until_it_is_full() {
    assert!(BlockCache::new(MIB).has_room());
    let cache = filled(MIB);
    assert!(!cache.has_room());
    cache.set_capacity(8 * MIB);
    assert!(cache.has_room());
}

#[test]
fn a_full_cache_admits_mainly_blocks_that_were_missed_twice() {
    let empty = BlockCache::new(MIB);
    assert!((0..1000).all(|offset| empty.is_wanted((1, offset))));
    let cache = filled(MIB);
    let taken = (0..10_000).filter(|offset| cache.is_wanted((3, *offset))).count();
    assert!((1000..1600).contains(&taken), "{taken}");
    cache.is_wanted((4, 0));
    assert!(cache.is_wanted((4, 0)));
}

#[test]
fn lent_memory_is_used_and_given_back() {
    let cache = BlockCache::new(16 * MIB);
    let fill = || {
        read(&cache, cache.new_file_id(Kind::Frames), 0..8000, 4096);
        cache.bytes() / MIB
    };
    assert!(fill() <= 16);
    cache.lend(9 * MIB - 1);
    assert!((22..=24).contains(&fill()), "eight of them, which are two steps");
    cache.lend(0);
    assert!(cache.bytes() <= 16 * MIB);
}

#[test]
fn a_smaller_cache_gets_less_lent_memory() {
    let cache = BlockCache::new(16 * MIB);
    cache.lend(8 * MIB);
    read(&cache, cache.new_file_id(Kind::Frames), 0..8000, 4096);
    cache.set_capacity(4 * MIB);
    assert!(cache.bytes() <= 6 * MIB);
}

#[test]
fn each_kind_can_fill_most_of_an_empty_cache_without_an_eviction() {
    for kind in KINDS {
        let cache = BlockCache::new(32 * MIB);
        let file = cache.new_file_id(kind);
        assert_eq!([(); 2].map(|()| read(&cache, file, 0..5000, 4096)), [0, 5000], "{kind:?}");
    }
}

#[test]
fn each_kind_takes_the_memory_of_frames_that_are_not_needed_any_more() {
    for kind in KINDS {
        let cache = filled(4 * MIB);
        let file = cache.new_file_id(kind);
        read(&cache, file, scattered(0..80_000, 2000), 1024);
        let hits = read(&cache, file, scattered(80_000..82_000, 2000), 1024);
        assert!(hits > 1900, "{kind:?}: {hits}");
    }
}

#[test]
fn memory_goes_to_the_kind_whose_misses_cost_more() {
    // Both kinds have pieces of the same size and number, which are read equally often.
    let cache = BlockCache::new(4 * MIB);
    let files = [Kind::Frames, Kind::Tiles].map(|kind| cache.new_file_id(kind));
    for round in 0..300 {
        for file in files {
            read(&cache, file, scattered(round * 100..round * 100 + 100, 3000), 1024);
        }
    }
    assert!(used(&cache, Kind::Tiles) > 2 * used(&cache, Kind::Frames), "{cache:?}");
}

#[test]
fn a_sweep_that_is_read_once_takes_no_memory_from_a_full_cache() {
    let cache = filled(16 * MIB);
    let before = used(&cache, Kind::Frames);
    read(&cache, cache.new_file_id(Kind::Columns), 0..500, 256 << 10);
    assert!(used(&cache, Kind::Frames) >= before / 16 * 15, "{cache:?}");
}

#[test]
fn the_largest_pieces_of_columns_enter_a_full_cache() {
    for (capacity, pieces) in [(128 * MIB, 15), (8 * MIB, 4)] {
        let cache = filled(capacity);
        let file = cache.new_file_id(Kind::Columns);
        let hits = [(); 20].map(|()| read(&cache, file, 0..pieces, MIB));
        assert_eq!(hits[19], pieces as usize, "{hits:?} of {cache:?}");
    }
}

#[test]
fn a_sweep_that_does_not_fit_keeps_a_part_and_is_replaced_by_the_next_one() {
    let cache = BlockCache::new(128 * MIB);
    let [old, new] = [(); 2].map(|()| cache.new_file_id(Kind::Columns));
    let hits = [(); 4].map(|()| read(&cache, old, 0..150, MIB));
    assert!(hits[1..].iter().all(|hits| *hits >= 120), "{hits:?}");
    assert_eq!([(); 3].map(|()| read(&cache, new, 0..100, MIB) / 100), [0, 0, 1]);
}

#[test]
fn the_indexes_of_tables_enter_a_cache_whose_memory_belongs_to_another_kind() {
    let cache = filled(32 * MIB);
    let file = cache.new_file_id(Kind::Tables);
    read(&cache, file, (0..5).cycle().take(500), 200_000);
    assert_eq!(read(&cache, file, 0..5, 200_000), 5, "{cache:?}");
}

#[test]
fn forgotten_files_leave_all_pools() {
    let cache = BlockCache::new(MIB);
    let [kept, forgotten] = [(); 2].map(|()| KINDS.map(|kind| cache.new_file_id(kind)));
    for file in kept.into_iter().chain(forgotten) {
        read(&cache, file, 0..3, 100);
    }
    cache.forget(&forgotten);
    assert_eq!(kept.map(|file| read(&cache, file, 0..3, 100)), [3; 5]);
    assert_eq!(forgotten.map(|file| read(&cache, file, 0..3, 100)), [0; 5]);
}

#[test]
fn threads_that_read_all_kinds_stay_within_a_changing_capacity() {
    let cache = BlockCache::new(4 * MIB);
    std::thread::scope(|scope| {
        for (kind, bytes) in KINDS.into_iter().zip([300, 4096, 30_000, 1000, 100_000]) {
            let (cache, file) = (&cache, cache.new_file_id(kind));
            scope.spawn(move || {
                for round in 0..100 {
                    read(
                        cache,
                        file,
                        scattered(round * 50..round * 50 + 50, 3 * MIB / bytes),
                        bytes,
                    );
                    assert!(cache.bytes() <= 4 * MIB, "{cache:?}");
                    cache.set_capacity((2 + round / 10 % 3) * MIB);
                }
            });
        }
    });
    for capacity in [MIB, 1000, 0] {
        cache.set_capacity(capacity);
        for kind in KINDS {
            read(&cache, cache.new_file_id(kind), scattered(0..300, 20), 10);
            assert!(cache.bytes() <= capacity, "{cache:?}");
        }
    }
}
