//! Tests of the memory budget, without a server.

use std::pin::pin;

use futures_util::FutureExt;

use super::accounts::Account;
use super::*;

const MIB: u64 = 1 << 20;

fn default_budget() -> Arc<MemoryBudget> {
    MemoryBudget::new(&Limits::default(), 0)
}

fn new_request(budget: &Arc<MemoryBudget>, tenant: Option<&str>) -> MemoryAccount {
    budget.account(tenant.map(Arc::from)).of_request(RequestId::default())
}

/// Charges of different requests, until there is no room.
fn take_all(account: &MemoryAccount, claim: Claim, bytes: u64) -> Vec<MemoryGrant> {
    let charge = || account.of_request(RequestId::default()).try_charge(claim, bytes);
    std::iter::from_fn(charge).collect()
}

#[test]
fn bodies_share_one_limit_and_a_tenant_gets_its_share_of_it() {
    let budget = MemoryBudget::new(&Limits { bodies_bytes_max: 100, ..Limits::default() }, 0);
    let body = |tenant: Option<&str>| new_request(&budget, tenant).begin_body();
    let first = body(None);
    first.grow_to(10).unwrap();
    first.set_tenant("acme");
    first.grow_to(30).unwrap();
    first.grow_to(20).unwrap();
    assert_eq!(body(Some("acme")).grow_to(21).unwrap_err().code(), Code::RateLimited);
    body(Some("other")).grow_to(50).unwrap();
    assert_eq!(body(None).grow_to(71).unwrap_err().code(), Code::RateLimited);
    drop(first);
    body(None).grow_to(100).unwrap();
}

#[test]
fn work_leaves_room_to_input_and_input_to_holders_of_locks_and_to_small_bodies() {
    let account = default_budget().account(None);
    let grants =
        [Claim::Work, Claim::Input, Claim::UnderLock].map(|it| take_all(&account, it, MIB));
    assert_eq!(grants.each_ref().map(Vec::len), [160 + 1, 31, 32], "one finisher");
    assert_eq!(account.begin_body().grow_to(MIB).unwrap_err().code(), Code::RateLimited);
    account.begin_body().grow_to(SMALL_BODY_BYTES).unwrap();
}

#[test]
fn the_largest_call_runs_if_it_is_nearly_alone_and_a_larger_one_is_refused() {
    let limits = Limits { bodies_bytes_max: 64 << 20, ..Limits::default() };
    let budget = MemoryBudget::new(&limits, REPLICATION_BYTES);
    let _stream = budget.account(None).count(THREAD_BYTES);
    let request = new_request(&budget, Some("acme"));
    let body = request.begin_body();
    body.grow_to(32 * MIB).unwrap();
    body.grow_to(64 * MIB).unwrap();
    let _parsed = request.try_charge(Claim::Work, 256 * MIB).unwrap();
    request.check_request_size(128 * MIB).unwrap();
    assert_eq!(request.check_request_size(256 * MIB).unwrap_err().code(), Code::TooLarge);
    assert!(new_request(&budget, None).try_charge(Claim::Work, 2 * MIB).is_none());
}

#[test]
fn open_transactions_get_half_and_the_largest_one_fits_into_the_share_of_a_tenant() {
    let budget = default_budget();
    let new_transaction = Claim::Transaction { held_bytes: 0 };
    assert_eq!(take_all(&budget.account(None), new_transaction, MIB).len(), 128);
    assert_eq!(take_all(&budget.account(Some("acme".into())), new_transaction, MIB).len(), 64);
    let write = |held_mib| {
        let claim = Claim::Transaction { held_bytes: held_mib * MIB };
        new_request(&budget, Some("acme")).try_charge(claim, MIB).unwrap()
    };
    let _writes: Vec<_> = (0..100).map(write).collect();
    assert!(new_request(&budget, Some("acme")).try_charge(new_transaction, MIB).is_none());
}

#[tokio::test(start_paused = true)]
async fn requests_that_hold_memory_and_need_more_finish_in_turn() {
    let budget = default_budget();
    let requests = [(); 4].map(|()| new_request(&budget, None));
    let mut held: Vec<_> = requests.iter().map(|it| it.try_charge(Claim::Work, 40 * MIB)).collect();
    let [first, second, third, _] = &requests;
    let finishing = first.try_charge(Claim::Work, 10 * MIB).unwrap();
    assert!(finishing.is_scarce);
    assert!(first.try_charge(Claim::Work, MIB).is_some(), "a request does not wait for itself");

    let mut second_wait = pin!(second.charge(Claim::Work, 45 * MIB));
    let mut third_wait = pin!(third.charge(Claim::Work, 45 * MIB));
    assert!(second_wait.as_mut().now_or_never().is_none());
    assert!(third_wait.as_mut().now_or_never().is_none());
    drop((finishing, held.remove(0)));
    let _finishing = second_wait.await.unwrap();
    // The paused clock jumps to the end of the wait.
    assert_eq!(third_wait.await.unwrap_err().code(), Code::RateLimited);
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_could_only_end_after_another_wait_is_refused_at_once() {
    let budget = default_budget();
    let [first, second] = [(); 2].map(|()| new_request(&budget, None));
    let [_first_held, second_held] =
        [&first, &second].map(|it| it.try_charge(Claim::Work, 80 * MIB));
    let mut first_wait = pin!(first.charge(Claim::Work, 100 * MIB));
    assert!(first_wait.as_mut().now_or_never().is_none());
    let refusal = second.charge(Claim::Work, 100 * MIB).now_or_never().unwrap().unwrap_err();
    assert_eq!(refusal.code(), Code::RateLimited);
    drop(second_held);
    assert!(first_wait.now_or_never().unwrap().is_ok());
}

#[test]
fn stalled_streams_and_open_transactions_leave_room_for_the_largest_document() {
    let budget = default_budget();
    let holders = [1, 3, 12, 48].map(|mib| (Claim::StreamedWork, mib));
    for (claim, mib) in holders.into_iter().chain([(Claim::Transaction { held_bytes: 0 }, 64)]) {
        let _stalled = take_all(&budget.account(None), claim, mib * MIB);
        let read = new_request(&budget, None).try_charge(Claim::Work, 48 * MIB);
        assert!(read.is_some(), "{claim:?} of {mib} MiB");
    }
}

#[test]
fn slow_readers_stop_the_work_of_their_tenant_only() {
    let budget = default_budget();
    let _stalled = take_all(&budget.account(Some("slow".into())), Claim::StreamedWork, 12 * MIB);
    assert!(
        new_request(&budget, Some("other")).try_charge(Claim::StreamedWork, 48 * MIB).is_some()
    );
}

#[tokio::test]
async fn a_change_of_the_settings_keeps_the_accounts() {
    let budget = default_budget();
    let account = budget.account(None);
    let _streams = take_all(&account, Claim::Input, THREAD_BYTES);
    let mut waiting = pin!(account.charge(Claim::Input, THREAD_BYTES));
    budget.set_limits(&Limits { calls_max: 1, ..Limits::default() });
    assert!(waiting.as_mut().now_or_never().is_none());
    budget.set_limits(&Limits { bodies_bytes_max: 1 << 30, ..Limits::default() });
    assert!(waiting.now_or_never().is_some());
}

/// Each request charges a few times, and releases all at its end.
#[tokio::test(start_paused = true)]
async fn no_order_of_charges_exceeds_the_budget_loses_bytes_or_waits_for_ever() {
    for seed in 0..50u64 {
        let mut state = seed;
        // The linear congruential generator of Knuth's MMIX.
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (state >> 33) % bound
        };
        let budget = MemoryBudget::new(&Limits::default(), REPLICATION_BYTES);
        let began = tokio::time::Instant::now();
        let requests = (0..40).map(|_| {
            let account = new_request(&budget, [None, Some("a"), Some("b")][below(3) as usize]);
            let steps: Vec<_> = (0..1 + below(5)).map(|_| (2 + below(24), below(10))).collect();
            async move {
                let mut grants = Vec::new();
                for (mib, turn_count) in steps {
                    grants.push(account.charge(Claim::Work, mib * MIB).await.ok()?);
                    assert!(account.budget.lock().all.usage.bytes <= 196 * MIB, "seed {seed}");
                    for _ in 0..turn_count {
                        tokio::task::yield_now().await;
                    }
                }
                Some(())
            }
        });
        let outcomes = futures_util::future::join_all(requests).await;
        assert!(outcomes.iter().flatten().count() >= 20, "seed {seed}: most requests succeed");
        assert!(began.elapsed() < WAIT_MAX, "seed {seed}: no wait has reached its time limit");
        let accounts = budget.lock();
        assert!(accounts.requests.is_empty(), "seed {seed}");
        let is_empty = |account: &Account| *account == Account::default();
        assert!(is_empty(&accounts.all) && accounts.tenants.values().all(is_empty), "seed {seed}");
    }
}

#[test]
fn a_tenant_can_store_the_largest_document_while_its_scan_waits() {
    let budget = default_budget();
    let _scan =
        new_request(&budget, Some("acme")).try_charge(Claim::StreamedWork, 48 * MIB).unwrap();
    let _unread = budget.account(Some("acme".into())).count(16 * MIB);
    let insert = new_request(&budget, Some("acme"));
    let body = insert.begin_body();
    body.grow_to(16 * MIB).unwrap();
    assert!(insert.try_charge(Claim::Work, 48 * MIB).is_some());
}
