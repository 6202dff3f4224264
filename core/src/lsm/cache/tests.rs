use std::ops::Range;

use super::*;

const MIB: u64 = 1 << 20;
const KINDS: [CacheKind; 5] = [
    CacheKind::Records,
    CacheKind::Frames,
    CacheKind::Tables,
    CacheKind::Tiles,
    CacheKind::Columns,
];

static ZEROS: [u8; MIB as usize] = [0; MIB as usize];

/// Reads pieces of one size, and inserts the missed ones. Returns the number of hits.
fn read_counting_hits(
    cache: &BlockCache,
    file_id: u64,
    offsets: impl Iterator<Item = u64>,
    piece_bytes: u64,
) -> usize {
    let is_hit = |offset: &u64| {
        let is_hit = cache.get((file_id, *offset)).is_some();
        if !is_hit {
            cache.insert((file_id, *offset), ZEROS[..piece_bytes as usize].into());
        }
        is_hit
    };
    offsets.filter(is_hit).count()
}

/// One offset below `count` for each number of `steps`, in a fixed order that looks random.
fn pseudo_random_offsets(steps: Range<u64>, count: u64) -> impl Iterator<Item = u64> {
    steps.map(move |step| key::hash_cache_key((key::hash_cache_key((step, 1)), 2)) % count)
}

fn used_bytes(cache: &BlockCache, kind: CacheKind) -> u64 {
    cache.used_bytes(&cache.budget.lock())[kind as usize]
}

/// A cache that is full of frames.
fn full_cache(capacity: u64) -> BlockCache {
    let cache = BlockCache::new(capacity);
    read_counting_hits(&cache, cache.new_file_id(CacheKind::Frames), 0..capacity / 2048, 4096);
    cache
}

#[test]
fn a_key_has_the_kind_of_its_file() {
    let cache = BlockCache::new(MIB);
    assert_eq!(KINDS.map(|kind| CacheKind::from_key((cache.new_file_id(kind), u64::MAX))), KINDS);
}

#[test]
fn a_block_is_missed_again_unless_many_others_were_missed_since() {
    let cache = BlockCache::new(MIB);
    assert!(!cache.record_miss_and_check_repeat((1, 64), 10));
    assert!(cache.record_miss_and_check_repeat((1, 64), 10));
    for offset in 0..10 {
        cache.record_miss_and_check_repeat((2, offset), 10);
    }
    assert!(!cache.record_miss_and_check_repeat((1, 64), 10));
    for offset in 0..100_000 {
        cache.record_miss_and_check_repeat((2, offset), 10);
    }
    assert!(
        !cache.record_miss_and_check_repeat((1, 64), u32::MAX),
        "only recent misses are remembered"
    );
}

#[test]
fn a_cache_has_free_space_until_it_is_full() {
    assert!(BlockCache::new(MIB).has_free_space());
    let cache = full_cache(MIB);
    assert!(!cache.has_free_space());
    cache.set_capacity(8 * MIB);
    assert!(cache.has_free_space());
}

#[test]
fn a_full_cache_admits_mainly_blocks_that_were_missed_twice() {
    let empty = BlockCache::new(MIB);
    assert!((0..1000).all(|offset| empty.should_admit((1, offset))));
    let cache = full_cache(MIB);
    let admitted = (0..10_000).filter(|offset| cache.should_admit((3, *offset))).count();
    assert!((1000..1600).contains(&admitted), "{admitted}");
    cache.should_admit((4, 0));
    assert!(cache.should_admit((4, 0)));
}

#[test]
fn lent_memory_is_used_and_given_back() {
    let cache = BlockCache::new(16 * MIB);
    let fill = || {
        read_counting_hits(&cache, cache.new_file_id(CacheKind::Frames), 0..8000, 4096);
        cache.bytes() / MIB
    };
    assert!(fill() <= 16);
    // Lent memory is added to the capacity of the cache, in whole steps, until it is taken back.
    cache.set_lent_bytes(9 * MIB - 1);
    assert!((22..=24).contains(&fill()), "eight of them, which are two steps");
    cache.set_lent_bytes(0);
    assert!(cache.bytes() <= 16 * MIB);
}

#[test]
fn a_smaller_cache_gets_less_lent_memory() {
    let cache = BlockCache::new(16 * MIB);
    cache.set_lent_bytes(8 * MIB);
    read_counting_hits(&cache, cache.new_file_id(CacheKind::Frames), 0..8000, 4096);
    cache.set_capacity(4 * MIB);
    assert!(cache.bytes() <= 6 * MIB);
}

#[test]
fn each_kind_can_fill_most_of_an_empty_cache_without_an_eviction() {
    for kind in KINDS {
        let cache = BlockCache::new(32 * MIB);
        let file = cache.new_file_id(kind);
        assert_eq!(
            [(); 2].map(|()| read_counting_hits(&cache, file, 0..5000, 4096)),
            [0, 5000],
            "{kind:?}"
        );
    }
}

#[test]
fn each_kind_takes_the_memory_of_frames_that_are_not_needed_any_more() {
    for kind in KINDS {
        let cache = full_cache(4 * MIB);
        let file = cache.new_file_id(kind);
        read_counting_hits(&cache, file, pseudo_random_offsets(0..80_000, 2000), 1024);
        let hits =
            read_counting_hits(&cache, file, pseudo_random_offsets(80_000..82_000, 2000), 1024);
        assert!(hits > 1900, "{kind:?}: {hits}");
    }
}

#[test]
fn memory_goes_to_the_kind_whose_misses_cost_more() {
    // Both kinds have pieces of the same size and number, which are read equally often.
    let cache = BlockCache::new(4 * MIB);
    let files = [CacheKind::Frames, CacheKind::Tiles].map(|kind| cache.new_file_id(kind));
    for round in 0..300 {
        for file in files {
            read_counting_hits(
                &cache,
                file,
                pseudo_random_offsets(round * 100..round * 100 + 100, 3000),
                1024,
            );
        }
    }
    assert!(
        used_bytes(&cache, CacheKind::Tiles) > 2 * used_bytes(&cache, CacheKind::Frames),
        "{cache:?}"
    );
}

#[test]
fn a_sweep_that_is_read_once_takes_no_memory_from_a_full_cache() {
    let cache = full_cache(16 * MIB);
    let frame_bytes_before = used_bytes(&cache, CacheKind::Frames);
    read_counting_hits(&cache, cache.new_file_id(CacheKind::Columns), 0..500, 256 << 10);
    assert!(used_bytes(&cache, CacheKind::Frames) >= frame_bytes_before / 16 * 15, "{cache:?}");
}

#[test]
fn the_largest_pieces_of_columns_enter_a_full_cache() {
    for (capacity, piece_count) in [(128 * MIB, 15), (8 * MIB, 4)] {
        let cache = full_cache(capacity);
        let file = cache.new_file_id(CacheKind::Columns);
        let hits = [(); 20].map(|()| read_counting_hits(&cache, file, 0..piece_count, MIB));
        assert_eq!(hits[19], piece_count as usize, "{hits:?} of {cache:?}");
    }
}

#[test]
fn a_sweep_that_does_not_fit_keeps_a_part_and_is_replaced_by_the_next_one() {
    let cache = BlockCache::new(128 * MIB);
    let [old, new] = [(); 2].map(|()| cache.new_file_id(CacheKind::Columns));
    let hits = [(); 4].map(|()| read_counting_hits(&cache, old, 0..150, MIB));
    assert!(hits[1..].iter().all(|hits| *hits >= 120), "{hits:?}");
    assert_eq!([(); 3].map(|()| read_counting_hits(&cache, new, 0..100, MIB) / 100), [0, 0, 1]);
}

#[test]
fn the_indexes_of_tables_enter_a_cache_whose_memory_belongs_to_another_kind() {
    let cache = full_cache(32 * MIB);
    let file = cache.new_file_id(CacheKind::Tables);
    read_counting_hits(&cache, file, (0..5).cycle().take(500), 200_000);
    assert_eq!(read_counting_hits(&cache, file, 0..5, 200_000), 5, "{cache:?}");
}

#[test]
fn forgotten_files_leave_all_pools() {
    let cache = BlockCache::new(MIB);
    let [retained_files, evicted_files] =
        [(); 2].map(|()| KINDS.map(|kind| cache.new_file_id(kind)));
    for file in retained_files.into_iter().chain(evicted_files) {
        read_counting_hits(&cache, file, 0..3, 100);
    }
    cache.evict_files(&evicted_files);
    assert_eq!(retained_files.map(|file| read_counting_hits(&cache, file, 0..3, 100)), [3; 5]);
    assert_eq!(evicted_files.map(|file| read_counting_hits(&cache, file, 0..3, 100)), [0; 5]);
}

#[test]
fn threads_that_read_all_kinds_stay_within_a_changing_capacity() {
    let cache = BlockCache::new(4 * MIB);
    std::thread::scope(|scope| {
        for (kind, bytes) in KINDS.into_iter().zip([300, 4096, 30_000, 1000, 100_000]) {
            let (cache, file) = (&cache, cache.new_file_id(kind));
            scope.spawn(move || {
                for round in 0..100 {
                    read_counting_hits(
                        cache,
                        file,
                        pseudo_random_offsets(round * 50..round * 50 + 50, 3 * MIB / bytes),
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
            read_counting_hits(
                &cache,
                cache.new_file_id(kind),
                pseudo_random_offsets(0..300, 20),
                10,
            );
            assert!(cache.bytes() <= capacity, "{cache:?}");
        }
    }
}
