//! Each kind of write with a fault at each of its steps, and an outage that is shorter or longer than the client's timeout.
//!
//! No case depends on speed. A short outage is a number of connections, and its client has a timeout that no test reaches. A long
//! outage lasts until the write has failed.

use std::panic::{AssertUnwindSafe, catch_unwind};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Code, ConnectOptions, Db};
use blockdb_test_support::{ports, wait};

use super::claims::{Claim, Tally, check_claims, check_repeat, stored_marks};
use super::machine::Crash;
use super::relay::{Fault, Outage, Plan, Relay, Trigger};
use super::writes::{Call, Kind, WARM_UP_COLLECTION, Write, at_once};

/// The first timeout for long outages. It is doubled if a write times out before its fault.
const SHORT_TIMEOUT_MS: u64 = 100;
const LONG_TIMEOUT_MS: u64 = wait::TIMEOUT.as_millis() as u64;
/// After this many writes, a client sends the calls of a method over one stream.
const WARM_UP_WRITES: u64 = 4;

pub fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// A client that connects with its first call.
fn client(address: &str, timeout_ms: u64) -> Db {
    let options = ConnectOptions::new().timeout_ms(timeout_ms);
    options.connect_later(&format!("http://{address}"), &options.security().unwrap()).unwrap()
}

/// Runs `calls`. If one waits for a lock, this restarts the server: the lock belongs to an attempt whose rollback was lost, and
/// would stay for the ten seconds of its lease.
fn without_lock_waits<T: Send>(relay: &Relay, calls: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(calls);
        while !thread.is_finished() {
            wait::until("the write ends", || thread.is_finished() || relay.has_lock_waiter());
            if relay.has_lock_waiter() {
                relay.restart_server(Crash::Kill);
            }
        }
        thread.join().unwrap()
    })
}

/// The cases of one write and one seed.
struct Sweep<'a> {
    write: Write,
    address: &'a str,
    rng: SeededRng,
    is_warmed_up: bool,
    tally: Tally,
}

/// What the relay has seen in a case.
struct CaseReport {
    has_injected_fault: bool,
    has_seen_batch: bool,
    has_failed_call: bool,
}

impl Sweep<'_> {
    fn run(&mut self) {
        let first_fault = self.rng.next_below(5);
        for step in 0.. {
            // The faults take turns, so that each write meets all of them.
            let reaches_step = [0, 1].map(|is_long| {
                let fault = self.fault(first_fault + 2 * step + is_long);
                let outage = if is_long == 1 { self.long_outage() } else { self.short_outage() };
                self.run_plan(Plan { trigger: Trigger::Step(step), fault, outage })
                    .has_injected_fault
            });
            if reaches_step == [false, false] {
                break;
            }
        }
        // The worst case: the write is stored, and all later attempts find no server.
        let fault = Fault::Restart(Crash::Kill);
        let plan = Plan { trigger: Trigger::OnceStored, fault, outage: Outage::Refused };
        let needs_batch = self.write.kind == Kind::ConcurrentInserts && !self.write.is_named;
        wait::until("a stored write has an unknown outcome", || {
            let count_before = self.tally.unknown_and_stored;
            let has_seen_batch = self.run_plan(plan).has_seen_batch;
            self.tally.unknown_and_stored > count_before && (has_seen_batch || !needs_batch)
        });
    }

    fn fault(&mut self, number: u64) -> Fault {
        match number % 5 {
            0 => Fault::Cut { percent: [0, 10, 50, 99, 100][self.rng.next_below(5) as usize] },
            1 => Fault::LoseResponses,
            2 => Fault::DelayRequests,
            3 => Fault::Restart(Crash::Kill),
            _ => Fault::Restart(Crash::PowerLoss { seed: self.rng.next_u64() }),
        }
    }

    fn short_outage(&mut self) -> Outage {
        Outage::Short { hang_ups: self.rng.next_below(3) }
    }

    fn long_outage(&mut self) -> Outage {
        let outages = [Outage::Refused, Outage::HangUp, Outage::BadGateway, Outage::Silent];
        // A bulk insert has no timeout, and needs seconds to notice a silent connection.
        let count = if self.write.kind == Kind::InsertMany { 3 } else { 4 };
        outages[self.rng.next_below(count) as usize]
    }

    /// Runs cases until the fault happens, or the write succeeds with fewer steps.
    fn run_plan(&mut self, plan: Plan) -> CaseReport {
        let is_short = matches!(plan.outage, Outage::Short { .. });
        let mut timeout_ms = if is_short { LONG_TIMEOUT_MS } else { SHORT_TIMEOUT_MS };
        let seed = self.rng.next_u64();
        loop {
            let case = AssertUnwindSafe(|| self.run_case(plan, timeout_ms, seed));
            let Ok(report) = catch_unwind(case) else { panic!("{:?}, {plan:?}", self.write) };
            if report.has_injected_fault || !report.has_failed_call {
                return report;
            }
            assert!(timeout_ms < LONG_TIMEOUT_MS, "{:?} fails without a fault", self.write);
            timeout_ms *= 2;
        }
    }

    fn run_case(&mut self, plan: Plan, timeout_ms: u64, seed: u64) -> CaseReport {
        let write = self.write;
        let mut rng = SeededRng::new(seed);
        let relay = Relay::start(self.address);
        let first_client = client(self.address, timeout_ms);
        for number in (0..WARM_UP_WRITES).filter(|_| self.is_warmed_up) {
            let name = format!("warm-up-{number}");
            without_lock_waits(&relay, || write.run_in(&first_client, WARM_UP_COLLECTION, &name));
        }

        relay.schedule(plan);
        let mut calls = without_lock_waits(&relay, || write.run(&first_client));
        let report = CaseReport {
            has_injected_fault: relay.end_outage(),
            has_seen_batch: relay.has_seen_batch(),
            has_failed_call: calls.iter().any(|call| call.result.is_err()),
        };
        if matches!(plan.outage, Outage::Short { .. }) {
            calls.iter().for_each(|call| check_result_of_short_outage(write, call));
        }

        // A repeat can overtake a delayed request. It would hide a wrong "not stored", so it is made only without that claim.
        let is_refused = calls.iter().any(|call| call.claim() == Claim::NotStored);
        if write.is_named && !is_refused && rng.chance(1, 2) {
            check_claims(write, &calls, &stored_marks(&relay.db()), &mut Tally::default());
            calls = without_lock_waits(&relay, || repeat_until_stored(write, &first_client));
        }
        relay.deliver_late_requests();

        // After this restart, no attempt is left that could store something later.
        first_client.close().unwrap();
        relay.restart_server(Crash::PowerLoss { seed: rng.next_u64() });
        check_claims(write, &calls, &stored_marks(&relay.db()), &mut self.tally);
        if write.is_named {
            check_repeat(write, &calls, &client(self.address, LONG_TIMEOUT_MS), &relay.db());
        }
        report
    }
}

/// A client that reaches its server again in time finishes a write by itself. It can repeat neither the caller's code of an
/// explicit transaction, nor the items of a bulk insert.
fn check_result_of_short_outage(write: Write, call: &Call) {
    match write.kind {
        Kind::InsertMany => {}
        Kind::Explicit => assert_ne!(call.claim(), Claim::Unknown, "{call:?}"),
        _ => assert!(call.result.is_ok(), "{call:?}"),
    }
}

/// Repeats a named write as a task queue would: as long as its error is retryable.
fn repeat_until_stored(write: Write, client: &Db) -> Vec<Call> {
    wait::until_ok("a repeat succeeds", || {
        let calls = write.run(client);
        let Some(failed) = calls.iter().find(|call| call.claim() != Claim::Stored) else {
            return Ok(calls);
        };
        assert!(failed.result.as_ref().unwrap_err().retryable(), "{failed:?}");
        Err(calls)
    })
}

#[test]
fn a_write_is_stored_as_its_result_says_after_a_fault_at_each_step() {
    let first_seed = env_number("BLOCKDB_SEED", 1);
    let writes = Write::all();
    let addresses: Vec<_> = writes.iter().map(|_| ports::reserve_address()).collect();
    for seed in (first_seed..).take(env_number("BLOCKDB_SEEDS", 1) as usize) {
        println!("BLOCKDB_SEED={seed}");
        // The writes run at the same time, because most cases wait for a timeout.
        at_once(writes.len() as u64, |index| {
            let write = writes[index as usize];
            let mut rng = SeededRng::new(SeededRng::new(seed).next_u64() ^ index);
            let is_warmed_up = rng.chance(1, 3);
            let address = &addresses[index as usize];
            let mut sweep = Sweep { write, address, rng, is_warmed_up, tally: Tally::default() };
            sweep.run();
            println!("{write:?}: {:?}", sweep.tally);
        });
    }
}

#[test]
fn a_write_to_a_server_that_was_never_reached_is_not_stored_and_retryable() {
    let address = ports::reserve_address();
    let writes = Write::all();
    at_once(writes.len() as u64, |index| {
        let client = client(&address, SHORT_TIMEOUT_MS);
        // On a busy machine, the time can end before an attempt has learned that its connection was refused.
        let calls = wait::until_ok("each attempt is refused in time", || {
            let calls = writes[index as usize].run(&client);
            let is_late = |call: &Call| call.result.as_ref().unwrap_err().code() == Code::Timeout;
            if calls.iter().any(is_late) { Err(calls) } else { Ok(calls) }
        });
        for call in calls {
            assert_eq!(call.claim(), Claim::NotStored, "{call:?}");
            assert!(call.result.as_ref().unwrap_err().retryable(), "{call:?}");
        }
    });
}
