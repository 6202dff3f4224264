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
use parking_lot::Mutex;

use super::{TypeConfig, expect_ready, open};
use crate::cases::is_sampled;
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

struct Inner {
    options: RaftLogOptions,
    shutdown_mode: ShutdownMode,
    /// Number of calls so far that may have written.
    writes: u64,
    /// A short run opens the log again after one in `reopen_every` of these calls.
    reopen_every: u64,
    current: Option<(RaftLog, LogStore)>,
}

impl Inner {
    fn open(&mut self) {
        let log = open(&self.options);
        let store = log.store().unwrap();
        self.current = Some((log, store));
    }
}

/// The store. Clones refer to the same store and serve as readers.
#[derive(Clone)]
pub struct ReopeningStore(Arc<Mutex<Inner>>);

impl ReopeningStore {
    pub fn new(options: RaftLogOptions, shutdown_mode: ShutdownMode, reopen_every: u64) -> Self {
        let mut inner = Inner { options, shutdown_mode, writes: 0, reopen_every, current: None };
        inner.open();
        ReopeningStore(Arc::new(Mutex::new(inner)))
    }

    /// Runs `work`, which only reads, on the store.
    fn read<T>(&self, work: impl FnOnce(&mut LogStore) -> T) -> T {
        work(&mut self.0.lock().current.as_mut().unwrap().1)
    }

    /// Runs `work` on the store, then ends the log and opens it again, if this call is one of `reopen_every`.
    fn write_and_reopen<T>(&self, work: impl FnOnce(&mut LogStore) -> T) -> T {
        let mut inner = self.0.lock();
        let number = inner.writes;
        inner.writes += 1;
        if !is_sampled(inner.reopen_every, number) {
            return work(&mut inner.current.as_mut().unwrap().1);
        }
        let (log, mut store) = inner.current.take().unwrap();
        let outcome = work(&mut store);
        drop(store);
        if let ShutdownMode::Close = inner.shutdown_mode {
            log.close().unwrap();
        }
        inner.open();
        outcome
    }

    fn reader(&self) -> RaftLogReadHandle {
        self.0.lock().current.as_ref().unwrap().1.reader()
    }
}

impl RaftLogStorage<TypeConfig> for ReopeningStore {
    type LogReader = ReopeningStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.read(|store| expect_ready(store.get_log_state()))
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
        self.read(|store| expect_ready(RaftLogStorage::<TypeConfig>::read_committed(store)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftLogEntry> = entries.into_iter().collect();
        self.write_and_reopen(|store| expect_ready(store.append(entries, callback)))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write_and_reopen(|store| super::truncate(store, last))
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.write_and_reopen(|store| super::purge(store, upto))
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
        expect_ready(RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, range))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let mut reader = self.reader();
        expect_ready(RaftLogReader::<TypeConfig>::read_vote(&mut reader))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        shutdown_mode: u64,
    ) -> io::Result<Vec<RaftLogEntry>> {
        let mut reader = self.reader();
        expect_ready(RaftLogReader::<TypeConfig>::limited_get_log_entries(
            &mut reader,
            start,
            shutdown_mode,
        ))
    }
}
