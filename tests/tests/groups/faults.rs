//! The faults of a run. Each message, each answer and each log entry is a point at which one can happen.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::tasks::locked;
use crate::world::{NODES, World};

/// At a log entry, each fault ends the lead of its node, and leaves the writer without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The message or the entry is lost.
    Lose,
    /// The connection fails, and the message arrives seconds later.
    Late,
    /// The message takes seconds, and its sender waits.
    Stall,
    /// The node that has made the call loses power.
    CrashSender,
    /// The node that was called loses power.
    CrashReceiver,
    /// Any node loses power.
    CrashAny,
    /// The group gets another leader. The former one does not know this yet.
    Depose,
}

pub const FAULTS: [Fault; 7] = [
    Fault::Lose,
    Fault::Late,
    Fault::Stall,
    Fault::CrashSender,
    Fault::CrashReceiver,
    Fault::CrashAny,
    Fault::Depose,
];

#[derive(Clone, Copy, Debug)]
pub struct Point {
    pub what: &'static str,
    pub from: u64,
    pub to: u64,
    pub group: u32,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The faults by the number of their point.
    pub faults: BTreeMap<u64, Fault>,
    /// Only the points of tasks with these names are counted.
    pub tasks: &'static [&'static str],
    /// The number of points so far.
    pub points: u64,
    /// When the effects of all faults so far have ended.
    pub calm_us: u64,
}

impl World {
    /// Counts the points of these tasks from 0.
    pub fn begin_faults(&self, faults: BTreeMap<u64, Fault>, tasks: &'static [&'static str]) {
        let mut plan = locked(&self.plan);
        plan.faults = faults;
        plan.tasks = tasks;
        plan.points = 0;
    }

    /// Counts a point, and returns its fault.
    pub fn fault_at(&self, point: Point) -> Option<Fault> {
        let mut plan = locked(&self.plan);
        let number = plan.tasks.contains(&self.tasks.running()).then_some(plan.points);
        plan.points += u64::from(number.is_some());
        let fault = number.and_then(|number| plan.faults.remove(&number));
        drop(plan);
        let Point { what, from, to, group } = point;
        self.note(format!("{what} {from}>{to} group {group}"));
        if let Some(fault) = fault {
            self.note(format!("FAULT {fault:?}"));
            self.count("fault");
            self.disturb_for(0);
        }
        fault
    }

    /// Returns a random time below `time_us_max`, and notes that a fault lasts so long.
    pub fn disturb_for(&self, time_us_max: u64) -> u64 {
        let time_us = self.below(time_us_max);
        let mut plan = locked(&self.plan);
        plan.calm_us = plan.calm_us.max(self.tasks.now_us() + time_us);
        time_us
    }

    /// Carries out the faults that leave the message itself intact.
    pub fn inflict(self: &Arc<Self>, fault: Option<Fault>, point: Point) {
        let done = match fault {
            None | Some(Fault::Lose | Fault::Late) => return,
            Some(Fault::Stall) => return self.tasks.sleep(self.disturb_for(4_000_000)),
            Some(Fault::CrashSender) => self.crash(point.from),
            Some(Fault::CrashReceiver) => self.crash(point.to),
            Some(Fault::CrashAny) => self.crash(self.pick(&NODES)),
            Some(Fault::Depose) => self.elect(point.group),
        };
        done.unwrap_or_else(|what| panic!("{what}"));
    }
}
