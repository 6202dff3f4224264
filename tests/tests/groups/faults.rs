//! The faults of a run. Each message, each answer and each log entry is a point at which one can happen.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::tasks::lock_ignoring_poison;
use crate::world::{NODES, SimCluster};

/// At a log entry, each fault ends the lead of its node, and leaves the writer without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The message or the entry is lost.
    DropMessage,
    /// The connection fails, and the message arrives seconds later.
    DeliverLate,
    /// The message takes seconds, and its sender waits.
    Stall,
    /// The node that has made the call loses power.
    CrashSender,
    /// The node that was called loses power.
    CrashReceiver,
    /// Any node loses power.
    CrashAny,
    /// The group gets another leader. The former one does not know this yet.
    DeposeLeader,
}

pub const ALL_FAULTS: [Fault; 7] = [
    Fault::DropMessage,
    Fault::DeliverLate,
    Fault::Stall,
    Fault::CrashSender,
    Fault::CrashReceiver,
    Fault::CrashAny,
    Fault::DeposeLeader,
];

#[derive(Clone, Copy, Debug)]
pub struct FaultPoint {
    pub message_name: &'static str,
    pub from_node: u64,
    pub to_node: u64,
    pub group: u32,
}

#[derive(Clone, Debug, Default)]
pub struct FaultPlan {
    /// The faults by the number of their point.
    pub faults: BTreeMap<u64, Fault>,
    /// Only the points of tasks with these names are counted.
    pub faulty_task_names: &'static [&'static str],
    /// The number of points so far.
    pub point_count: u64,
    /// When the effects of all faults so far have ended.
    pub faults_end_us: u64,
}

impl SimCluster {
    /// Counts the points of these tasks from 0.
    pub fn schedule_faults(&self, faults: BTreeMap<u64, Fault>, tasks: &'static [&'static str]) {
        let mut plan = lock_ignoring_poison(&self.fault_plan);
        plan.faults = faults;
        plan.faulty_task_names = tasks;
        plan.point_count = 0;
    }

    /// Counts a point, and returns its fault.
    pub fn fault_at(&self, point: FaultPoint) -> Option<Fault> {
        let mut plan = lock_ignoring_poison(&self.fault_plan);
        let number = plan
            .faulty_task_names
            .contains(&self.scheduler.running_task_name())
            .then_some(plan.point_count);
        plan.point_count += u64::from(number.is_some());
        let fault = number.and_then(|number| plan.faults.remove(&number));
        drop(plan);
        let FaultPoint { message_name, from_node: from, to_node: to, group } = point;
        self.trace_event(format!("{message_name} {from}>{to} group {group}"));
        if let Some(fault) = fault {
            self.trace_event(format!("FAULT {fault:?}"));
            self.count_event("fault");
            self.random_fault_duration_us(0);
        }
        fault
    }

    /// Returns a random time below `time_us_max`, and notes that a fault lasts so long.
    pub fn random_fault_duration_us(&self, time_us_max: u64) -> u64 {
        let time_us = self.random_below(time_us_max);
        let mut plan = lock_ignoring_poison(&self.fault_plan);
        plan.faults_end_us = plan.faults_end_us.max(self.scheduler.now_us() + time_us);
        time_us
    }

    /// Carries out the faults that leave the message itself intact.
    pub fn inject_fault(self: &Arc<Self>, fault: Option<Fault>, point: FaultPoint) {
        let result = match fault {
            None | Some(Fault::DropMessage | Fault::DeliverLate) => return,
            Some(Fault::Stall) => {
                return self.scheduler.sleep_us(self.random_fault_duration_us(4_000_000));
            }
            Some(Fault::CrashSender) => self.crash(point.from_node),
            Some(Fault::CrashReceiver) => self.crash(point.to_node),
            Some(Fault::CrashAny) => self.crash(self.pick_random(&NODES)),
            Some(Fault::DeposeLeader) => self.elect_random_leader(point.group),
        };
        result.unwrap_or_else(|error| panic!("{error}"));
    }
}
