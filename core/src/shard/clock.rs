//! Connects a shard with its trusted time (`host/trusted_clock.rs`). It stores a distrusted clock jump in the restart point,
//! and passes on the clock readings of a cluster.

use crate::disk::FileAccess;
use crate::disk::if_exists::if_exists;
use crate::error::{IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::ArcSwap;
use crate::host::trusted_clock::{ClockDoubtRecord, TrustedTimes};
use crate::limits::CLOCK_SKEW_MS_MAX;
use crate::shard::Shard;
use crate::shard::background::sealer::Sealer;
use crate::shard::environment::ShardEnv;
use crate::shard::state::ShardState;

/// The file with the last reading of the monotonic clock. Only databases in apps have it. It needs no sync,
/// because it is only valid until the machine is started again.
pub(crate) const CLOCK_FILE: &str = "CLOCK";

impl ShardEnv {
    /// Lets commit times continue from the last opening. Returns how far they are ahead of the clock, in milliseconds.
    pub(crate) fn resume_clock(&self) -> Result<i64> {
        let path = self.dir.join(CLOCK_FILE);
        match self.read_file(&path)? {
            Some(saved) => self.commit_clock.resume(&String::from_utf8_lossy(&saved)),
            None => drop(self.host.vfs.create(&path, false).during("create", &path)?),
        }
        self.save_clock()?;
        Ok(self.commit_clock.now_us().saturating_sub(self.host.clock.wall_us()) / 1_000)
    }

    /// Updates [`CLOCK_FILE`], if the database has it.
    fn save_clock(&self) -> Result<()> {
        let path = self.dir.join(CLOCK_FILE);
        let file =
            if_exists(self.host.vfs.open(&path, FileAccess::ReadWrite)).during("open", &path)?;
        let Some((file, encoded_reading)) = file.zip(self.commit_clock.encode_reading()) else {
            return Ok(());
        };
        let write_result = file.write_all_at(encoded_reading.as_bytes(), 0);
        write_result
            .and_then(|()| file.set_len(encoded_reading.len() as u64))
            .during("write", &path)
    }

    /// The clock record for a restart point or a backup whose last commit has this time.
    pub(crate) fn clock_record(&self, last_commit_us: i64) -> Option<ClockDoubtRecord> {
        let record = self.trusted_clock.record_to_store(last_commit_us, self.commit_clock.now_us());
        record.filter(|_| !seeded_bug!("clock_doubt_forgotten"))
    }
}

/// Compares the machine's clock with the last run and with the other nodes, and decides which times are trusted.
pub struct ClockGuard<'a> {
    /// Has the machine's clock, the steady clock and the trusted one.
    env: &'a ShardEnv,
    /// The published state of the shard. Only the time of its last commit is read here.
    state: &'a ArcSwap<ShardState>,
    /// Its restart point stores a distrusted clock jump.
    sealer: &'a Sealer,
}

impl Shard {
    /// Returns the guard of the clock.
    pub fn clock_guard(&self) -> ClockGuard<'_> {
        ClockGuard { env: &self.env, state: &self.state, sealer: &self.sealer }
    }
}

impl ClockGuard<'_> {
    /// Compares the clock with the last run, and stores a distrusted jump. Must be called before the first commit.
    pub(crate) fn check_for_jump_at_open(&self) -> Result<()> {
        let stored = self.sealer.lock().clock_record;
        self.env.trusted_clock.check_gap_at_open(
            stored,
            self.state.load().last_time_us,
            self.env.commit_clock.now_us(),
        );
        if self.env.read_only { Ok(()) } else { self.store_clock_record() }
    }

    /// Trusts the clock of this machine again, and lets commit times follow it at once. Does nothing if the clocks of
    /// a cluster decide.
    pub(crate) fn trust_local_clock(&self) -> Result<()> {
        if self.env.trusted_clock.uses_cluster_time() {
            return Ok(());
        }
        self.env.commit_clock.reset_to_wall();
        self.env.trusted_clock.trust_local_clock();
        self.env.save_clock()?;
        self.store_clock_record()
    }

    fn store_clock_record(&self) -> Result<()> {
        let env = self.env;
        let clock_record = env.clock_record(self.state.load().last_time_us);
        let mut restart_point = self.sealer.lock();
        if restart_point.clock_record != clock_record {
            restart_point.update(env, |next| next.clock_record = clock_record)?;
        }
        Ok(())
    }

    /// Records the wall times of the voters that have responded, including this node if it votes. If most of the
    /// `voter_count` voters agree and the local clock differs, commit times follow the majority.
    pub fn record_voter_clocks(&self, times_us: &[i64], voter_count: usize) {
        let Some(time_us) = self.env.trusted_clock.update_voter_times(times_us, voter_count) else {
            return;
        };
        let offset_us = time_us.saturating_sub(self.env.host.clock.wall_us());
        let is_wrong = offset_us.saturating_abs() > CLOCK_SKEW_MS_MAX * 1_000;
        self.env.commit_clock.set_offset(if is_wrong { offset_us } else { 0 });
    }

    /// The times by which records may be destroyed. `None` on a replica that does not know the clocks of the others
    /// yet.
    pub fn trusted_times(&self) -> Option<TrustedTimes> {
        self.env.trusted_clock.times(self.env.commit_clock.now_us())
    }

    /// Returns by how many milliseconds the time of a commit made now would be ahead of the machine's clock. The value
    /// is negative if the clock has jumped forward and the database did not follow.
    pub fn commit_time_ahead_ms(&self) -> i64 {
        let next_us =
            self.env.commit_clock.now_us().max(self.state.load().last_time_us.saturating_add(1));
        next_us.saturating_sub(self.env.host.clock.wall_us()) / 1_000
    }
}
