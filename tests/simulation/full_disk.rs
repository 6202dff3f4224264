//! A volume that some hundred records fill.

use blockdb::Tuning;
use blockdb::internals::host::simulated::SeededRng;

/// The capacity of the volume.
pub const VOLUME_BYTES: u64 = 6 << 20;
/// The file with which another program fills it.
pub const OTHER_FILE: &str = "/other";

/// Sizes that give a reserve file of 640 KiB.
pub fn small_volume_tuning() -> Tuning {
    Tuning {
        ledger_segment_bytes: 128 << 10,
        log_segment_bytes: 128 << 10,
        ..Tuning::for_memory(4 << 20)
    }
}

/// Returns 4 to 12 KB of text that LZ4 cannot shorten.
pub fn random_text(rng: &mut SeededRng) -> String {
    let word_count = 250 + rng.next_below(500);
    (0..word_count).map(|_| format!("{:016x}", rng.next_u64())).collect()
}
