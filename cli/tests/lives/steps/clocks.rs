//! Wrong clocks. One clock is wrong at a time, by more than a month and for less than a day. The manual promises nothing
//! for smaller errors and longer times.

use super::Step;
use crate::life::Life;
use crate::model::{DAY_US, HOUR_US};
use crate::outcome::Outcome;
use crate::sites::{Ending, Way};

pub const STEPS: &[Step] = &[
    Step::new("a clock jumps", 4, jump).when(|life| life.has_right_clock() && life.has_record()),
    Step::new("hours pass", 3, let_hours_pass).when(Life::has_collection),
    Step::new("the clock is corrected", 1, Life::correct_clocks).when(|life| !life.has_right_clock()),
];

const JUMPS_DAYS: [i64; 5] = [-400, 45, 300, 4000, 4000];
const WRONG_US_MAX: i64 = 20 * HOUR_US;

fn jump(life: &mut Life) -> Outcome {
    let days = life.pick(&JUMPS_DAYS);
    let at = life.site.leading();
    life.note(format!("machine {at}: by {days} days"));
    life.wrong_since_us = Some(life.now_us);
    life.may_doubt = true;
    if life.dice.chance(1, 4) {
        life.machine().clock.advance_wall_us(days * DAY_US);
        return Ok(());
    }
    let ending = life.pick(&[Ending::Close, Ending::Kill]);
    life.restart(at, ending, |machine| {
        machine.clock.advance_wall_us(days * DAY_US);
        Ok(())
    })?;
    // A wrong clock matters most on the leader.
    if life.way == Way::Cluster && life.site.leading() != at {
        life.restart(life.site.leading(), Ending::Kill, |_| Ok(()))?;
    }
    Ok(())
}

fn let_hours_pass(life: &mut Life) -> Outcome {
    let by_us = life.pick(&[1, 2, 8]) * HOUR_US;
    if life.wrong_since_us.is_some_and(|since_us| life.now_us + by_us - since_us > WRONG_US_MAX) {
        life.correct_clocks()?;
    }
    life.advance(by_us);
    life.site.work()
}
