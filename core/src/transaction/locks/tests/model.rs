//! Compares the lock manager with a simple model that stores every edge of the wait-for graph and
//! searches all of it for cycles. One thread makes all requests and never sleeps, so holders,
//! waiters and victims can be compared exactly in thousands of states.

use std::collections::{BTreeMap, BTreeSet};

use super::super::manager::LockManagerInner;
use super::super::predicates::{
    BlockedWrites, EarlierWrites, PredicateEntryRef, PredicateSlotNumber,
};
use super::super::table::AcquireResult;
use super::super::wait_queues::{QueuedRequest, WaitPurpose};
use super::super::waiter::{WaitOutcome, Waiter};
use super::*;
use crate::cases::sample_of_cases;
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
    blocked_writers: BTreeMap<OwnerId, BTreeSet<OwnerId>>,
    /// Writers that have registered an intent.
    intents: BTreeSet<OwnerId>,
    /// Scanners in an optional wait, each with the earlier writers it waits for.
    yielding_scanners: BTreeMap<OwnerId, BTreeSet<OwnerId>>,
}

/// Removes `blocker` from all sets. Returns the owners whose sets became empty.
fn remove_blocker_from_waits(
    waits: &mut BTreeMap<OwnerId, BTreeSet<OwnerId>>,
    blocker: OwnerId,
) -> Vec<OwnerId> {
    let mut unblocked_owners = Vec::new();
    waits.retain(|waiter, blockers| {
        blockers.remove(&blocker);
        unblocked_owners.extend(blockers.is_empty().then_some(*waiter));
        !blockers.is_empty()
    });
    unblocked_owners
}

fn are_compatible(left: LockMode, right: LockMode) -> bool {
    left == Shared && right == Shared
}

impl ModelLock {
    fn can_grant(&self, owner: OwnerId, mode: LockMode) -> bool {
        let mut others = self.holders.iter().filter(|(holder, _)| **holder != owner);
        others.all(|(_, held)| are_compatible(*held, mode))
    }

    /// Grants the lock to the first owners in the queue that are compatible. Returns them.
    fn grant(&mut self) -> Vec<OwnerId> {
        let mut granted = Vec::new();
        while let Some((owner, mode)) = self.queue.first().copied() {
            if !self.can_grant(owner, mode) {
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
        if held.is_some() && lock.can_grant(owner, mode) {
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
    fn blocking_owners(&self, owner: OwnerId) -> BTreeSet<OwnerId> {
        let waits = [&self.blocked_writers, &self.yielding_scanners].map(|waits| waits.get(&owner));
        let mut edges: BTreeSet<OwnerId> = waits.into_iter().flatten().flatten().copied().collect();
        for lock in self.locks.values() {
            let Some(position) = lock.queue.iter().position(|(waiter, _)| *waiter == owner) else {
                continue;
            };
            let mode = lock.queue[position].1;
            let earlier_waiters = lock.queue[..position].iter().map(|(owner, mode)| (owner, mode));
            let others = lock.holders.iter().chain(earlier_waiters);
            edges.extend(
                others.filter(|(_, held)| !are_compatible(**held, mode)).map(|(other, _)| *other),
            );
        }
        edges.remove(&owner);
        edges
    }

    fn is_in_a_cycle(&self, start: OwnerId) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending_owners = vec![start];
        while let Some(owner) = pending_owners.pop() {
            for next in self.blocking_owners(owner) {
                if next == start {
                    return true;
                }
                if seen.insert(next) {
                    pending_owners.push(next);
                }
            }
        }
        false
    }

    fn waiting(&self) -> BTreeSet<OwnerId> {
        let queues = self.locks.values().flat_map(|lock| &lock.queue).map(|(owner, _)| *owner);
        let entries = self.blocked_writers.keys().chain(self.yielding_scanners.keys()).copied();
        queues.chain(entries).collect()
    }

    /// Ends all waits of `owner`. Returns the owners whose waits are granted by this.
    fn stop_waiting(&mut self, owner: OwnerId) -> Vec<OwnerId> {
        self.blocked_writers.remove(&owner);
        self.yielding_scanners.remove(&owner);
        let mut granted = Vec::new();
        for lock in self.locks.values_mut() {
            lock.queue.retain(|(waiter, _)| *waiter != owner);
            granted.extend(lock.grant());
        }
        granted
    }

    fn end_transaction(&mut self, owner: OwnerId) -> Vec<OwnerId> {
        let mut granted = self.stop_waiting(owner);
        for lock in self.locks.values_mut() {
            lock.holders.remove(&owner);
            granted.extend(lock.grant());
        }
        self.locks.retain(|_, lock| !lock.holders.is_empty());
        self.scanners.remove(&owner);
        granted.extend(remove_blocker_from_waits(&mut self.blocked_writers, owner));
        granted.extend(self.withdraw_intent(owner));
        granted
    }

    /// Removes the intent of `owner`.
    fn withdraw_intent(&mut self, owner: OwnerId) -> Vec<OwnerId> {
        self.intents.remove(&owner);
        remove_blocker_from_waits(&mut self.yielding_scanners, owner)
    }
}

/// The lock manager and the model, which execute the same steps.
struct Harness {
    manager: LockManager,
    model: Model,
    owners: BTreeMap<OwnerId, LockOwner>,
    waiters: BTreeMap<OwnerId, Arc<Waiter>>,
    /// The slot that has the entries of the collection.
    slot: Option<PredicateSlotNumber>,
    victim_count: u64,
    timeout_count: u64,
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
            victim_count: 0,
            timeout_count: 0,
            skipped_waits: 0,
        }
    }

    fn inner(&self) -> Arc<LockManagerInner> {
        self.manager.0.clone()
    }

    fn request(&mut self, id: OwnerId, lock: u64, mode: LockMode) {
        let inner = self.inner();
        let mut waits = inner.wait_queues.lock();
        let result = inner.table.acquire_or_mark_waiting(id, lock, mode);
        let is_granted = self.model.request(id, lock, mode);
        let waiter = match result {
            AcquireResult::Granted | AcquireResult::AlreadyHeld => None,
            AcquireResult::Busy { is_upgrade } => {
                let waiter =
                    inner.enqueue(&mut waits, lock, QueuedRequest { owner: id, mode, is_upgrade });
                Some(waiter).filter(|waiter| waiter.outcome() != Some(WaitOutcome::Granted))
            }
        };
        drop(waits);
        assert_eq!(is_granted, waiter.is_none(), "{id} {mode} {lock}");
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
        let blocked_writes =
            inner.predicates.find_covering(id, COLLECTION, [(&b"k"[..], &document)]);
        let blockers = blocked_writes
            .as_ref()
            .map(|blocked_writes| &blocked_writes.blockers[..])
            .unwrap_or_default();
        let other_scanners: BTreeSet<OwnerId> =
            self.model.scanners.iter().copied().filter(|scanner| *scanner != id).collect();
        let found: BTreeSet<OwnerId> = blockers.iter().map(|entry| entry.owner).collect();
        assert_eq!(found, other_scanners);
        let Some(BlockedWrites { blockers, intent, .. }) = blocked_writes else { return };
        let slot = inner.predicates.register_writes(id, COLLECTION, intent, false);
        self.slot = Some(slot);
        self.owners.get_mut(&id).expect("lives").add_predicate_slot(slot);
        self.model.intents.insert(id);
        let watch_entry = |entry: &PredicateEntryRef| inner.predicates.mark_watched(entry);
        assert!(blockers.iter().all(watch_entry));
        self.waiters.insert(
            id,
            inner.wait_queues.lock().begin_waiting_for_entries(id, blockers, WaitPurpose::Write),
        );
        self.model.blocked_writers.insert(id, other_scanners);
        self.break_cycles(id);
    }

    fn scan(&mut self, id: OwnerId, skips_intents: bool) {
        let inner = self.inner();
        let match_all_predicate: Arc<dyn Predicate> = Arc::new(|_: &[u8], _: &Document| true);
        let mut earlier_writers: BTreeSet<OwnerId> = BTreeSet::new();
        if !skips_intents && !self.model.scanners.contains(&id) {
            earlier_writers.extend(self.model.intents.iter().filter(|writer| **writer != id));
        }
        match inner.predicates.add(id, COLLECTION, match_all_predicate, skips_intents) {
            Ok(slot) => {
                assert!(earlier_writers.is_empty(), "{id} overtakes {earlier_writers:?}");
                self.owners.get_mut(&id).expect("lives").add_predicate_slot(slot);
                self.model.scanners.insert(id);
            }
            Err(EarlierWrites { blockers, is_prepared }) => {
                assert!(!is_prepared, "this test has no prepared writes");
                let found: BTreeSet<OwnerId> = blockers.iter().map(|entry| entry.owner).collect();
                assert_eq!(found, earlier_writers);
                assert!(blockers.iter().all(|entry| inner.predicates.mark_watched(entry)));
                self.waiters.insert(
                    id,
                    inner.wait_queues.lock().begin_waiting_for_entries(
                        id,
                        blockers,
                        WaitPurpose::YieldToWriters,
                    ),
                );
                self.model.yielding_scanners.insert(id, earlier_writers);
                self.break_cycles(id);
            }
        }
    }

    /// Ends the wait of `id` at its deadline.
    fn time_out(&mut self, id: OwnerId) {
        let waiter = self.waiters.remove(&id).expect("it waits");
        let error = self.inner().cancel_wait(id, &waiter).expect_err("nothing was delivered");
        assert_eq!(error.code(), Code::LockTimeout);
        self.timeout_count += 1;
        self.on_wait_failed(id);
    }

    /// Updates the model after the wait of `id` has failed.
    fn on_wait_failed(&mut self, id: OwnerId) {
        let was_waiting_for_entries = self.model.blocked_writers.contains_key(&id)
            || self.model.yielding_scanners.contains_key(&id);
        let granted = self.model.stop_waiting(id);
        self.expect_granted(granted);
        if was_waiting_for_entries {
            self.inner().remove_intents(id, self.slot.as_slice());
            let granted = self.model.withdraw_intent(id);
            self.expect_granted(granted);
        }
    }

    /// Breaks the cycles through `start` one by one, and compares each with the model.
    fn break_cycles(&mut self, start: OwnerId) {
        let inner = self.inner();
        loop {
            let mut waits = inner.wait_queues.lock();
            let found = inner.find_cycle(&waits, start);
            assert_eq!(found.is_some(), self.model.is_in_a_cycle(start), "{start} {found:?}");
            let Some(cycle) = found else { return };
            let members: BTreeSet<OwnerId> = cycle.iter().copied().collect();
            assert_eq!((cycle[0], members.len()), (start, cycle.len()), "{cycle:?}");
            for (owner, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
                assert!(
                    self.model.blocking_owners(*owner).contains(next),
                    "{owner} {next} of {cycle:?}"
                );
            }
            inner.break_cycle(&mut waits, &cycle);
            drop(waits);
            let yielding = cycle
                .iter()
                .copied()
                .find(|owner| self.model.yielding_scanners.contains_key(owner));
            let victim = yielding.unwrap_or(*members.last().expect("members"));
            let waiter = self.waiters.remove(&victim).expect("the victim waits");
            if yielding.is_some() {
                assert_eq!(waiter.outcome(), Some(WaitOutcome::Skipped));
                self.skipped_waits += 1;
                let granted = self.model.stop_waiting(victim);
                self.expect_granted(granted);
                self.scan(victim, true);
            } else {
                assert!(matches!(waiter.outcome(), Some(WaitOutcome::DeadlockVictim(_))));
                self.victim_count += 1;
                self.on_wait_failed(victim);
            }
        }
    }

    fn end_transaction(&mut self, id: OwnerId) {
        drop(self.owners.remove(&id));
        let granted = self.model.end_transaction(id);
        self.expect_granted(granted);
    }

    /// Sets the locks that `id` has to release at its end.
    fn sync_held_locks(&mut self, id: OwnerId) {
        let held = self.model.locks.iter().filter(|(_, lock)| lock.holders.contains_key(&id));
        let held = held.map(|(lock, _)| *lock).collect();
        self.owners.get_mut(&id).expect("lives").set_held_locks(held);
    }

    fn expect_granted(&mut self, granted: Vec<OwnerId>) {
        for id in granted {
            let waiter = self.waiters.remove(&id).expect("a granted owner has waited");
            assert_eq!(waiter.outcome(), Some(WaitOutcome::Granted), "{id}");
            self.sync_held_locks(id);
        }
        assert!(self.waiters.values().all(|waiter| waiter.outcome().is_none()));
    }

    fn assert_matches_model(&self) {
        for lock in 0..LOCK_COUNT {
            let holders =
                self.inner().table.with_holders(lock, |holders| holders.owners().to_vec());
            let expected = self.model.locks.get(&lock);
            let expected: Vec<OwnerId> =
                expected.map(|lock| lock.holders.keys().copied().collect()).unwrap_or_default();
            assert_eq!(holders, expected, "lock {lock}");
        }
        let waiting = self.model.waiting();
        assert_eq!(self.manager.stats().waiting_owner_count, waiting.len());
        assert!(self.waiters.keys().eq(waiting.iter()));
    }
}

const LOCK_COUNT: u64 = 8;

#[test]
fn every_state_of_long_random_histories_agrees_with_a_plain_model() {
    let mut history_count = 0;
    let mut victims = 0;
    let mut timeouts = 0;
    let mut skipped_waits = 0;
    // A normal run tries one in four seeds, and a soak all of them.
    for seed in sample_of_cases(4, 0..100) {
        history_count += 1;
        let mut rng = SeededRng::new(seed);
        let manager = new_manager();
        let mut harness = Harness::new(manager);
        for _ in 0..500 {
            let runnable_owners: Vec<OwnerId> = harness.owners.keys().copied().collect();
            let runnable_owners: Vec<OwnerId> = runnable_owners
                .into_iter()
                .filter(|id| !harness.waiters.contains_key(id))
                .collect();
            let chosen =
                runnable_owners.get(rng.next_below(runnable_owners.len() as u64) as usize).copied();
            match (rng.next_below(20), chosen) {
                (0..2, _) | (_, None) if harness.owners.len() < 14 => {
                    let owner = harness.manager.new_owner();
                    harness.owners.insert(owner.id(), owner);
                }
                (2..14, Some(id)) => {
                    let mode = if rng.chance(1, 2) { Shared } else { Exclusive };
                    harness.request(id, rng.next_below(LOCK_COUNT), mode);
                }
                (14, Some(id)) => harness.scan(id, false),
                (15..17, Some(id)) => harness.write(id),
                (17, _) if !harness.waiters.is_empty() => {
                    let position = rng.next_below(harness.waiters.len() as u64) as usize;
                    let id = *harness.waiters.keys().nth(position).expect("below their number");
                    harness.time_out(id);
                }
                (_, Some(id)) => harness.end_transaction(id),
                (_, None) => unreachable!("a graph without cycles has an owner that does not wait"),
            }
            harness.assert_matches_model();
        }
        while let Some(id) =
            harness.owners.keys().copied().find(|id| !harness.waiters.contains_key(id))
        {
            harness.end_transaction(id);
            harness.assert_matches_model();
        }
        assert!(harness.owners.is_empty());
        assert_eq!(harness.manager.stats(), LockStats::default());
        victims += harness.victim_count;
        timeouts += harness.timeout_count;
        skipped_waits += harness.skipped_waits;
    }
    println!("{victims} victims, {timeouts} timeouts, {skipped_waits} courtesies given up");
    assert!(
        victims > 5 * history_count
            && timeouts > 5 * history_count
            && 2 * skipped_waits > history_count
    );
}
