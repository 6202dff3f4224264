//! Compares the lock manager with a simple model that stores every edge of the wait-for graph and
//! searches all of it for cycles. One thread makes all requests and never sleeps, so holders,
//! waiters and victims can be compared exactly in thousands of states.

use std::collections::{BTreeMap, BTreeSet};

use super::super::manager::LockManagerInner;
use super::super::predicates::{BlockedWrites, EarlierWrites, EntryRef, SlotNumber};
use super::super::table::AcquireResult;
use super::super::wait_queues::{QueuedRequest, WaitPurpose};
use super::super::waiter::{WaitOutcome, Waiter};
use super::*;
use crate::cases::sample;
use crate::collection::CollectionId;
use crate::doc;
use crate::document::Document;
use crate::host::simulated::SeededRng;
use LockMode::{Exclusive, Shared};

const COLLECTION: CollectionId = CollectionId([1; 16]);

#[derive(Debug, Default)]
struct ModelLock {
    holders: BTreeMap<OwnerId, LockMode>,
    /// Waiting owners and their modes, the next one first.
    queue: Vec<(OwnerId, LockMode)>,
}

#[derive(Debug, Default)]
struct Model {
    locks: BTreeMap<u64, ModelLock>,
    /// Owners that hold a predicate over everything.
    scanners: BTreeSet<OwnerId>,
    /// Waiting writers, each with the scanners it waits for.
    blocked: BTreeMap<OwnerId, BTreeSet<OwnerId>>,
    /// Writers that have registered an intent.
    intents: BTreeSet<OwnerId>,
    /// Scanners in an optional wait, each with the earlier writers it waits for.
    yielding: BTreeMap<OwnerId, BTreeSet<OwnerId>>,
}

/// Removes `blocker` from all sets. Returns the owners whose sets became empty.
fn remove_blocker(
    waits: &mut BTreeMap<OwnerId, BTreeSet<OwnerId>>,
    blocker: OwnerId,
) -> Vec<OwnerId> {
    let mut free = Vec::new();
    waits.retain(|waiter, blockers| {
        blockers.remove(&blocker);
        free.extend(blockers.is_empty().then_some(*waiter));
        !blockers.is_empty()
    });
    free
}

fn compatible(left: LockMode, right: LockMode) -> bool {
    left == Shared && right == Shared
}

impl ModelLock {
    fn admits(&self, owner: OwnerId, mode: LockMode) -> bool {
        let mut others = self.holders.iter().filter(|(holder, _)| **holder != owner);
        others.all(|(_, held)| compatible(*held, mode))
    }

    /// Grants the lock to the first owners in the queue that are compatible. Returns them.
    fn grant(&mut self) -> Vec<OwnerId> {
        let mut granted = Vec::new();
        while let Some((owner, mode)) = self.queue.first().copied() {
            if !self.admits(owner, mode) {
                break;
            }
            self.holders.insert(owner, mode);
            self.queue.remove(0);
            granted.push(owner);
        }
        granted
    }
}

impl Model {
    /// Requests a lock. Returns true if it is granted at once.
    fn request(&mut self, owner: OwnerId, lock: u64, mode: LockMode) -> bool {
        let lock = self.locks.entry(lock).or_default();
        let held = lock.holders.get(&owner).copied();
        if held == Some(Exclusive) || held == Some(mode) {
            return true;
        }
        if held.is_some() && lock.admits(owner, mode) {
            lock.holders.insert(owner, mode);
            return true;
        }
        lock.queue.push((owner, mode));
        // Upgrades first, in the order of their requests, then by age.
        let holders = &lock.holders;
        lock.queue.sort_by_key(|(waiter, _)| match holders.contains_key(waiter) {
            true => (0, OwnerId(0)),
            false => (1, *waiter),
        });
        let granted = lock.grant();
        assert!(granted.is_empty() || granted == [owner]);
        !granted.is_empty()
    }

    /// All owners that `owner` waits for: incompatible holders, and incompatible waiters before it.
    fn edges(&self, owner: OwnerId) -> BTreeSet<OwnerId> {
        let waits = [&self.blocked, &self.yielding].map(|waits| waits.get(&owner));
        let mut edges: BTreeSet<OwnerId> = waits.into_iter().flatten().flatten().copied().collect();
        for lock in self.locks.values() {
            let Some(position) = lock.queue.iter().position(|(waiter, _)| *waiter == owner) else {
                continue;
            };
            let mode = lock.queue[position].1;
            let before = lock.queue[..position].iter().map(|(owner, mode)| (owner, mode));
            let others = lock.holders.iter().chain(before);
            edges.extend(
                others.filter(|(_, held)| !compatible(**held, mode)).map(|(other, _)| *other),
            );
        }
        edges.remove(&owner);
        edges
    }

    fn is_in_a_cycle(&self, start: OwnerId) -> bool {
        let mut seen = BTreeSet::new();
        let mut open = vec![start];
        while let Some(owner) = open.pop() {
            for next in self.edges(owner) {
                if next == start {
                    return true;
                }
                if seen.insert(next) {
                    open.push(next);
                }
            }
        }
        false
    }

    fn waiting(&self) -> BTreeSet<OwnerId> {
        let queues = self.locks.values().flat_map(|lock| &lock.queue).map(|(owner, _)| *owner);
        let entries = self.blocked.keys().chain(self.yielding.keys()).copied();
        queues.chain(entries).collect()
    }

    /// Ends all waits of `owner`. Returns the owners whose waits are granted by this.
    fn stop_waiting(&mut self, owner: OwnerId) -> Vec<OwnerId> {
        self.blocked.remove(&owner);
        self.yielding.remove(&owner);
        let mut granted = Vec::new();
        for lock in self.locks.values_mut() {
            lock.queue.retain(|(waiter, _)| *waiter != owner);
            granted.extend(lock.grant());
        }
        granted
    }

    fn end(&mut self, owner: OwnerId) -> Vec<OwnerId> {
        let mut granted = self.stop_waiting(owner);
        for lock in self.locks.values_mut() {
            lock.holders.remove(&owner);
            granted.extend(lock.grant());
        }
        self.locks.retain(|_, lock| !lock.holders.is_empty());
        self.scanners.remove(&owner);
        granted.extend(remove_blocker(&mut self.blocked, owner));
        granted.extend(self.withdraw(owner));
        granted
    }

    /// Removes the intent of `owner`.
    fn withdraw(&mut self, owner: OwnerId) -> Vec<OwnerId> {
        self.intents.remove(&owner);
        remove_blocker(&mut self.yielding, owner)
    }
}

/// The lock manager and the model, which execute the same steps.
struct Harness {
    manager: LockManager,
    model: Model,
    owners: BTreeMap<OwnerId, LockOwner>,
    waiters: BTreeMap<OwnerId, Arc<Waiter>>,
    /// The slot that has the entries of the collection.
    slot: Option<SlotNumber>,
    victims: u64,
    timeouts: u64,
    skipped_waits: u64,
}

impl Harness {
    fn new(manager: LockManager) -> Self {
        Harness {
            manager,
            model: Model::default(),
            owners: BTreeMap::new(),
            waiters: BTreeMap::new(),
            slot: None,
            victims: 0,
            timeouts: 0,
            skipped_waits: 0,
        }
    }

    fn inner(&self) -> Arc<LockManagerInner> {
        self.manager.0.clone()
    }

    fn request(&mut self, id: OwnerId, lock: u64, mode: LockMode) {
        let inner = self.inner();
        let mut waits = inner.waits.lock();
        let result = inner.table.acquire_or_queue(id, lock, mode);
        let free = self.model.request(id, lock, mode);
        let waiter = match result {
            AcquireResult::Granted | AcquireResult::AlreadyHeld => None,
            AcquireResult::Busy { upgrade } => {
                let waiter =
                    inner.enqueue(&mut waits, lock, QueuedRequest { owner: id, mode, upgrade });
                Some(waiter).filter(|waiter| waiter.outcome() != Some(WaitOutcome::Granted))
            }
        };
        drop(waits);
        assert_eq!(free, waiter.is_none(), "{id} {mode} {lock}");
        match waiter {
            Some(waiter) => {
                self.waiters.insert(id, waiter);
                self.break_cycles(id);
            }
            None => self.sync_held_locks(id),
        }
    }

    fn write(&mut self, id: OwnerId) {
        let inner = self.inner();
        let document = doc! {};
        let covered = inner.predicates.find_covering(id, COLLECTION, [(&b"k"[..], &document)]);
        let blockers = covered.as_ref().map(|covered| &covered.blockers[..]).unwrap_or_default();
        let others: BTreeSet<OwnerId> =
            self.model.scanners.iter().copied().filter(|scanner| *scanner != id).collect();
        let found: BTreeSet<OwnerId> = blockers.iter().map(|entry| entry.owner).collect();
        assert_eq!(found, others);
        let Some(BlockedWrites { blockers, intent, .. }) = covered else { return };
        let slot = inner.predicates.register_writes(id, COLLECTION, intent, false);
        self.slot = Some(slot);
        self.owners.get_mut(&id).expect("lives").add_slot(slot);
        self.model.intents.insert(id);
        let watched = |entry: &EntryRef| inner.predicates.watch(entry);
        assert!(blockers.iter().all(watched));
        self.waiters.insert(id, inner.waits.lock().watch(id, blockers, WaitPurpose::Write));
        self.model.blocked.insert(id, others);
        self.break_cycles(id);
    }

    fn scan(&mut self, id: OwnerId, skips_intents: bool) {
        let inner = self.inner();
        let everything: Arc<dyn Predicate> = Arc::new(|_: &[u8], _: &Document| true);
        let mut earlier_writers: BTreeSet<OwnerId> = BTreeSet::new();
        if !skips_intents && !self.model.scanners.contains(&id) {
            earlier_writers.extend(self.model.intents.iter().filter(|writer| **writer != id));
        }
        match inner.predicates.add(id, COLLECTION, everything, skips_intents) {
            Ok(slot) => {
                assert!(earlier_writers.is_empty(), "{id} overtakes {earlier_writers:?}");
                self.owners.get_mut(&id).expect("lives").add_slot(slot);
                self.model.scanners.insert(id);
            }
            Err(EarlierWrites { blockers, is_prepared }) => {
                assert!(!is_prepared, "this test has no prepared writes");
                let found: BTreeSet<OwnerId> = blockers.iter().map(|entry| entry.owner).collect();
                assert_eq!(found, earlier_writers);
                assert!(blockers.iter().all(|entry| inner.predicates.watch(entry)));
                self.waiters.insert(id, inner.waits.lock().watch(id, blockers, WaitPurpose::Yield));
                self.model.yielding.insert(id, earlier_writers);
                self.break_cycles(id);
            }
        }
    }

    /// Ends the wait of `id` at its deadline.
    fn time_out(&mut self, id: OwnerId) {
        let waiter = self.waiters.remove(&id).expect("it waits");
        let error = self.inner().cancel_wait(id, &waiter).expect_err("nothing was delivered");
        assert_eq!(error.code(), Code::LockTimeout);
        self.timeouts += 1;
        self.on_wait_failed(id);
    }

    /// Updates the model after the wait of `id` has failed.
    fn on_wait_failed(&mut self, id: OwnerId) {
        let of_entries =
            self.model.blocked.contains_key(&id) || self.model.yielding.contains_key(&id);
        let granted = self.model.stop_waiting(id);
        self.expect_granted(granted);
        if of_entries {
            self.inner().remove_intents(id, self.slot.as_slice());
            let granted = self.model.withdraw(id);
            self.expect_granted(granted);
        }
    }

    /// Breaks the cycles through `start` one by one, and compares each with the model.
    fn break_cycles(&mut self, start: OwnerId) {
        let inner = self.inner();
        loop {
            let mut waits = inner.waits.lock();
            let found = inner.find_cycle(&waits, start);
            assert_eq!(found.is_some(), self.model.is_in_a_cycle(start), "{start} {found:?}");
            let Some(cycle) = found else { return };
            let members: BTreeSet<OwnerId> = cycle.iter().copied().collect();
            assert_eq!((cycle[0], members.len()), (start, cycle.len()), "{cycle:?}");
            for (owner, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
                assert!(self.model.edges(*owner).contains(next), "{owner} {next} of {cycle:?}");
            }
            inner.break_cycle(&mut waits, &cycle);
            drop(waits);
            let yielding =
                cycle.iter().copied().find(|owner| self.model.yielding.contains_key(owner));
            let ended = yielding.unwrap_or(*members.last().expect("members"));
            let waiter = self.waiters.remove(&ended).expect("the victim waits");
            if yielding.is_some() {
                assert_eq!(waiter.outcome(), Some(WaitOutcome::Skipped));
                self.skipped_waits += 1;
                let granted = self.model.stop_waiting(ended);
                self.expect_granted(granted);
                self.scan(ended, true);
            } else {
                assert!(matches!(waiter.outcome(), Some(WaitOutcome::DeadlockVictim(_))));
                self.victims += 1;
                self.on_wait_failed(ended);
            }
        }
    }

    fn end(&mut self, id: OwnerId) {
        drop(self.owners.remove(&id));
        let granted = self.model.end(id);
        self.expect_granted(granted);
    }

    /// Sets the locks that `id` has to release at its end.
    fn sync_held_locks(&mut self, id: OwnerId) {
        let held = self.model.locks.iter().filter(|(_, lock)| lock.holders.contains_key(&id));
        let held = held.map(|(lock, _)| *lock).collect();
        self.owners.get_mut(&id).expect("lives").set_held(held);
    }

    fn expect_granted(&mut self, granted: Vec<OwnerId>) {
        for id in granted {
            let waiter = self.waiters.remove(&id).expect("a granted owner has waited");
            assert_eq!(waiter.outcome(), Some(WaitOutcome::Granted), "{id}");
            self.sync_held_locks(id);
        }
        assert!(self.waiters.values().all(|waiter| waiter.outcome().is_none()));
    }

    fn compare(&self) {
        for lock in 0..LOCKS {
            let holders =
                self.inner().table.with_holders(lock, |holders| holders.owners().to_vec());
            let expected = self.model.locks.get(&lock);
            let expected: Vec<OwnerId> =
                expected.map(|lock| lock.holders.keys().copied().collect()).unwrap_or_default();
            assert_eq!(holders, expected, "lock {lock}");
        }
        let waiting = self.model.waiting();
        assert_eq!(self.manager.stats().waiting, waiting.len());
        assert!(self.waiters.keys().eq(waiting.iter()));
    }
}

const LOCKS: u64 = 8;

#[test]
fn every_state_of_long_random_histories_agrees_with_a_plain_model() {
    let mut histories = 0;
    let mut victims = 0;
    let mut timeouts = 0;
    let mut skipped_waits = 0;
    for seed in sample(4, 0..100) {
        histories += 1;
        let mut rng = SeededRng::new(seed);
        let manager = manager();
        let mut harness = Harness::new(manager);
        for _ in 0..500 {
            let free: Vec<OwnerId> = harness.owners.keys().copied().collect();
            let free: Vec<OwnerId> =
                free.into_iter().filter(|id| !harness.waiters.contains_key(id)).collect();
            let chosen = free.get(rng.below(free.len() as u64) as usize).copied();
            match (rng.below(20), chosen) {
                (0..2, _) | (_, None) if harness.owners.len() < 14 => {
                    let owner = harness.manager.begin();
                    harness.owners.insert(owner.id(), owner);
                }
                (2..14, Some(id)) => {
                    let mode = if rng.chance(1, 2) { Shared } else { Exclusive };
                    harness.request(id, rng.below(LOCKS), mode);
                }
                (14, Some(id)) => harness.scan(id, false),
                (15..17, Some(id)) => harness.write(id),
                (17, _) if !harness.waiters.is_empty() => {
                    let position = rng.below(harness.waiters.len() as u64) as usize;
                    let id = *harness.waiters.keys().nth(position).expect("below their number");
                    harness.time_out(id);
                }
                (_, Some(id)) => harness.end(id),
                (_, None) => unreachable!("a graph without cycles has an owner that does not wait"),
            }
            harness.compare();
        }
        while let Some(id) =
            harness.owners.keys().copied().find(|id| !harness.waiters.contains_key(id))
        {
            harness.end(id);
            harness.compare();
        }
        assert!(harness.owners.is_empty());
        assert_eq!(harness.manager.stats(), LockStats::default());
        victims += harness.victims;
        timeouts += harness.timeouts;
        skipped_waits += harness.skipped_waits;
    }
    println!("{victims} victims, {timeouts} timeouts, {skipped_waits} courtesies given up");
    assert!(victims > 5 * histories && timeouts > 5 * histories && 2 * skipped_waits > histories);
}
