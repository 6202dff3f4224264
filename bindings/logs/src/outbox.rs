//! The bounded buffer of one process, and the thread that writes it to the database.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use blockdb::unstable::system::{Host, KeyGenerator, spawn_error};
use blockdb::{Code, Document, Result};

use crate::notices::{DroppedLines, line_time, print_line};
use crate::writer::{KeyedLine, LineWriter};
use crate::{LogDbKind, LogTarget, LoggerKind, OpenDb, STALL_TIMEOUT_MS};

/// A batch ends with the line that reaches this size.
const BATCH_BYTES: u64 = 4 << 20;
/// The memory of a line besides its document.
const LINE_OVERHEAD_BYTES: u64 = 128;
/// How long a caller waits for the connection to a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a failure that can pass by itself.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The pause doubles up to this after other failures. A server records each refused token.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The name of the writing thread.
const THREAD_NAME: &str = "blockdb-logs";

/// The lines of one process that are not yet stored. After it is dropped, its thread stores the rest and ends.
///
/// The lines that it cannot store before the process ends are printed on the standard error.
pub struct Outbox(Arc<OutboxInner>);

struct OutboxInner {
    /// The destination and the size of the buffer. The writing thread has its own copy, in which it
    /// can replace `open_db`.
    target: LogTarget,
    /// The real clock, randomness and threads.
    host: Host,
    /// Generates the key of a line when it is added, so that a retry writes the same key.
    key_generator: KeyGenerator,
    /// Shared between the callers and the writing thread. It is never held during a write, and both
    /// condition variables wait with it.
    state: Mutex<BufferState>,
    /// Wakes the writing thread.
    item_added: Condvar,
    /// Wakes the callers.
    batch_written: Condvar,
}

enum QueueItem {
    Line(KeyedLine),
    /// The key for the notice about lines that a full buffer has dropped, and their number and times.
    Dropped(String, DroppedLines),
    /// Closes the database. Later lines open it again, with this function if there is one.
    Close(Option<OpenDb>),
}

/// The buffer and the progress of the writing thread, guarded by `OutboxInner::state`.
#[derive(Default)]
struct BufferState {
    /// The items that the writing thread has not taken yet, oldest first.
    queue: VecDeque<QueueItem>,
    /// The number of items that were ever added.
    items_added: u64,
    /// The number of items that are finished. Only the writing thread advances it, after each batch. A `PendingFlush`
    /// ends when it reaches its `items_target`.
    items_finished: u64,
    /// The size of the lines that are not stored yet.
    pending_bytes: u64,
    /// The items that the writing thread has taken and not finished. They precede `queue`.
    batch: Arc<Vec<QueueItem>>,
    /// The number of items up to the last printed one.
    items_printed: u64,
    /// Whether the process is ending, or the `Outbox` is dropped. Each wait that fails then prints the pending lines.
    is_ending: bool,
    /// The number of lines that were refused even as text.
    lost_lines: u64,
    /// Whether the database was opened since the last `QueueItem::Close`. Until then, a caller waits
    /// only briefly for a server.
    is_connected: bool,
    /// Whether the current batch has failed, and is being retried. A full buffer then drops new
    /// lines.
    is_failing: bool,
    /// Whether a caller's wait has timed out, and nothing was stored since then.
    is_stalled: bool,
    /// Set when the `Outbox` is dropped. The writing thread exits as soon as the queue is empty.
    is_outbox_dropped: bool,
}

/// How long a caller waits for its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushTimeout {
    /// For a call of the logger: while the database makes progress. After a timeout, such calls do not wait until the
    /// database makes progress again.
    LogCall,
    /// For the end of the process: while the database makes progress. Lines that are not stored are printed, also
    /// those that are logged later.
    ProcessExit,
    /// For this time.
    Fixed(Duration),
}

/// A wait for the lines that were added before it began.
pub struct PendingFlush {
    shared: Arc<OutboxInner>,
    timeout: FlushTimeout,
    /// The number of items that must be finished.
    items_target: u64,
    /// The number of finished items at the last progress, and its monotonic time.
    items_seen: u64,
    last_progress_us: u64,
}

impl Outbox {
    /// Starts the writing thread. The database is opened for the first line.
    pub fn start(target: LogTarget) -> Result<Outbox> {
        let (state, item_added, batch_written, key_generator) = Default::default();
        let shared = Arc::new(OutboxInner {
            target,
            host: Host::real(),
            key_generator,
            state,
            item_added,
            batch_written,
        });
        let writer_shared = shared.clone();
        let started =
            shared.host.threads.start(THREAD_NAME, Box::new(move || writer_shared.run_writer()));
        started.map_err(|cause| spawn_error(THREAD_NAME, &cause))?;
        Ok(Outbox(shared))
    }

    /// Adds a line, and never blocks. If the buffer is full and the database is unavailable, the line is dropped and
    /// counted. If it is full and the database works, the result is false: wait with [`FlushTimeout::LogCall`], and
    /// add the line again.
    pub fn add(&self, line: &Document) -> Result<bool> {
        let OutboxInner { target, host, key_generator, .. } = &*self.0;
        let key = || key_generator.next(host.clock.wall_us(), &*host.random).to_string();
        let mut state = self.0.lock();
        let has_room = state.pending_bytes == 0 || state.pending_bytes < target.buffer_bytes_max;
        // At the end of the process, a stalled line is printed instead of dropped.
        if has_room || (state.is_ending && state.is_stalled) {
            state.pending_bytes += buffered_bytes(line);
            self.0.push(&mut state, QueueItem::Line((key(), line.clone())));
        } else if !state.is_failing && !state.is_stalled {
            return Ok(false);
        } else if let Some(QueueItem::Dropped(_, dropped)) = state.queue.back_mut() {
            dropped.last_time = line_time(line)?;
            dropped.line_count += 1;
        } else {
            let dropped = DroppedLines {
                line_count: 1,
                first_time: line_time(line)?,
                last_time: line_time(line)?,
            };
            self.0.push(&mut state, QueueItem::Dropped(key(), dropped));
            let option = if target.logger == LoggerKind::Pino { "bufferMb" } else { "buffer_mb" };
            target.warn(&format!(
                "the buffer is full, so new lines are dropped and counted; see {option}"
            ));
        }
        Ok(true)
    }

    /// Closes the database after the earlier lines. A later line opens it again, with `open` if it is given.
    pub fn close(&self, open: Option<OpenDb>) {
        self.0.push(&mut self.0.lock(), QueueItem::Close(open));
    }

    /// Begins to wait for the lines that were added so far.
    pub fn begin_flush(&self, timeout: FlushTimeout) -> PendingFlush {
        let mut state = self.0.lock();
        state.is_ending |= timeout == FlushTimeout::ProcessExit;
        let last_progress_us = self.0.host.clock.monotonic_us();
        PendingFlush {
            shared: self.0.clone(),
            timeout,
            items_target: state.items_added,
            items_seen: state.items_finished,
            last_progress_us,
        }
    }

    /// The number of lines since the previous call that the collection has refused even as text.
    pub fn take_lost_count(&self) -> u64 {
        std::mem::take(&mut self.0.lock().lost_lines)
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_outbox_dropped = true;
        // Nothing will wait for these lines at the end of the process.
        state.is_ending = true;
        if state.is_failing || state.is_stalled {
            self.0.print_pending_if_ending(&mut state);
        }
        self.0.item_added.notify_one();
    }
}

impl PendingFlush {
    /// Blocks for at most `max_wait`. Returns whether the lines are stored, or `None` if the wait goes on.
    pub fn poll(&mut self, max_wait: Duration) -> Option<bool> {
        let OutboxInner { target, host, batch_written, .. } = &*self.shared;
        let mut state = self.shared.lock();
        let start_us = host.clock.monotonic_us();
        while state.items_finished < self.items_target {
            if self.timeout == FlushTimeout::LogCall && state.is_stalled {
                self.shared.print_pending_if_ending(&mut state);
                return Some(false);
            }
            let now_us = host.clock.monotonic_us();
            if state.items_finished > self.items_seen
                && !matches!(self.timeout, FlushTimeout::Fixed(_))
            {
                self.items_seen = state.items_finished;
                self.last_progress_us = now_us;
            }
            let limit = match self.timeout {
                FlushTimeout::Fixed(time) => time,
                FlushTimeout::LogCall
                    if target.db_kind == LogDbKind::Server && !state.is_connected =>
                {
                    CONNECT_TIMEOUT
                }
                FlushTimeout::LogCall | FlushTimeout::ProcessExit => {
                    Duration::from_millis(STALL_TIMEOUT_MS)
                }
            };
            let remaining =
                limit.saturating_sub(Duration::from_micros(now_us - self.last_progress_us));
            if remaining.is_zero() {
                self.report_timeout(&mut state, limit);
                return Some(false);
            }
            let remaining =
                remaining.min(max_wait.checked_sub(Duration::from_micros(now_us - start_us))?);
            let (guard, wait_result) = batch_written
                .wait_timeout(state, remaining)
                .unwrap_or_else(PoisonError::into_inner);
            state = guard;
            if wait_result.timed_out() && max_wait.is_zero() {
                return None;
            }
        }
        Some(true)
    }

    /// Blocks until the wait ends. Returns whether the lines are stored.
    pub fn block_until_done(mut self) -> bool {
        self.poll(Duration::MAX) == Some(true)
    }

    fn report_timeout(&self, state: &mut BufferState, limit: Duration) {
        match self.timeout {
            FlushTimeout::Fixed(_) => return,
            FlushTimeout::LogCall => self.shared.target.warn(&format!(
                "no line was stored for {limit:?}; calls do not wait until this changes"
            )),
            FlushTimeout::ProcessExit => {}
        }
        state.is_stalled = true;
        self.shared.print_pending_if_ending(state);
    }
}

impl OutboxInner {
    fn lock(&self) -> MutexGuard<'_, BufferState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, state: &mut BufferState, item: QueueItem) {
        state.queue.push_back(item);
        state.items_added += 1;
        self.item_added.notify_one();
    }

    /// Prints each pending line once, as JSON. The lines stay in the buffer, because the database may still come back.
    fn print_pending_if_ending(&self, state: &mut BufferState) {
        if !state.is_ending {
            return;
        }
        let printed_count = state.items_printed.saturating_sub(state.items_finished) as usize;
        let items = state.batch.iter().chain(&state.queue).skip(printed_count);
        let lines: Vec<KeyedLine> = items.filter_map(|item| self.line_of(item)).collect();
        state.items_printed = state.items_added;
        if !lines.is_empty() {
            let count = lines.len();
            self.target
                .warn(&format!("the logger ends, and these {count} lines may not be stored:"));
            lines.iter().for_each(|(_, line)| print_line(&line.to_json()));
        }
    }

    /// The document that stores an item.
    fn line_of(&self, item: &QueueItem) -> Option<KeyedLine> {
        match item {
            QueueItem::Line(line) => Some(line.clone()),
            QueueItem::Dropped(key, dropped) => {
                let notice = self.target.dropped_notice(dropped);
                let notice =
                    notice.inspect_err(|error| self.target.warn(&format!("{dropped:?}: {error}")));
                Some((key.clone(), notice.ok()?))
            }
            QueueItem::Close(_) => None,
        }
    }

    /// The main loop of the writing thread.
    fn run_writer(&self) {
        let mut writer = LineWriter::new(self.target.clone());
        while let Some((items, bytes)) = self.take_batch() {
            let batch: Vec<KeyedLine> =
                items.iter().filter_map(|item| self.line_of(item)).collect();
            let close = match items.last() {
                Some(QueueItem::Close(open)) => Some(open),
                _ => None,
            };
            let lost_count =
                if batch.is_empty() { 0 } else { self.write_with_retries(&mut writer, &batch) };
            if let Some(open) = close {
                writer.close();
                if let Some(open) = open {
                    writer.target.open_db = open.clone();
                }
            }

            // Publish the progress, and wake the callers.
            let mut state = self.lock();
            state.items_finished += items.len() as u64;
            state.batch = Arc::default();
            state.pending_bytes -= bytes;
            state.lost_lines += lost_count;
            state.is_connected &= close.is_none();
            state.is_failing = false;
            state.is_stalled = false;
            self.batch_written.notify_all();
        }
        writer.close();
    }

    /// Waits for one item, and takes those that already follow it, with the size of their lines. `None` at the end.
    fn take_batch(&self) -> Option<(Arc<Vec<QueueItem>>, u64)> {
        let is_idle = |state: &mut BufferState| state.queue.is_empty() && !state.is_outbox_dropped;
        let wait_result = self.item_added.wait_while(self.lock(), is_idle);
        let mut state = wait_result.unwrap_or_else(PoisonError::into_inner);
        let mut items = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES && !matches!(items.last(), Some(QueueItem::Close(_))) {
            let Some(item) = state.queue.pop_front() else { break };
            if let QueueItem::Line((_, line)) = &item {
                bytes += buffered_bytes(line);
            }
            items.push(item);
        }
        state.batch = Arc::new(items);
        (!state.batch.is_empty()).then(|| (state.batch.clone(), bytes))
    }

    /// Repeats the write until it succeeds. Each new kind of failure is printed once. Returns the number of lost
    /// lines.
    fn write_with_retries(&self, writer: &mut LineWriter, batch: &[KeyedLine]) -> u64 {
        let name = &self.target.collection;
        let mut failure = None::<Code>;
        let mut pause = RETRY_DELAY;
        loop {
            let result = writer.open().and_then(|db| {
                self.lock().is_connected = true;
                writer.write(&db, batch, failure.is_some())
            });
            let error = match result {
                Ok(lost) if failure.is_none() => return lost,
                Ok(lost) => {
                    self.target.warn(&format!("writing to {name:?} works again"));
                    return lost;
                }
                Err(error) => error,
            };
            if failure.replace(error.code()) != Some(error.code()) {
                let code = error.code().as_str();
                let detail = error.detail();
                self.target.warn(&format!(
                    "cannot write to {name:?}, so lines wait in the buffer: {code}: {detail}"
                ));
            }
            // Opening again replaces a dead connection, reads the file of the token, and recovers from a failed disk.
            if self.target.db_kind == LogDbKind::Server || !error.code().retryable() {
                writer.close();
            }
            pause =
                if error.code().retryable() { RETRY_DELAY } else { RETRY_DELAY_MAX.min(2 * pause) };

            let mut state = self.lock();
            state.is_failing = true;
            if state.is_outbox_dropped {
                self.print_pending_if_ending(&mut state);
            }
            // Other options for opening can end the failure, so they also apply to earlier lines.
            for item in &state.queue {
                if let QueueItem::Close(Some(open)) = item {
                    writer.target.open_db = open.clone();
                }
            }
            // New lines do not shorten the pause.
            drop(self.item_added.wait_timeout_while(state, pause, |_| true));
        }
    }
}

fn buffered_bytes(line: &Document) -> u64 {
    line.len_bytes() as u64 + LINE_OVERHEAD_BYTES
}
