//! Tests of how a connection sends its responses.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use blockdb::api::remote::{CoalescingStream, ConnectionObserver};
use tokio::io::{AsyncWriteExt, sink};

use super::ConnectionActivity;

#[test]
fn the_last_response_is_sent_without_waiting_for_other_tasks() {
    for has_request in [false, true] {
        let activity = Arc::new(ConnectionActivity::default());
        activity.note_read(b"PRI * HTTP/2.0\r\n");
        let _busy = has_request.then(|| activity.begin_request());
        let mut stream = CoalescingStream::new(sink(), activity.clone());
        let mut connection = pin!(async move {
            stream.write_all(b"response").await?;
            stream.flush().await
        });
        let poll_result =
            activity.poll_connection(connection.as_mut(), &mut Context::from_waker(Waker::noop()));
        assert_eq!(poll_result.is_pending(), has_request);
    }
}
