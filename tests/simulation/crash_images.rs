//! Crash images of a disk: after a killed process, or after a power loss in one of several modes.

use std::fmt;
use std::str::FromStr;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};

use super::mix_seeds;

/// A kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SimCrash {
    /// The mode of the power loss. `None` if only the process is killed; then all written bytes remain.
    pub power_loss: Option<CrashMode>,
    /// Selects which unsynced data is lost.
    pub seed: u64,
}

/// The order in which the images of one moment are made. Modes that lose more data appear twice.
const MODE_CYCLE: [Option<CrashMode>; 8] = [
    Some(CrashMode::LostDirEntries),
    Some(CrashMode::LostSectors),
    None,
    Some(CrashMode::TornSector),
    Some(CrashMode::OrderedPrefix),
    Some(CrashMode::LostDirEntries),
    Some(CrashMode::LostSectors),
    Some(CrashMode::TornSector),
];

impl SimCrash {
    /// Returns `count` crashes of a moment. The start in the cycle of modes depends on the moment.
    pub fn variants_at_crash_point(
        seed: u64,
        crash_point_number: u64,
        count: u64,
    ) -> impl Iterator<Item = SimCrash> {
        (0..count).map(move |index| {
            let power_loss =
                MODE_CYCLE[((crash_point_number + index) % MODE_CYCLE.len() as u64) as usize];
            SimCrash { power_loss, seed: mix_seeds(mix_seeds(seed, crash_point_number), index) }
        })
    }

    /// Returns the disk after the crash.
    pub fn image_of(&self, disk: &SimDisk) -> SimDisk {
        match self.power_loss {
            None => disk.process_crash_image(),
            Some(mode) => disk.crash_image(mode, self.seed),
        }
    }
}

impl fmt::Display for SimCrash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.power_loss {
            None => write!(f, "kill:{}", self.seed),
            Some(mode) => write!(f, "{mode:?}:{}", self.seed),
        }
    }
}

impl FromStr for SimCrash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let syntax_error = || format!("a crash is kill:SEED or M0:SEED to M3:SEED, found {text:?}");
        let (mode, seed) = text.split_once(':').ok_or_else(syntax_error)?;
        let seed = seed.parse().map_err(|_| syntax_error())?;
        if mode == "kill" {
            return Ok(SimCrash { power_loss: None, seed });
        }
        let modes = CrashMode::WITH_RELIABLE_SYNC.into_iter();
        let power_loss_mode = modes
            .into_iter()
            .find(|known| format!("{known:?}") == mode)
            .ok_or_else(syntax_error)?;
        Ok(SimCrash { power_loss: Some(power_loss_mode), seed })
    }
}
