//! Tests of the memory budget, without a server.

use std::pin::pin;

use futures_util::FutureExt;

use super::*;

const MIB: u64 = 1 << 20;

fn default_budget() -> Arc<MemoryBudget> {
    MemoryBudget::new(&Limits::default(), 0)
}

fn take_all(account: &MemoryAccount, purpose: MemoryUse, bytes: u64) -> Vec<MemoryGrant> {
    std::iter::from_fn(|| account.try_reserve(purpose, bytes)).collect()
}

#[test]
fn bodies_share_one_limit_and_a_tenant_gets_its_share_of_it() {
    let budget = MemoryBudget::new(&Limits { bodies_bytes_max: 100, ..Limits::default() }, 0);
    let body = |tenant: Option<&str>| budget.account(tenant.map(Arc::from)).begin_body();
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
fn a_full_budget_refuses_large_bodies_and_accepts_small_ones() {
    let account = default_budget().account(None);
    let _work = take_all(&account, MemoryUse::Work, MIB);
    let downloads = take_all(&account, MemoryUse::Download, STREAM_BYTES);
    assert_eq!(downloads.len(), 40, "work leaves room to streams");
    let large = account.begin_body();
    large.grow_to(32 * MIB).unwrap();
    assert_eq!(account.begin_body().grow_to(MIB).unwrap_err().code(), Code::RateLimited);
    account.begin_body().grow_to(32 << 10).unwrap();
}

#[test]
fn the_largest_body_and_the_largest_response_fit_if_they_are_alone() {
    let limits = Limits { bodies_bytes_max: 64 << 20, ..Limits::default() };
    let account = MemoryBudget::new(&limits, 32 * MIB).account(None);
    account.begin_body().grow_to(64 * MIB).unwrap();
    assert!(account.try_reserve(MemoryUse::Output, 1 << 40).is_some());
}

#[test]
fn slow_readers_of_two_tenants_leave_streams_to_a_third() {
    let budget = default_budget();
    let account = |tenant: &str| budget.account(Some(tenant.into()));
    let downloads = ["a", "b"].map(|it| take_all(&account(it), MemoryUse::Download, STREAM_BYTES));
    assert_eq!(downloads.each_ref().map(Vec::len), [52, 52]);
    let rest = take_all(&budget.account(None), MemoryUse::Download, STREAM_BYTES);
    assert_eq!(rest.len(), 1);
    let export = take_all(&account("c"), MemoryUse::Download, STREAM_BYTES);
    assert_eq!(export.len(), 1);
    assert_eq!(take_all(&account("c"), MemoryUse::Import, STREAM_BYTES).len(), 14);
}

#[tokio::test(start_paused = true)]
async fn calls_that_hold_memory_and_need_more_get_the_overdraft_in_turn() {
    let account = default_budget().account(None);
    let [first, second, third] = [(); 3].map(|()| WorkMemory::default());
    let _held = [&first, &second].map(|call| call.try_reserve(&account, 60 * MIB).unwrap());
    let overdraft = first.try_reserve(&account, 1 << 40).unwrap();
    assert!(overdraft.is_overdraft());
    assert!(first.try_reserve(&account, MIB).is_some(), "a call does not wait for itself");

    let mut second_wait = pin!(second.reserve(&account, MIB));
    let mut third_wait = pin!(third.reserve(&account, MIB));
    assert!(second_wait.as_mut().now_or_never().is_none());
    assert!(third_wait.as_mut().now_or_never().is_none());
    drop(overdraft);
    let overdraft = second_wait.await.unwrap();
    assert!(overdraft.is_overdraft());
    // The paused clock jumps to the end of the wait.
    assert_eq!(third_wait.await.unwrap_err().code(), Code::RateLimited);
}

#[test]
fn unread_responses_stop_the_overdraft_of_their_tenant_only() {
    let budget = default_budget();
    let [slow, other] = ["slow", "other"].map(|name| budget.account(Some(name.into())));
    let responses = take_all(&slow, MemoryUse::Output, 7 * MIB);
    assert_eq!(responses.len(), 9);
    assert!(slow.try_reserve(MemoryUse::Work, 1 << 40).is_none());
    assert!(other.try_reserve(MemoryUse::Output, 7 * MIB).is_some());
    assert!(other.try_reserve(MemoryUse::Work, 1 << 40).unwrap().is_overdraft());
}

#[test]
fn a_slow_reader_of_the_largest_documents_holds_up_no_other_stream() {
    let budget = default_budget();
    let [slow, other] = ["slow", "other"].map(|name| budget.account(Some(name.into())));
    let stalled = take_all(&slow, MemoryUse::StreamedDocument, 48 * MIB);
    assert_eq!(stalled.len(), 1);
    assert!(slow.try_reserve(MemoryUse::StreamedDocument, MIB).is_some());
    let _unread = slow.count_output(16 * MIB);
    assert!(other.try_reserve(MemoryUse::StreamedDocument, 48 * MIB).is_some());
}

#[test]
fn an_oversized_document_is_decoded_alone_and_holds_up_no_smaller_one() {
    let turns = DecodingTurns::default();
    let _oversized = turns.try_take(1 << 40).unwrap();
    assert!(turns.try_take(33 * MIB).is_none());
    let smaller: Vec<_> = std::iter::from_fn(|| turns.try_take(4 * MIB)).collect();
    assert_eq!(smaller.len(), 8);
}

#[test]
fn a_tenant_leaves_half_of_the_work_to_others() {
    let budget = default_budget();
    let work = |tenant: &str| take_all(&budget.account(Some(tenant.into())), MemoryUse::Work, MIB);
    let first = work("a");
    assert_eq!(first.len(), 60 + 1, "its share and the overdraft");
    assert_eq!(work("b").len(), 60);
}

#[test]
fn a_change_of_the_settings_keeps_the_accounts() {
    let budget = default_budget();
    let account = budget.account(None);
    let _downloads = take_all(&account, MemoryUse::Download, STREAM_BYTES);
    let mut waiting = pin!(account.reserve(MemoryUse::Download, STREAM_BYTES));
    budget.set_limits(&Limits { calls_max: 1, ..Limits::default() });
    assert!(waiting.as_mut().now_or_never().is_none());
    budget.set_limits(&Limits { bodies_bytes_max: 1 << 30, ..Limits::default() });
    assert!(waiting.now_or_never().is_some());
}

#[test]
fn no_order_of_reservations_exceeds_the_budget_or_loses_bytes() {
    let replication_bytes = 32 * MIB;
    let requests_bytes_max = (256 * MIB - replication_bytes) / 4 * 3 + STREAM_BYTES;
    for seed in 0..20u64 {
        let mut state = seed;
        // The linear congruential generator of Knuth's MMIX.
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (state >> 33) % bound
        };
        let budget = MemoryBudget::new(&Limits::default(), replication_bytes);
        let mut grants = Vec::new();
        let mut waits = Vec::new();
        for _ in 0..1000 {
            let tenant = [None, Some("a"), Some("b")][below(3) as usize];
            let account = budget.account(tenant.map(Arc::from));
            let purposes =
                [MemoryUse::Body, MemoryUse::Download, MemoryUse::Import, MemoryUse::Work];
            let purpose = purposes[below(4) as usize];
            let bytes = (1 + below(24)) * MIB;
            match below(5) {
                0 | 1 => waits.push(async move { account.reserve(purpose, bytes).await }.boxed()),
                2 if !waits.is_empty() => drop(waits.remove(below(waits.len() as u64) as usize)),
                _ if !grants.is_empty() => drop(grants.remove(below(grants.len() as u64) as usize)),
                _ => {}
            }
            waits.retain_mut(|wait| wait.now_or_never().map(|grant| grants.push(grant)).is_none());
            let usage = budget.lock().usage;
            assert!(usage.total() <= requests_bytes_max, "seed {seed}: {usage:?}");
            assert!(usage.overdrafts <= 1, "seed {seed}: {usage:?}");
        }
        drop((waits, grants));
        let state = budget.lock();
        assert_eq!(state.usage, Usage::default(), "seed {seed}");
        assert!(state.tenant_usage.values().all(|usage| *usage == Usage::default()), "seed {seed}");
    }
}
