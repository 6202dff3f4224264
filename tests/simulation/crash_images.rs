//! Crash images of a disk: after a killed process, or after a power loss in one of several modes.

use std::fmt;
use std::str::FromStr;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};

use super::mix_seeds;

/// A kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    /// The mode of the power loss. `None` if only the process is killed; then all written bytes remain.
    pub power_loss: Option<CrashMode>,
    /// Selects which unsynced data is lost.
    pub seed: u64,
}

/// The order in which the images of one moment are made. Modes that lose more data appear twice.
const MODE_CYCLE: [Option<CrashMode>; 8] = [
    Some(CrashMode::M3),
    Some(CrashMode::M1),
    None,
    Some(CrashMode::M2),
    Some(CrashMode::M0),
    Some(CrashMode::M3),
    Some(CrashMode::M1),
    Some(CrashMode::M2),
];

impl Crash {
    /// Returns `count` crashes of a moment. The start in the cycle of modes depends on the moment.
    pub fn plan(seed: u64, moment: u64, count: u64) -> impl Iterator<Item = Crash> {
        (0..count).map(move |index| {
            let power_loss = MODE_CYCLE[((moment + index) % MODE_CYCLE.len() as u64) as usize];
            Crash { power_loss, seed: mix_seeds(mix_seeds(seed, moment), index) }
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

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.power_loss {
            None => write!(f, "kill:{}", self.seed),
            Some(mode) => write!(f, "{mode:?}:{}", self.seed),
        }
    }
}

impl FromStr for Crash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let syntax_error = || format!("a crash is kill:SEED or M0:SEED to M3:SEED, found {text:?}");
        let (mode, seed) = text.split_once(':').ok_or_else(syntax_error)?;
        let seed = seed.parse().map_err(|_| syntax_error())?;
        if mode == "kill" {
            return Ok(Crash { power_loss: None, seed });
        }
        let modes = CrashMode::HONEST.into_iter();
        let power = modes
            .into_iter()
            .find(|known| format!("{known:?}") == mode)
            .ok_or_else(syntax_error)?;
        Ok(Crash { power_loss: Some(power), seed })
    }
}
