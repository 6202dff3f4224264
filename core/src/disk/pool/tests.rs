//! Tests of the pool on real files, with a file system that counts opened files.

use std::path::PathBuf;
use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::disk::real::RealVfs;
use crate::disk::{DirEntry, VfsLock};
use crate::error::Code;

#[derive(Debug, Default)]
struct CountingVfs {
    open_calls: AtomicUsize,
    /// Number of opens that will fail with `EMFILE`.
    opens_to_fail: AtomicUsize,
}

impl Vfs for CountingVfs {
    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        self.open_calls.fetch_add(1, Ordering::SeqCst);
        // Give the other threads of the test time to arrive.
        std::thread::yield_now();
        let decrement = |remaining: usize| remaining.checked_sub(1);
        if self.opens_to_fail.try_update(Ordering::SeqCst, Ordering::SeqCst, decrement).is_ok() {
            return Err(io::Error::from_raw_os_error(OUT_OF_HANDLES_CODES[0]));
        }
        RealVfs.open(path, access)
    }
    fn create(&self, path: &Path, private: bool) -> io::Result<Arc<dyn VfsFile>> {
        RealVfs.create(path, private)
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealVfs.create_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealVfs.sync_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealVfs.rename(from, to)
    }
    fn unlink(&self, path: &Path) -> io::Result<()> {
        RealVfs.unlink(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        RealVfs.remove_dir(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        RealVfs.list(path)
    }
    fn lock(&self, path: &Path, holder_text: &str) -> io::Result<Box<dyn VfsLock>> {
        RealVfs.lock(path, holder_text)
    }
    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        RealVfs.is_locked(path)
    }
    fn free_bytes(&self, path: &Path) -> io::Result<Option<u64>> {
        RealVfs.free_bytes(path)
    }
}

struct Fixture {
    _dir: tempfile::TempDir,
    vfs: Arc<CountingVfs>,
    pool: FilePool,
    paths: Vec<PathBuf>,
}

/// A pool of `capacity` for `file_count` files. Each file contains one byte, its number.
fn new_fixture(capacity: usize, file_count: u8) -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let paths: Vec<_> = (0..file_count).map(|number| dir.path().join(number.to_string())).collect();
    for (number, path) in paths.iter().enumerate() {
        RealVfs.create(path, false).unwrap().write_all_at(&[number as u8], 0).unwrap();
    }
    let vfs = Arc::new(CountingVfs::default());
    let pool = FilePool::new(vfs.clone(), capacity);
    Fixture { _dir: dir, vfs, pool, paths }
}

impl Fixture {
    fn read(&self, file_number: usize) {
        let file = self.pool.get(&self.paths[file_number], FileAccess::Read).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, 0).unwrap();
        assert_eq!(usize::from(byte[0]), file_number);
    }

    fn open_call_count(&self) -> usize {
        self.vfs.open_calls.load(Ordering::SeqCst)
    }
}

#[test]
fn a_file_is_opened_once_and_then_served_from_the_pool() {
    let fixture = new_fixture(4, 1);
    (0..10).for_each(|_| fixture.read(0));
    assert_eq!((fixture.open_call_count(), fixture.pool.open_count()), (1, 1));
}

#[test]
fn a_non_blocking_read_uses_open_files_and_opens_none() {
    let fixture = new_fixture(4, 1);
    let get = |access| {
        non_blocking::try_non_blocking(|| fixture.pool.get(&fixture.paths[0], access).is_ok())
    };
    assert_eq!((get(FileAccess::Read), fixture.open_call_count()), (None, 0));
    // The caller repeats the read on a thread that may wait.
    fixture.read(0);
    assert_eq!((get(FileAccess::Read), fixture.open_call_count()), (Some(true), 1));
    assert_eq!((get(FileAccess::ReadWrite), fixture.open_call_count()), (None, 1));
}

/// Only Linux reports whether data is in memory, and not for all file systems.
#[cfg(target_os = "linux")]
#[test]
#[allow(clippy::disallowed_methods, reason = "the test asks the system what it supports")]
fn a_non_blocking_read_does_not_wait_for_the_disk() {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};

    let fixture = new_fixture(4, 1);
    let file = fixture.pool.get(&fixture.paths[0], FileAccess::ReadWrite).unwrap();
    // The system only evicts pages that are written, and that are not being read.
    file.sync_data().unwrap();
    let evict_from_page_cache = || {
        fixture.read(0);
        file.drop_cache();
    };
    let std_file = std::fs::File::open(&fixture.paths[0]).unwrap();
    let does_read_need_disk = |_| {
        evict_from_page_cache();
        let mut byte = [0];
        let buffers = &mut [io::IoSliceMut::new(&mut byte)];
        preadv2(&std_file, buffers, 0, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN)
    };
    if !(0..5).all(does_read_need_disk) {
        // The folder is in memory, or its file system does not support the flag.
        return;
    }
    // The system may keep a page, or load it at once, so one refusal is enough.
    let would_block = |_| {
        evict_from_page_cache();
        non_blocking::try_non_blocking(|| file.read_exact_at(&mut [0], 0)).is_none()
    };
    assert!((0..100).any(would_block));
}

#[test]
fn the_least_recently_used_idle_handle_is_closed_first() {
    let fixture = new_fixture(2, 3);
    [0, 1, 0, 2].into_iter().for_each(|number| fixture.read(number));
    assert_eq!((fixture.open_call_count(), fixture.pool.open_count()), (3, 2));
    fixture.read(0);
    assert_eq!(fixture.open_call_count(), 3, "file 0 was used after file 1 and stays open");
    fixture.read(1);
    assert_eq!(fixture.open_call_count(), 4);
}

#[test]
fn handles_in_use_are_kept_and_counted_beyond_the_capacity() {
    let fixture = new_fixture(2, 4);
    let open_handles: Vec<_> = fixture
        .paths
        .iter()
        .map(|path| fixture.pool.get(path, FileAccess::Read).unwrap())
        .collect();
    assert_eq!(fixture.pool.open_count(), 4);
    (0..4).for_each(|number| fixture.read(number));
    assert_eq!(fixture.open_call_count(), 4);
    drop(open_handles);
    fixture.pool.evict(&fixture.paths[3]);
    fixture.read(3);
    assert_eq!(fixture.pool.open_count(), 2, "the next miss shrinks the pool");
}

#[test]
fn a_handle_for_writing_serves_readers_and_replaces_one_for_reading() {
    let fixture = new_fixture(4, 1);
    let path = &fixture.paths[0];
    let reader = fixture.pool.get(path, FileAccess::Read).unwrap();
    assert!(reader.write_all_at(b"x", 0).is_err());
    let writer = fixture.pool.get(path, FileAccess::ReadWrite).unwrap();
    writer.write_all_at(&[0], 0).unwrap();
    assert_eq!(fixture.pool.open_count(), 2, "the reader's handle lives while it is held");
    drop(reader);
    assert_eq!(fixture.pool.open_count(), 1);
    fixture.read(0);
    assert_eq!(fixture.open_call_count(), 2);
}

#[test]
fn a_created_file_is_in_the_pool_for_writing() {
    let fixture = new_fixture(4, 1);
    let path = fixture.paths[0].with_file_name("new");
    fixture.pool.create(&path, true).unwrap().write_all_at(b"new", 0).unwrap();
    let mut text = [0; 3];
    let file = fixture.pool.get(&path, FileAccess::ReadWrite).unwrap();
    file.read_exact_at(&mut text, 0).unwrap();
    assert_eq!((&text, fixture.open_call_count()), (b"new", 0));
    let error = fixture.pool.create(&path, true).unwrap_err();
    assert_eq!(error.code(), Code::StorageFailed);
}

#[test]
fn an_evicted_path_is_opened_again() {
    let fixture = new_fixture(4, 2);
    fixture.read(0);
    let old = fixture.pool.get(&fixture.paths[0], FileAccess::Read).unwrap();
    fixture.pool.evict(&fixture.paths[0]);
    RealVfs.rename(&fixture.paths[1], &fixture.paths[0]).unwrap();
    let mut byte = [0];
    let new = fixture.pool.get(&fixture.paths[0], FileAccess::Read).unwrap();
    new.read_exact_at(&mut byte, 0).unwrap();
    assert_eq!(byte, [1]);
    old.read_exact_at(&mut byte, 0).unwrap();
    assert_eq!(byte, [0]);
    assert_eq!(fixture.pool.open_count(), 2);
}

#[test]
fn a_missing_file_is_a_storage_error_that_names_it() {
    let fixture = new_fixture(4, 1);
    let path = fixture.paths[0].with_file_name("missing");
    let error = fixture.pool.get(&path, FileAccess::Read).unwrap_err();
    assert_eq!(error.code(), Code::StorageFailed);
    assert_eq!(error.file_and_offset(), Some((path.as_path(), None)));
    assert_eq!(fixture.pool.open_count(), 0, "a failed open is not counted");
}

#[test]
fn a_process_without_free_handles_closes_idle_ones_and_continues() {
    let fixture = new_fixture(8, 3);
    fixture.read(0);
    fixture.read(1);
    fixture.vfs.opens_to_fail.store(1, Ordering::SeqCst);
    fixture.read(2);
    assert_eq!(fixture.pool.open_count(), 1);
    fixture.vfs.opens_to_fail.store(2, Ordering::SeqCst);
    assert!(fixture.pool.get(&fixture.paths[0], FileAccess::Read).is_err());
    fixture.read(0);
}

#[test]
fn racing_threads_open_a_file_once() {
    let fixture = new_fixture(8, 4);
    let barrier = Barrier::new(4);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                barrier.wait();
                (0..4).for_each(|number| fixture.read(number));
            });
        }
    });
    assert_eq!(fixture.open_call_count(), 4);
}

#[test]
fn the_bound_holds_while_threads_use_more_files_than_it() {
    let fixture = new_fixture(4, 32);
    std::thread::scope(|scope| {
        for thread in 0..4_usize {
            let fixture = &fixture;
            scope.spawn(move || {
                for round in 0..500 {
                    let number = (round * 7 + thread * 5) % 32;
                    fixture.read(number);
                    if round % 50 == 0 {
                        fixture.pool.evict(&fixture.paths[number]);
                    }
                    // Each of the other threads may hold or open one more handle.
                    assert!(fixture.pool.open_count() <= 4 + 2 * 4);
                }
            });
        }
    });
    fixture.pool.evict(&fixture.paths[0]);
    fixture.read(0);
    assert!(fixture.pool.open_count() <= 4);
}

#[test]
fn eviction_waits_for_a_running_open() {
    let fixture = new_fixture(4, 1);
    std::thread::scope(|scope| {
        let reader_thread = scope.spawn(|| (0..200).for_each(|_| fixture.read(0)));
        while !reader_thread.is_finished() {
            fixture.pool.evict(&fixture.paths[0]);
        }
    });
    fixture.pool.evict(&fixture.paths[0]);
    assert_eq!(fixture.pool.open_count(), 0);
}

#[test]
fn pools_with_a_common_limit_share_its_handles() {
    let fixtures = [new_fixture(1, 8), new_fixture(1, 8)];
    let shared = Arc::new(SharedFileLimit::new(6));
    let pools = fixtures.each_ref().map(|fixture| shared.new_pool(fixture.vfs.clone()));
    let read = |pool_index: usize, number: usize| {
        drop(pools[pool_index].get(&fixtures[pool_index].paths[number], FileAccess::Read).unwrap());
        let open_counts = pools.each_ref().map(|pool| pool.open_count());
        assert!(open_counts[0] + open_counts[1] <= 6, "{open_counts:?}");
        open_counts
    };
    for number in 0..5 {
        read(0, number);
    }
    assert_eq!(read(0, 5), [6, 0]);
    assert_eq!(read(1, 0), [5, 1], "the pool with more files closes one");
    for number in 0..8 {
        read(number % 2, number);
    }
}
