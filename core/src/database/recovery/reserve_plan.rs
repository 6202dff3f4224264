//! Decides whether a database has a disk reserve (`disk/reserve.rs`), and how large it is.

use std::path::Path;
use std::sync::Arc;

use crate::database::Options;
use crate::database::local_clients::ProcessKind;
use crate::disk::reserve::{DiskReserve, ReserveSizes, ReserveVfs};
use crate::error::Result;
use crate::shard::environment::Tuning;
use crate::wal::ZERO_FILL_BYTES_MAX;

/// No database runs on a smaller volume, so such a report is wrong.
const VOLUME_BYTES_MIN: u64 = 1 << 20;

/// Returns the options with a reserve for the folder `dir`, or `None` if it gets no new one. A server creates a reserve,
/// a command uses that of a stopped server, and a program has none. Further groups have that of group 0.
pub(in crate::database) fn add_reserve(dir: &Path, options: &Options) -> Result<Option<Options>> {
    let vfs = &options.host.vfs;
    if options.read_only || options.is_in_memory || options.parent_group.is_some() {
        return Ok(None);
    }
    match options.process_kind {
        ProcessKind::Server { .. } => {}
        ProcessKind::Command if DiskReserve::stored_bytes(vfs, dir)?.is_some() => {}
        ProcessKind::Command | ProcessKind::LibraryUser => return Ok(None),
    }
    // The folder may not exist yet. A volume of unknown size counts as a large one.
    let volume_bytes = dir.ancestors().find_map(|folder| vfs.volume_bytes(folder).ok()).flatten();
    let (tuning, sizes) =
        plan(&options.tuning, volume_bytes.filter(|bytes| *bytes >= VOLUME_BYTES_MIN));
    let reserve = Arc::new(DiskReserve::new(vfs.clone(), options.host.random.clone(), dir, sizes)?);
    let mut options = Options { tuning, disk_reserve: Some(reserve.clone()), ..options.clone() };
    options.host.vfs = Arc::new(ReserveVfs(reserve));
    Ok(Some(options))
}

/// Returns the sizes of the log and of the reserve. On a small volume, both are smaller.
fn plan(tuning: &Tuning, volume_bytes: Option<u64>) -> (Tuning, ReserveSizes) {
    let volume_part = |divisor: u64| volume_bytes.map_or(u64::MAX, |bytes| bytes / divisor);
    let log_segment_bytes = tuning.log_segment_bytes.min(volume_part(32));
    let log_bytes_max = tuning.log_bytes_max.min(volume_part(8));
    // An erasure copies a ledger segment, which ends with a whole block. Large ledgers have up to 32 times as large
    // segments, and these need a large volume.
    let rewrite_bytes = 2 * tuning.ledger_segment_bytes;
    let large_rewrite_bytes = volume_bytes.map_or(0, |bytes| bytes / 32).min(16 * rewrite_bytes);
    let sizes = ReserveSizes {
        // The last part of the reserve must hold the copy of a log segment.
        base_bytes: (log_segment_bytes.max(rewrite_bytes) / 2 * 5).min(volume_part(8)),
        free_bytes_min: rewrite_bytes.max(large_rewrite_bytes).min(volume_part(4)),
        log_growth_bytes: log_segment_bytes.min(ZERO_FILL_BYTES_MAX),
    };
    (Tuning { log_segment_bytes, log_bytes_max, ..tuning.clone() }, sizes)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_has_the_documented_sizes_and_holds_a_log_segment() {
        let cases = [
            // Memory, volume, reserve and free space, in MiB.
            (256, Some(32), 4, 8),
            (256, Some(256), 32, 16),
            (256, Some(1 << 10), 40, 32),
            (256, Some(1 << 20), 40, 256),
            (256, None, 40, 16),
            (8192, Some(1 << 20), 160, 256),
        ];
        for (memory_mb, volume_mb, base_mb, free_mb) in cases {
            let volume_bytes = volume_mb.map(|megabytes: u64| megabytes << 20);
            let (tuning, sizes) = plan(&Tuning::for_memory(memory_mb << 20), volume_bytes);
            assert_eq!((sizes.base_bytes >> 20, sizes.free_bytes_min >> 20), (base_mb, free_mb));
            assert!(tuning.log_segment_bytes < sizes.base_bytes / 16 * 7, "{volume_mb:?}");
        }
    }
}
