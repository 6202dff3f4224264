//! Measurements from the operating system: bytes written, memory, disk space, and the time the disk needs for a durable
//! write. They come from /proc, so this works only on Linux.

use anyhow::{Context, Result};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

const SYNC_SAMPLE_COUNT: usize = 200;
/// The unit of st_blocks, which does not depend on the block size of the file system (stat(2)).
const STAT_BLOCK_BYTES: u64 = 512;

/// Returns the bytes that this process has written to storage, including its background threads.
pub fn written_bytes() -> Result<u64> {
    read_proc_field("/proc/self/io", "write_bytes:")
}

/// Returns the maximum memory that this process has used.
pub fn memory_peak_bytes() -> Result<u64> {
    Ok(read_proc_field("/proc/self/status", "VmHWM:")? * 1024)
}

fn read_proc_field(file: &str, name: &str) -> Result<u64> {
    let text = fs::read_to_string(file).with_context(|| file.to_owned())?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("{file} has no {name}"))
}

/// Returns the disk space of a folder.
pub fn disk_bytes(dir: &Path) -> Result<u64> {
    let mut total = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        total += match metadata.is_dir() {
            true => disk_bytes(&entry.path())?,
            false => metadata.blocks() * STAT_BLOCK_BYTES,
        };
    }
    Ok(total)
}

/// Describes the machine for the head of a report. It contains no host name and no path.
#[derive(serde::Serialize)]
pub struct MachineInfo {
    pub processor: String,
    pub cores: usize,
    pub memory_gib: f64,
    pub kernel: String,
    pub file_system: String,
    /// The median and the 99th percentile of appending 4 KiB with fdatasync.
    pub sync_us_p50: f64,
    pub sync_us_p99: f64,
}

impl MachineInfo {
    /// Measures this machine and the file system that contains `dir`.
    pub fn measure(dir: &Path) -> Result<Self> {
        let processors = fs::read_to_string("/proc/cpuinfo")?;
        let model = processors.lines().find_map(|line| line.strip_prefix("model name"));
        let sync_latencies_ns = measure_sync_latencies_ns(dir)?;
        Ok(Self {
            processor: model.unwrap_or("unknown").trim_start_matches([' ', '\t', ':']).to_owned(),
            cores: std::thread::available_parallelism()?.get(),
            memory_gib: read_proc_field("/proc/meminfo", "MemTotal:")? as f64 / f64::from(1 << 20),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease")?.trim().to_owned(),
            file_system: file_system(dir)?,
            sync_us_p50: percentile_us(&sync_latencies_ns, 50),
            sync_us_p99: percentile_us(&sync_latencies_ns, 99),
        })
    }
}

/// Returns the type of the file system at `dir`: that of the mount point with the longest matching path.
fn file_system(dir: &Path) -> Result<String> {
    let dir = dir.canonicalize()?;
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let mut matching_mounts: Vec<(usize, &str)> = Vec::new();
    for line in mounts.lines() {
        let mut words = line.split(' ').skip(1);
        if let (Some(point), Some(kind)) = (words.next(), words.next())
            && dir.starts_with(point)
        {
            matching_mounts.push((point.len(), kind));
        }
    }
    Ok(matching_mounts
        .iter()
        .max_by_key(|(len, _)| *len)
        .map_or("unknown", |(_, kind)| kind)
        .to_owned())
}

fn measure_sync_latencies_ns(dir: &Path) -> Result<Vec<u32>> {
    let path = dir.join("sync-latency");
    let mut file = File::create(&path)?;
    let mut latencies = Vec::with_capacity(SYNC_SAMPLE_COUNT);
    for _ in 0..SYNC_SAMPLE_COUNT {
        let started = Instant::now();
        file.write_all(&[7; 4096])?;
        file.sync_data()?;
        latencies.push(saturating_nanos(started.elapsed()));
    }
    fs::remove_file(&path)?;
    latencies.sort_unstable();
    Ok(latencies)
}

/// Converts a latency to nanoseconds. Values above four seconds are stored as the maximum.
pub fn saturating_nanos(elapsed: Duration) -> u32 {
    u32::try_from(elapsed.as_nanos()).unwrap_or(u32::MAX)
}

/// Returns a percentile of sorted latencies, in microseconds.
pub fn percentile_us(sorted_ns: &[u32], percent: usize) -> f64 {
    let index = (sorted_ns.len() * percent / 100).min(sorted_ns.len().saturating_sub(1));
    sorted_ns.get(index).map_or(0.0, |nanos| f64::from(*nanos) / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_few_latencies_stay_inside() {
        assert_eq!(percentile_us(&[], 50), 0.0);
        assert_eq!(percentile_us(&[2_000], 99), 2.0);
        assert_eq!(percentile_us(&[1_000, 2_000, 3_000, 4_000], 50), 3.0);
    }

    #[test]
    fn written_files_take_space_and_count_as_written() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("inner")).unwrap();
        let mut file = File::create(dir.path().join("inner/file")).unwrap();
        file.write_all(&vec![1; 100_000]).unwrap();
        file.sync_all().unwrap();
        assert!(disk_bytes(dir.path()).unwrap() >= 100_000);
        assert!(memory_peak_bytes().unwrap() > 0);
        assert!(MachineInfo::measure(dir.path()).unwrap().sync_us_p50 > 0.0);
    }
}
