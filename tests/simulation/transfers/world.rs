//! All shards and the network between them, driven by random numbers or by a script.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::disk::simulated::{CrashMode, SimDisk};
use blockdb::host::Clock;
use blockdb::host::simulated::{Dice, SimClock, SimRandom};
use blockdb::shard::two_phase::{PrepareTerms, PreparedInfo, TxnId, Verdict};
use blockdb::{Code, Error};

use super::super::images::Crash;
use super::super::{Machine, mixed};
use super::coordinator::{Answer, Message, Running};
use super::judge::Figures;
use super::node::{Leg, Node, Shards};
use super::{ACCOUNTS, PATIENCE_US, SHARDS};

/// Maximum number of concurrent transfers.
const RUNNING_MAX: usize = 3;
/// Maximum number of messages in transit. Beyond it, the oldest messages are lost.
const MESSAGES_MAX: usize = 24;

/// Errors of a commit that comes too early, or too late.
const REFUSALS: [Code; 3] = [Code::Conflict, Code::TransactionExpired, Code::LockTimeout];

/// The expected state of a transfer.
#[derive(Clone, Debug)]
pub(super) struct Begun {
    pub legs: Vec<Leg>,
    pub participants: BTreeSet<u32>,
    /// The first verdict that was reported.
    pub told: Option<Verdict>,
}

/// The simulated system.
pub struct World {
    /// The shards.
    pub nodes: Vec<Node>,
    /// The clock of all nodes.
    pub clock: SimClock,
    /// The event counts.
    pub figures: Figures,
    pub(super) dice: Dice,
    network: Vec<Message>,
    running: Vec<Running>,
    pub(super) begun: BTreeMap<TxnId, Begun>,
    told: Vec<String>,
}

impl World {
    /// Creates the shards on machines like `machine`. They share its clock.
    pub fn new(machine: &Machine, seed: u64) -> Result<Self, String> {
        let shards = Shards::default();
        let node = |number: u32| {
            let disk = SimDisk::new();
            Node::new(number, machine.with_disk(disk, mixed(seed, u64::from(number))), &shards)
        };
        let nodes = (0..SHARDS).map(node).collect::<Result<Vec<_>, _>>();
        Ok(World {
            nodes: nodes.map_err(|error| format!("making the shards: {error}"))?,
            clock: machine.clock.clone(),
            figures: Figures::default(),
            dice: Dice::new(mixed(seed, 77)),
            network: Vec::new(),
            running: Vec::new(),
            begun: BTreeMap::new(),
            told: Vec::new(),
        })
    }

    /// Returns the last events, for a failure report.
    pub fn story(&self) -> String {
        let from = self.told.len().saturating_sub(40);
        self.told[from..].join("\n    ")
    }

    fn tell(&mut self, what: String) {
        self.told.push(what);
    }

    /// Begins a transfer and sends its Prepare messages.
    pub fn begin(&mut self, legs: Vec<Leg>) -> TxnId {
        let txn = TxnId::new(self.clock.wall_us(), &SimRandom::new(self.dice.bits()));
        let participants: BTreeSet<u32> = legs.iter().map(|leg| leg.shard).collect();
        let home = legs[0].shard;
        let terms = PrepareTerms {
            txn,
            attempt: 1,
            home,
            own: home,
            participants: participants.iter().copied().collect(),
        };
        self.tell(format!("begin {txn} at home {home}: {legs:?}"));
        let running = Running::new(terms, legs.clone(), self.dice.chance(1, 2));
        self.begun.insert(txn, Begun { legs, participants, told: None });
        self.network.extend(running.messages());
        self.running.push(running);
        txn
    }

    /// Returns the messages that the coordinator still has to send for a transfer.
    pub fn wanted(&self, txn: TxnId) -> Vec<Message> {
        let running = self.running.iter().find(|running| running.terms.txn == txn);
        running.map(Running::messages).unwrap_or_default()
    }

    /// Lets the coordinator abort a transfer, if that is still possible.
    pub fn give_up(&mut self, txn: TxnId) {
        if let Some(running) = self.running.iter_mut().find(|running| running.terms.txn == txn) {
            running.wants_abort = true;
        }
    }

    /// Deletes the coordinator's state. Its messages stay in transit.
    pub fn crash_coordinator(&mut self) {
        self.tell("the coordinator crashes".to_owned());
        self.running.clear();
    }

    /// Delivers a message and its answer. Returns true if the node failed and must be restarted.
    pub fn deliver(&mut self, message: &Message, answer_lost: bool) -> Result<bool, String> {
        let (txn, to) = (message.txn(), message.to());
        let node = &self.nodes[to as usize];
        let answer = match message {
            Message::Prepare(terms, legs) => node.prepare(terms, legs).map(Answer::Prepared),
            Message::Decide(_, _, verdict, shares) => {
                let decided = node.participant().decide(txn, *verdict, 1, shares.clone());
                decided.map(|(verdict, time_us)| Answer::Decided(verdict, time_us))
            }
            Message::Resolve(_, _, verdict, decided_us) => {
                let resolved = node.participant().resolve(txn, *verdict, *decided_us);
                resolved.map(|_| Answer::Resolved)
            }
            Message::Acknowledge(..) => {
                node.participant().acknowledge(txn).map(|()| Answer::Acknowledged)
            }
            Message::Close(terms, legs, others) => {
                let closed = node.close_transfer(terms, legs, others);
                closed.map(|committed| Answer::Closed(committed.time_us))
            }
        };
        let said = match &answer {
            Ok(answer) => format!("{answer:.40?}"),
            Err(error) => error.to_string(),
        };
        self.tell(format!("{message:.120?} -> {said}"));
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) if failed(&error) => return Ok(true),
            Err(error) => {
                self.check_refusal(message, &error)?;
                if error.code() == Code::LockTimeout && !self.dice.chance(1, 6) {
                    // The coordinator will retry.
                    return Ok(false);
                }
                Answer::Refused
            }
        };
        match answer {
            Answer::Decided(verdict, _) => self.note_told(txn, verdict)?,
            Answer::Closed(_) => self.note_told(txn, Verdict::Commit)?,
            _ => {}
        }
        if !answer_lost {
            self.note_answer(message, answer);
        }
        Ok(false)
    }

    fn note_answer(&mut self, message: &Message, answer: Answer) {
        let txn = message.txn();
        let Some(at) = self.running.iter().position(|running| running.terms.txn == txn) else {
            return;
        };
        let running = &mut self.running[at];
        match answer {
            Answer::Prepared(digest) => drop(running.digests.insert(message.to(), digest)),
            Answer::Decided(verdict, time_us) => running.decided = Some((verdict, time_us)),
            Answer::Resolved => drop(running.resolved.insert(message.to())),
            Answer::Closed(time_us) => {
                running.decided = Some((Verdict::Commit, time_us));
                running.resolved.insert(message.to());
            }
            Answer::Refused if matches!(message, Message::Prepare(..) | Message::Close(..)) => {
                running.wants_abort = true;
            }
            // The coordinator forgets the transfer. Shards that still have it prepared ask the home shard.
            Answer::Acknowledged | Answer::Refused => drop(self.running.swap_remove(at)),
        }
    }

    /// Performs one random event.
    pub fn step(&mut self) -> Result<(), String> {
        self.clock.advance_us(1_000);
        match self.dice.below(100) {
            0..10 if self.running.len() < RUNNING_MAX => {
                let legs = self.any_legs();
                self.begin(legs);
            }
            0..20 => self.send_again(),
            20..79 => self.deliver_any()?,
            79..82 => self.hurry()?,
            82..84 => self.crash_coordinator(),
            84..86 => {
                if let Some(running) = pick(&mut self.dice, &mut self.running) {
                    running.wants_abort = true;
                }
            }
            86..92 => self.settle_one()?,
            92..94 => self.disturb()?,
            94..97 => self.work()?,
            97 => self.let_time_pass(),
            _ => {}
        }
        while self.network.len() > MESSAGES_MAX {
            self.network.remove(0);
        }
        self.look()
    }

    fn any_legs(&mut self) -> Vec<Leg> {
        let dice = &mut self.dice;
        let from = dice.below(u64::from(SHARDS)) as u32;
        let count = 2 + dice.below(2) as u32;
        let delta = 1 + dice.below(50) as i64;
        let mut legs: Vec<Leg> = (0..count)
            .map(|number| {
                let shard = (from + number) % SHARDS;
                Leg { shard, account: dice.below(ACCOUNTS), delta }
            })
            .collect();
        legs[0].delta = -delta * i64::from(count - 1);
        if dice.chance(1, 3) {
            // Adds a transfer between two accounts of the same shard.
            let (shard, account) = (legs[0].shard, (legs[0].account + 1) % ACCOUNTS);
            legs.push(Leg { shard, account, delta: 7 });
            legs[1].delta -= 7;
        }
        legs
    }

    fn send_again(&mut self) {
        if let Some(running) = pick(&mut self.dice, &mut self.running) {
            let messages = running.messages();
            self.network.extend(messages);
        }
    }

    fn deliver_any(&mut self) -> Result<(), String> {
        if self.network.is_empty() {
            self.send_again();
            return Ok(());
        }
        // Prefers the newest messages, so that transfers finish although old messages are still in transit.
        let count = self.network.len() as u64;
        let among = if self.dice.chance(2, 3) { count.min(4) } else { count };
        let at = (count - 1 - self.dice.below(among)) as usize;
        let message = self.network[at].clone();
        if !self.dice.chance(1, 5) {
            self.network.remove(at);
        }
        let lost = self.dice.chance(1, 10);
        if self.deliver(&message, lost)? {
            self.revive(message.to())?;
        } else if self.dice.chance(2, 3) {
            let next = self.wanted(message.txn());
            self.network.extend(next);
        }
        Ok(())
    }

    /// Restarts a failed node with the data that a power loss leaves.
    pub fn revive(&mut self, number: u32) -> Result<(), String> {
        let power = CrashMode::HONEST[self.dice.below(4) as usize];
        let crash = Crash { power: Some(power), seed: self.dice.bits() };
        self.crash_node(number, crash)
    }

    /// Crashes and restarts a node.
    pub fn crash_node(&mut self, number: u32, crash: Crash) -> Result<(), String> {
        self.tell(format!("node {number} crashes: {crash}"));
        self.figures.crashes += 1;
        let node = &mut self.nodes[number as usize];
        node.crash(crash).map_err(|error| format!("node {number} after {crash}: {error}"))?;
        self.figures.survived += node.participant().prepared().len() as u64;
        self.check_locks()
    }

    /// Restarts a node, or schedules a power loss during one of its next operations.
    fn disturb(&mut self) -> Result<(), String> {
        let number = self.dice.below(u64::from(SHARDS)) as u32;
        let node = &mut self.nodes[number as usize];
        if self.dice.chance(1, 2) {
            let budget = self.dice.below(14);
            node.machine.disk.crash_at(node.machine.disk.ops() + budget);
            self.tell(format!("node {number} loses power in {budget} operations"));
            return Ok(());
        }
        self.restart(number)
    }

    /// Closes or kills a node and reopens it. This must not change its prepared transactions and decisions.
    pub fn restart(&mut self, number: u32) -> Result<(), String> {
        if self.nodes[number as usize].shard().env.check_healthy().is_err() {
            return self.revive(number);
        }
        let kill = self.dice.chance(1, 2);
        self.tell(format!("node {number} is {}", if kill { "killed" } else { "reopened" }));
        let node = &mut self.nodes[number as usize];
        let before = node.shard().snapshot().two_phase.clone();
        let again = if kill { node.crash(Crash { power: None, seed: 0 }) } else { node.reopen() };
        match again {
            Err(error) if failed(&error) => return self.revive(number),
            again => again.map_err(|error| format!("restarting node {number}: {error}"))?,
        }
        let after = node.shard().snapshot().two_phase.clone();
        self.figures.crashes += 1;
        self.figures.survived += after.prepared().len() as u64;
        match before == after {
            true => self.check_locks(),
            false => Err(format!("node {number}: before {before:?}, after {after:?}")),
        }
    }

    /// Runs background work on a random node.
    fn work(&mut self) -> Result<(), String> {
        let number = self.dice.below(u64::from(SHARDS)) as u32;
        let kind = self.dice.below(3);
        self.work_at(number, kind)
    }

    /// Runs background work on a node: the work that is due, all work, or a restart point.
    pub fn work_at(&mut self, number: u32, kind: u64) -> Result<(), String> {
        let db = self.nodes[number as usize].db();
        let done = match kind {
            0 => db.run_background(),
            1 => db.settle(),
            _ => db.make_restart_point(),
        };
        match done {
            Err(error) if failed(&error) => self.revive(number),
            done => done.map_err(|error| format!("background work of node {number}: {error}")),
        }
    }

    /// Requests a commit before all participants have prepared. The home shard must refuse it.
    fn hurry(&mut self) -> Result<(), String> {
        let Some(running) = pick(&mut self.dice, &mut self.running) else { return Ok(()) };
        let (txn, home) = (running.terms.txn, running.terms.home);
        if running.is_ready() {
            return Ok(());
        }
        let node = &self.nodes[home as usize];
        let decided = match running.close() {
            Message::Close(terms, legs, others) if running.closes => {
                let closed = node.close_transfer(&terms, &legs, &others);
                closed.map(|committed| (Verdict::Commit, committed.time_us))
            }
            _ => node.participant().decide(txn, Verdict::Commit, 1, running.shares()),
        };
        match decided {
            Err(error) if failed(&error) => self.revive(home),
            Err(error) if REFUSALS.contains(&error.code()) => Ok(()),
            Ok((Verdict::Abort, _)) => self.note_told(txn, Verdict::Abort),
            // Messages of an earlier round have already committed the transfer.
            Ok(_) if self.begun[&txn].told == Some(Verdict::Commit) => Ok(()),
            decided => Err(format!("{txn} is decided before all have prepared: {decided:?}")),
        }
    }

    fn let_time_pass(&mut self) {
        let hours = if self.dice.chance(1, 8) { 49 } else { 1 };
        self.tell(format!("{hours} hours pass"));
        self.clock.advance_us(hours * 3_600_000_000);
    }

    /// Delivers the coordinator's messages for a transfer until none are left. Other transactions that block it are
    /// settled after their time limit. With `forgetful`, the coordinator crashes together with the first node that
    /// crashes.
    pub fn carry_out(&mut self, txn: TxnId, forgetful: bool) -> Result<(), String> {
        const ROUNDS_MAX: usize = 20;
        self.network.retain(|message| message.txn() != txn);
        for round in 0..ROUNDS_MAX {
            if round >= ROUNDS_MAX / 4 {
                self.clock.advance_us(PATIENCE_US as u64);
                self.settle_one()?;
            }
            let messages = self.wanted(txn);
            if messages.is_empty() {
                return Ok(());
            }
            for message in messages {
                if self.deliver(&message, false)? {
                    self.revive(message.to())?;
                    if forgetful {
                        self.crash_coordinator();
                    }
                }
                self.look()?;
            }
        }
        Err(format!("transfer {txn} does not end: {:?}", self.wanted(txn)))
    }

    /// Delivers the Prepare messages of a transfer to the shards that `wanted` selects.
    pub fn prepare_at(&mut self, txn: TxnId, wanted: impl Fn(u32) -> bool) -> Result<(), String> {
        for message in self.wanted(txn) {
            if matches!(message, Message::Prepare(..)) && wanted(message.to()) {
                if self.deliver(&message, false)? {
                    self.revive(message.to())?;
                }
                self.look()?;
            }
        }
        Ok(())
    }

    /// Settles a transaction that has been prepared for too long, by a decision of its home shard.
    fn settle_one(&mut self) -> Result<(), String> {
        let long_ago_us = self.clock.wall_us() - PATIENCE_US;
        let prepared = self.nodes.iter().flat_map(|node| node.participant().prepared());
        let mut waiting: Vec<PreparedInfo> =
            prepared.filter(|info| info.since_us < long_ago_us).collect();
        match pick(&mut self.dice, &mut waiting) {
            Some(info) => {
                let info = info.clone();
                self.settle(&info)
            }
            None => Ok(()),
        }
    }

    fn settle(&mut self, info: &PreparedInfo) -> Result<(), String> {
        let PrepareTerms { txn, home, own, .. } = info.terms;
        let decided = self.nodes[home as usize].participant().decide_for_prepared(info);
        self.tell(format!("node {own} asks home {home} for {txn}: {decided:?}"));
        let (verdict, decided_us) = match decided {
            Err(error) if failed(&error) => return self.revive(home),
            decided => decided.map_err(|error| format!("home {home} asked for {txn}: {error}"))?,
        };
        self.note_told(txn, verdict)?;
        let resolved = self.nodes[own as usize].participant().resolve(txn, verdict, decided_us);
        match resolved {
            Err(error) if failed(&error) => return self.revive(own),
            resolved => drop(resolved.map_err(|error| format!("resolving {txn}: {error}"))?),
        }
        self.figures.settled += 1;
        Ok(())
    }

    /// Restarts all nodes and completes everything: messages in transit, prepared transactions and decisions.
    pub fn finish(&mut self) -> Result<(), String> {
        self.tell("the end".to_owned());
        for number in 0..SHARDS {
            self.revive(number)?;
        }
        for message in std::mem::take(&mut self.network) {
            self.deliver(&message, true)?;
            self.look()?;
        }
        self.running.clear();
        while let Some(info) =
            self.nodes.iter().find_map(|node| node.participant().prepared().pop())
        {
            self.settle(&info)?;
            self.look()?;
        }
        self.acknowledge_all()?;
        self.judge()
    }

    /// Sends every decision to all participants, and then acknowledges it at its home shard.
    fn acknowledge_all(&mut self) -> Result<(), String> {
        for home in 0..SHARDS as usize {
            let state = self.nodes[home].shard().snapshot();
            for (txn, decision) in state.two_phase.decisions() {
                for share in &decision.shares {
                    let shard = self.nodes[share.shard as usize].shard();
                    let resolved =
                        shard.participant().resolve(txn, decision.verdict, decision.time_us);
                    resolved.map_err(|error| format!("resolving {txn} at the end: {error}"))?;
                }
                let done = self.nodes[home].participant().acknowledge(txn);
                done.map_err(|error| format!("acknowledging {txn}: {error}"))?;
            }
        }
        Ok(())
    }
}

fn pick<'a, T>(dice: &mut Dice, items: &'a mut [T]) -> Option<&'a mut T> {
    let at = dice.below(items.len() as u64) as usize;
    items.get_mut(at)
}

/// Returns true if the disk failed, or if the error follows from such a failure.
pub(super) fn failed(error: &Error) -> bool {
    matches!(error.code(), Code::StorageFailed | Code::StorageFull)
}
