//! Keeps clusters of processes from disturbing each other.
//!
//! Three unoptimised nodes keep two processors busy. Next to a second cluster, their heartbeats arrive late, and they elect
//! a leader that the test does not expect.

use std::cell::OnceCell;
use std::fs::File;
use std::path::PathBuf;

thread_local! {
    /// The locked file. Each test has its own thread, so the lock is released when the test ends.
    static LOCK: OnceCell<File> = const { OnceCell::new() };
}

/// Waits until no other test runs a cluster, and keeps others waiting until the current thread ends. Further calls on this
/// thread return at once.
///
/// The lock works among the threads of `cargo test` and among processes. Under nextest, the group `clusters` in
/// `.config/nextest.toml` also keeps tests from starting only to wait here.
pub fn lock_exclusive_cluster_run() {
    LOCK.with(|lock| {
        lock.get_or_init(|| {
            let file = File::create(lock_path()).unwrap();
            file.lock().unwrap();
            file
        });
    });
}

/// The file is in the build folder of the test program, so other checkouts and users do not share it.
fn lock_path() -> PathBuf {
    std::env::current_exe().unwrap().with_file_name("clusters.lock")
}
