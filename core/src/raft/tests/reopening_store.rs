//! A store that is opened again after every call that may have written, or after a part of these calls. So the data
//! that a reader sees comes from disk.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{self, Stream};
use openraft::storage::{IOFlushed, LeaderBoundedStreamResult, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::{TypeConfig, open_log, poll_ready_now};
use crate::cases::should_run_case;
use crate::host::locks::Mutex;
use crate::raft::{
    LeaderId, LogId, LogStore, RaftLog, RaftLogEntry, RaftLogOptions, RaftLogReadHandle, Vote,
};

/// How the log ends before it is opened again.
#[derive(Clone, Copy)]
pub enum ShutdownMode {
    /// It is closed.
    Close,
    /// The process is killed.
    Kill,
}

struct ReopeningState {
    options: RaftLogOptions,
    shutdown_mode: ShutdownMode,
    /// Number of calls so far that may have written.
    write_count: u64,
    /// A short test run opens the log again after one in `reopen_every` of these calls, a soak run after each.
    reopen_every: u64,
    current: Option<(RaftLog, LogStore)>,
}

impl ReopeningState {
    fn open(&mut self) {
        let log = open_log(&self.options);
        let store = log.store().unwrap();
        self.current = Some((log, store));
    }
}

/// The store. Clones refer to the same store and serve as readers.
#[derive(Clone)]
pub struct ReopeningStore(Arc<Mutex<ReopeningState>>);

impl ReopeningStore {
    pub fn new(options: RaftLogOptions, shutdown_mode: ShutdownMode, reopen_every: u64) -> Self {
        let mut state =
            ReopeningState { options, shutdown_mode, write_count: 0, reopen_every, current: None };
        state.open();
        ReopeningStore(Arc::new(Mutex::new(state)))
    }

    /// Runs `work`, which only reads, on the store.
    fn read<T>(&self, work: impl FnOnce(&mut LogStore) -> T) -> T {
        work(&mut self.0.lock().current.as_mut().unwrap().1)
    }

    /// Runs `work` on the store, then ends the log and opens it again, if this call is one of `reopen_every`.
    fn write_and_reopen<T>(&self, work: impl FnOnce(&mut LogStore) -> T) -> T {
        let mut state = self.0.lock();
        let write_index = state.write_count;
        state.write_count += 1;
        if !should_run_case(state.reopen_every, write_index) {
            return work(&mut state.current.as_mut().unwrap().1);
        }
        let (log, mut store) = state.current.take().unwrap();
        let outcome = work(&mut store);
        drop(store);
        if let ShutdownMode::Close = state.shutdown_mode {
            log.close().unwrap();
        }
        state.open();
        outcome
    }

    fn reader(&self) -> RaftLogReadHandle {
        self.0.lock().current.as_ref().unwrap().1.reader()
    }
}

impl RaftLogStorage<TypeConfig> for ReopeningStore {
    type LogReader = ReopeningStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.read(|store| poll_ready_now(store.get_log_state()))
    }

    async fn get_log_reader(&mut self) -> ReopeningStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write_and_reopen(|store| super::save_vote(store, *vote))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.write_and_reopen(|store| super::save_committed(store, committed))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.read(|store| poll_ready_now(RaftLogStorage::<TypeConfig>::read_committed(store)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftLogEntry> = entries.into_iter().collect();
        self.write_and_reopen(|store| poll_ready_now(store.append(entries, callback)))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write_and_reopen(|store| super::truncate(store, last))
    }

    async fn purge(&mut self, last_purged: LogId) -> io::Result<()> {
        self.write_and_reopen(|store| super::purge(store, last_purged))
    }
}

impl RaftLogReader<TypeConfig> for ReopeningStore {
    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<TypeConfig>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let mut reader = self.reader();
        let items: Vec<_> = reader.leader_bounded_stream(leader, range).await.collect().await;
        stream::iter(items)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftLogEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let mut reader = self.reader();
        let stream = RaftLogReader::<TypeConfig>::entries_stream(&mut reader, range).await;
        stream::iter(stream.collect::<Vec<_>>().await)
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftLogEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let mut reader = self.reader();
        poll_ready_now(RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, range))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let mut reader = self.reader();
        poll_ready_now(RaftLogReader::<TypeConfig>::read_vote(&mut reader))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftLogEntry>> {
        let mut reader = self.reader();
        poll_ready_now(RaftLogReader::<TypeConfig>::limited_get_log_entries(
            &mut reader,
            start,
            end,
        ))
    }
}
