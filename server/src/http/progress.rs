//! Streams the progress of a long call as JSON lines. The last line has its result or its error.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use blockdb::Result;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::response::{NDJSON, with_media_type};
use super::route::HttpResult;
use crate::requests::problem::HttpProblem;

/// The time between two lines.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// The progress of a call. Its threads set this, and never wait for the client.
#[derive(Debug, Default)]
pub struct CallProgress {
    /// The completed units. It never decreases, even if threads report out of order.
    completed_units: AtomicU64,
    /// The number of all units, as last reported.
    total_units: AtomicU64,
}

impl CallProgress {
    /// Records that `done` of `total` units are complete.
    pub fn set(&self, done: u64, total: u64) {
        self.total_units.store(total, Ordering::Relaxed);
        self.completed_units.fetch_max(done, Ordering::Relaxed);
    }

    fn to_json(&self) -> Value {
        let [done, total] =
            [&self.completed_units, &self.total_units].map(|it| it.load(Ordering::Relaxed));
        json!({ "progress": { "done": done, "total": total } })
    }
}

/// Answers with the `progress` of `work`, and then with its result as `report`. An error before the first line is a
/// normal error response. `work` is dropped if the client disconnects.
pub async fn stream_progress<T: Serialize + Send + 'static>(
    progress: Arc<CallProgress>,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> HttpResult {
    let to_json_line = |value: Value| Bytes::from(format!("{value}\n"));
    let mut work = Box::pin(work);
    if let Ok(report) = timeout(REPORT_INTERVAL, &mut work).await {
        return Ok(with_media_type(NDJSON, to_json_line(json!({ "report": report? }))));
    }
    let lines = stream::unfold(Some((work, progress)), move |pending| async move {
        let (mut work, progress) = pending?;
        let (value, pending) = match timeout(REPORT_INTERVAL, &mut work).await {
            Err(_) => (progress.to_json(), Some((work, progress))),
            Ok(Ok(report)) => (json!({ "report": report }), None),
            Ok(Err(error)) => (json!({ "error": HttpProblem::from(error).to_json() }), None),
        };
        Some((Ok(to_json_line(value)), pending))
    });
    // The compression polls a body again after its end.
    Ok(with_media_type(NDJSON, super::stream::body_from_chunks(lines.fuse())))
}

#[cfg(test)]
mod tests {
    use blockdb::Error;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_error_follows_the_progress_as_the_last_line() {
        let progress = Arc::new(CallProgress::default());
        progress.set(1, 4);
        let work = async {
            tokio::time::sleep(REPORT_INTERVAL * 5 / 2).await;
            Err::<(), _>(Error::invalid("too late"))
        };
        let Ok(response) = stream_progress(progress, work).await else {
            panic!("the error came first")
        };
        let mut body = response.into_body().into_data_stream();
        let mut next = async || {
            body.next().await.map(|line| serde_json::from_slice::<Value>(&line.unwrap()).unwrap())
        };
        assert_eq!(next().await, Some(json!({ "progress": { "done": 1, "total": 4 } })));
        assert_eq!(next().await.unwrap()["error"]["detail"], "too late");
        assert_eq!((next().await, next().await), (None, None));
    }
}
