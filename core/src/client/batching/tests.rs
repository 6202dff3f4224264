//! Tests of the queues, with a function in place of the server.

use super::*;
use crate::client::security::ClientSecurity;

/// A request with this count makes its call last until [`END_OF_SLOW_CALL`] is notified.
const SLOW_REQUEST_MARKER: u64 = 7;
static END_OF_SLOW_CALL: tokio::sync::Notify = tokio::sync::Notify::const_new();

/// Answers each request with the number of requests in its call.
fn respond_with_batch_len(
    _: Arc<ClientTransport>,
    requests: Vec<v1::CountResponse>,
) -> BatchFuture<usize> {
    Box::pin(async move {
        if requests.iter().any(|request| request.count == SLOW_REQUEST_MARKER) {
            END_OF_SLOW_CALL.notified().await;
        }
        // The round trip, during which further requests arrive.
        tokio::time::sleep(Duration::from_millis(2)).await;
        let count = requests.len();
        Ok(requests.iter().map(|_| Some(Ok(count))).collect())
    })
}

type CountingBatcher = Arc<RequestBatcher<v1::CountResponse, usize>>;

/// The transport is never used, so it opens no connection.
fn counting_fixture() -> (Arc<ClientTransport>, CountingBatcher) {
    let timeout = Duration::from_secs(60);
    let security = ClientSecurity::default();
    let transport = ClientTransport::new("http://127.0.0.1:1", timeout, None, &security);
    (Arc::new(transport.unwrap()), RequestBatcher::new(respond_with_batch_len))
}

fn submit_count(fixture: &(Arc<ClientTransport>, CountingBatcher), count: u64) -> usize {
    let (transport, batcher) = fixture;
    let request = v1::CountResponse { count, left_out: Vec::new() };
    let batcher = batcher.clone();
    let task_transport = transport.clone();
    let submit_future =
        async move { batcher.submit(&task_transport, &request, task_transport.deadline()).await };
    let Reply::Answer(batch_len) = transport.block_on(submit_future) else { panic!("no answer") };
    batch_len.unwrap()
}

#[test]
fn a_lone_request_is_sent_alone_and_those_that_arrive_meanwhile_together() {
    let fixture = counting_fixture();
    assert_eq!(submit_count(&fixture, 1), 1);
    let largest_batch = std::thread::scope(|scope| {
        let work = || (0..20).map(|_| submit_count(&fixture, 1)).max();
        let threads: Vec<_> = (0..8).map(|_| scope.spawn(work)).collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap()).max()
    });
    assert!(largest_batch > Some(1), "{largest_batch:?}");
}

#[test]
fn each_group_has_one_queue_of_its_own() {
    let batcher = GroupBatchers::new(respond_with_batch_len);
    assert!(Arc::ptr_eq(&batcher.for_group(1), &batcher.for_group(1)));
    assert!(!Arc::ptr_eq(&batcher.for_group(1), &batcher.for_group(2)));
}

#[test]
fn others_do_not_wait_for_a_slow_call() {
    let fixture = counting_fixture();
    std::thread::scope(|scope| {
        let slow_caller = scope.spawn(|| submit_count(&fixture, SLOW_REQUEST_MARKER));
        while fixture.1.queue.lock().sent_count == 0 {
            std::thread::yield_now();
        }
        for _ in 0..10 {
            submit_count(&fixture, 1);
        }
        assert!(!slow_caller.is_finished());
        END_OF_SLOW_CALL.notify_one();
    });
}
