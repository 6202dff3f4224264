//! Steps of a life (one simulated history of a database) with wrong clocks. One clock is wrong at a time,
//! by more than a month and for less than a day. The manual promises nothing for smaller errors and
//! longer times.

use super::Step;
use crate::check_result::CheckResult;
use crate::deployments::{Deployment, StopMode};
use crate::life::LifeSimulation;
use crate::model::{DAY_US, HOUR_US};

pub const STEPS: &[Step] = &[
    Step::new("a clock jumps", 4, jump_clock)
        .possible_if(|life| life.has_correct_clock() && life.has_live_record()),
    Step::new("hours pass", 3, let_hours_pass).possible_if(LifeSimulation::has_collection),
    Step::new("the clock is corrected", 1, LifeSimulation::correct_clocks)
        .possible_if(|life| !life.has_correct_clock()),
];

const JUMPS_DAYS: [i64; 5] = [-400, 45, 300, 4000, 4000];
const MAX_WRONG_CLOCK_US: i64 = 20 * HOUR_US;

fn jump_clock(life: &mut LifeSimulation) -> CheckResult {
    let days = life.pick_random(&JUMPS_DAYS);
    let machine_index = life.running_db.leader_index();
    life.log_detail(format!("machine {machine_index}: by {days} days"));
    life.clock_wrong_since_us = Some(life.true_time_us);
    life.database_may_doubt_clock = true;
    if life.rng.chance(1, 4) {
        life.leader_machine().clock.advance_wall_us(days * DAY_US);
        return Ok(());
    }
    let stop_mode = life.pick_random(&[StopMode::Close, StopMode::Kill]);
    life.restart(machine_index, stop_mode, |machine| {
        machine.clock.advance_wall_us(days * DAY_US);
        Ok(())
    })?;
    // A wrong clock matters most on the leader.
    if life.deployment == Deployment::Cluster && life.running_db.leader_index() != machine_index {
        life.restart(life.running_db.leader_index(), StopMode::Kill, |_| Ok(()))?;
    }
    Ok(())
}

fn let_hours_pass(life: &mut LifeSimulation) -> CheckResult {
    let duration_us = life.pick_random(&[1, 2, 8]) * HOUR_US;
    if life
        .clock_wrong_since_us
        .is_some_and(|since_us| life.true_time_us + duration_us - since_us > MAX_WRONG_CLOCK_US)
    {
        life.correct_clocks()?;
    }
    life.advance_time(duration_us);
    life.running_db.run_expiry_and_jobs()
}
