//! Streams the progress of a long call as JSON lines. The last line has its result or its error.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use blockdb::Result;
use bytes::Bytes;
use futures_util::stream;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::answer::{NDJSON, typed};
use super::route::Answer;
use crate::requests::problem::Problem;

/// The time between two lines.
const EVERY: Duration = Duration::from_millis(250);

/// How far a call is. Its threads set this, and never wait for the client.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    /// Notes that `done` of `total` units are complete.
    pub fn set(&self, done: u64, total: u64) {
        self.total.store(total, Ordering::Relaxed);
        self.done.fetch_max(done, Ordering::Relaxed);
    }

    fn to_json(&self) -> Value {
        let [done, total] = [&self.done, &self.total].map(|it| it.load(Ordering::Relaxed));
        json!({ "progress": { "done": done, "total": total } })
    }
}

/// Answers with the `progress` of `work`, and then with its result as `report`. An error before the first line is a normal
/// error response. `work` is dropped if the client disconnects.
pub async fn lines<T: Serialize + Send + 'static>(
    progress: Arc<Progress>,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Answer {
    let line = |value: Value| Bytes::from(format!("{value}\n"));
    let mut work = Box::pin(work);
    if let Ok(report) = timeout(EVERY, &mut work).await {
        return Ok(typed(NDJSON, line(json!({ "report": report? }))));
    }
    let lines = stream::unfold(Some((work, progress)), move |running| async move {
        let (mut work, progress) = running?;
        let (value, running) = match timeout(EVERY, &mut work).await {
            Err(_) => (progress.to_json(), Some((work, progress))),
            Ok(Ok(report)) => (json!({ "report": report }), None),
            Ok(Err(error)) => (json!({ "error": Problem::from(error).to_json() }), None),
        };
        Some((Ok(line(value)), running))
    });
    Ok(typed(NDJSON, super::stream::body(lines)))
}
