//! Lets a server believe that it runs on another machine: with more processors, or with less memory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// Rust asks this function for the number of processors.
const AFFINITY_SOURCE: &str = "\
#define _GNU_SOURCE
#include <sched.h>
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    for (int cpu = 0; cpu < PROCESSORS; cpu++) CPU_SET_S(cpu, size, set);
    return 0;
}
";

/// Builds a library for `LD_PRELOAD` in `folder`, with which a program sees `count` processors.
pub fn processors_library(folder: &Path, count: u32) -> PathBuf {
    let (source, library) = (folder.join("processors.c"), folder.join("processors.so"));
    fs::write(&source, AFFINITY_SOURCE).unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", &format!("-DPROCESSORS={count}"), "-o"]);
    assert!(compiler.arg(&library).arg(&source).status().unwrap().success());
    library
}

/// A control group with a limit on its memory. Dropping this removes it.
pub struct MemoryCap(PathBuf);

impl MemoryCap {
    /// Creates the group, in version 1 or 2 of the hierarchy.
    pub fn new(limit_mib: u64) -> MemoryCap {
        let (root, limit_file) = match Path::new("/sys/fs/cgroup/memory").is_dir() {
            true => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            false => ("/sys/fs/cgroup", "memory.max"),
        };
        static GROUP_COUNT: AtomicU32 = AtomicU32::new(0);
        let number = GROUP_COUNT.fetch_add(1, Ordering::Relaxed);
        let group = Path::new(root).join(format!("blockdb-test-{}-{number}", std::process::id()));
        fs::create_dir(&group).expect("this user may create a control group");
        let cap = MemoryCap(group);
        fs::write(cap.0.join(limit_file), (limit_mib << 20).to_string()).unwrap();
        cap
    }

    /// Moves a process into the group.
    pub fn add(&self, process_id: u32) {
        fs::write(self.0.join("cgroup.procs"), process_id.to_string()).unwrap();
    }
}

impl Drop for MemoryCap {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("remove {} yourself: {error}", self.0.display());
        }
    }
}
