//! Wall time that does not jump: the source of commit times. It starts at the machine's wall clock and
//! then runs with the monotonic clock. Differences from the wall clock are corrected slowly.
//!
//! A wall clock can be set to a wrong date while a database is open. Commit times never go back, so one
//! record with a time in the future would date all later ones, too. A running process can notice such a
//! jump, because the monotonic clock does not take part in it.
//!
//! ```text
//!   wall clock ──── difference ───▶ correction, at most what the credit allows ──┐
//!                                      ▲ grows with time, 1/20                    ▼
//!   monotonic clock, sleep included ───┴───────────────────────────────────────▶ now_us
//! ```

use std::sync::Arc;

use super::Clock;
use crate::host::sync::Mutex;
use crate::limits::{CLOCK_CORRECTION_DIVISOR, CLOCK_SKEW_MS_MAX, CLOCK_STEP_MS_MAX};

const IMMEDIATE_CORRECTION_US_MAX: i64 = CLOCK_STEP_MS_MAX * 1_000;

/// The time of a process that does not follow jumps of its machine's clock.
#[derive(Debug)]
pub struct SlewedClock {
    /// The clock of the machine, whose wall time may jump.
    clock: Arc<dyn Clock>,
    /// Each call of `now_us` replaces it. The clock is read under this lock, so that the readings
    /// are in order.
    last_reading: Mutex<ClockReading>,
}

/// The last reading of the clock, guarded by `SlewedClock::last_reading`.
#[derive(Debug)]
struct ClockReading {
    /// The slewed time of this reading, since the Unix epoch.
    time_us: i64,
    /// The value of `Clock::elapsed_with_sleep_us` at this reading.
    elapsed_us: u64,
    /// Time that passed and was not yet used for corrections: each microsecond of correction costs
    /// [`CLOCK_CORRECTION_DIVISOR`] of it.
    credit_us: i64,
    /// What is added to the wall clock, because the other nodes of a cluster agree on another time.
    offset_us: i64,
}

impl SlewedClock {
    /// Starts at the time that `clock` shows now.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let last = ClockReading {
            time_us: clock.wall_us(),
            elapsed_us: clock.elapsed_with_sleep_us(),
            credit_us: IMMEDIATE_CORRECTION_US_MAX * CLOCK_CORRECTION_DIVISOR,
            offset_us: 0,
        };
        SlewedClock { clock, last_reading: Mutex::new(last) }
    }

    /// Continues at the time that the wall clock shows now, because a user has confirmed it.
    pub fn reset_to_wall(&self) {
        self.jump_to_wall(&mut self.last_reading.lock(), 0);
    }

    /// The current reading as a line for [`SlewedClock::resume`]. `None` if no later one could be compared with it.
    pub fn encode_reading(&self) -> Option<String> {
        self.now_us();
        let boot_id = self.clock.boot_id()?;
        let last = self.last_reading.lock();
        Some(format!("{boot_id} {:020} {:020}\n", last.time_us, last.elapsed_us))
    }

    /// Continues from an earlier reading, as if this clock had run since. Ignores one from before the machine was
    /// started, and one that a crash has left incomplete.
    pub fn resume(&self, saved: &str) {
        let parse_reading = || {
            let numbers = saved.strip_prefix(&self.clock.boot_id()?)?.strip_suffix('\n')?;
            let (time_us, elapsed_us) = numbers.trim_start().split_once(' ')?;
            Some((time_us.parse().ok()?, elapsed_us.parse().ok()?))
        };
        if let Some(reading) = parse_reading()
            .filter(|(_, saved_elapsed_us)| *saved_elapsed_us <= self.clock.elapsed_with_sleep_us())
        {
            let mut last = self.last_reading.lock();
            (last.time_us, last.elapsed_us) = reading;
        }
    }

    /// Follows the wall clock plus `offset_us` from now on. A large change of the offset is followed at once.
    pub fn set_offset(&self, offset_us: i64) {
        let mut last = self.last_reading.lock();
        match offset_us.abs_diff(last.offset_us) > CLOCK_SKEW_MS_MAX.unsigned_abs() * 1_000 {
            true => self.jump_to_wall(&mut last, offset_us),
            false => last.offset_us = offset_us,
        }
    }

    fn jump_to_wall(&self, last: &mut ClockReading, offset_us: i64) {
        last.time_us = self.clock.wall_us().saturating_add(offset_us);
        last.elapsed_us = self.clock.elapsed_with_sleep_us();
        last.offset_us = offset_us;
    }

    /// Microseconds since the Unix epoch. By itself, it goes back by [`CLOCK_STEP_MS_MAX`] at most.
    pub fn now_us(&self) -> i64 {
        let mut last = self.last_reading.lock();
        let offset_us = last.offset_us;
        let wall_us = self.clock.wall_us().saturating_add(offset_us);
        let elapsed_us = self.clock.elapsed_with_sleep_us();
        let passed_us = i64::try_from(elapsed_us.saturating_sub(last.elapsed_us)).unwrap_or(0);
        let expected_us = last.time_us.saturating_add(passed_us);
        let credit_us = last.credit_us.saturating_add(passed_us);
        let allowed_us = credit_us / CLOCK_CORRECTION_DIVISOR;
        let correction_us = wall_us.saturating_sub(expected_us).clamp(-allowed_us, allowed_us);
        let spent_us = correction_us.abs() * CLOCK_CORRECTION_DIVISOR;
        *last = ClockReading {
            time_us: expected_us + correction_us,
            elapsed_us,
            offset_us,
            // An idle hour must not allow a jump of minutes later on.
            credit_us: (credit_us - spent_us)
                .min(IMMEDIATE_CORRECTION_US_MAX * CLOCK_CORRECTION_DIVISOR),
        };
        last.time_us
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::host::simulated::SimClock;

    const START_US: i64 = 1_790_000_000_000_000;
    const MINUTE_US: u64 = 60_000_000;
    const TEN_YEARS_US: i64 = 315_360_000_000_000;

    fn new_clocks() -> (SimClock, SlewedClock) {
        let clock = SimClock::new(START_US);
        let slewed = SlewedClock::new(Arc::new(clock.clone()));
        (clock, slewed)
    }

    #[test]
    fn small_steps_of_the_wall_clock_are_followed_at_once() {
        let (clock, slewed) = new_clocks();
        clock.advance_wall_us(IMMEDIATE_CORRECTION_US_MAX);
        assert_eq!(slewed.now_us(), clock.wall_us());
        clock.advance_us(20 * IMMEDIATE_CORRECTION_US_MAX as u64);
        clock.advance_wall_us(-IMMEDIATE_CORRECTION_US_MAX);
        assert_eq!(slewed.now_us(), clock.wall_us());
    }

    #[test]
    fn a_large_jump_is_followed_slowly_however_often_the_time_is_read() {
        for jump_us in [TEN_YEARS_US, -TEN_YEARS_US] {
            let (clock, slewed) = new_clocks();
            clock.advance_wall_us(jump_us);
            for _ in 0..60_000 {
                clock.advance_us(MINUTE_US / 60_000);
                slewed.now_us();
            }
            let true_time_us = START_US + MINUTE_US as i64;
            let error_us = slewed.now_us() - true_time_us;
            let allowed_us =
                IMMEDIATE_CORRECTION_US_MAX + MINUTE_US as i64 / CLOCK_CORRECTION_DIVISOR;
            assert_eq!(error_us, allowed_us * jump_us.signum());
        }
    }

    #[test]
    fn a_paused_clock_catches_up_and_never_runs_backwards() {
        let (clock, slewed) = new_clocks();
        // A virtual machine stood still for ten minutes: only the wall clock was put right afterwards.
        clock.advance_wall_us(10 * MINUTE_US as i64);
        let mut before_us = slewed.now_us();
        for _ in 0..200 {
            clock.advance_us(MINUTE_US);
            let now_us = slewed.now_us();
            assert!(now_us > before_us && now_us <= clock.wall_us());
            before_us = now_us;
        }
        assert_eq!(before_us, clock.wall_us());
    }

    #[test]
    fn after_sleep_the_time_is_right_at_once() {
        let (clock, slewed) = new_clocks();
        clock.simulate_suspend_us(8 * 60 * MINUTE_US);
        assert_eq!(slewed.now_us(), clock.wall_us());
    }
}
