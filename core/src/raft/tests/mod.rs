//! Tests of the Raft log, on simulated disks and on real files.

mod backlog;
mod concurrent;
mod crash;
mod damage;
mod fault;
#[cfg(not(schedule_exploration))]
mod feature_levels;
mod model;
mod network;
mod openraft_suite;
mod random;
mod reopening_store;
mod segments;
mod state_machine;
mod state_transfer;
mod sync_threads;
mod three_nodes;

use std::future::Future;
use std::sync::Arc;

use futures_util::FutureExt;
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use super::{
    LogId, LogStore, RaftCommand, RaftLog, RaftLogEntry, RaftLogOptions, RaftPayload, TypeConfig,
    Vote,
};
use crate::disk::Vfs;
use crate::disk::simulated::SimDisk;
use crate::shard::replica::raft_entry::ENTRY_HEADER;

const DATABASE_ID: [u8; 16] = [7; 16];
/// The number of the group in most tests.
const GROUP_ID: u32 = 7;
const DIR: &str = "db/log";

/// Creates a simulated disk that contains only the folder of the database.
fn new_sim_disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    disk
}

fn log_options(vfs: Arc<dyn Vfs>) -> RaftLogOptions {
    RaftLogOptions { group_number: GROUP_ID, ..RaftLogOptions::new(vfs, DIR, DATABASE_ID) }
}

/// Options with segments of one page, so that segments are recycled often, and with a very small cache.
fn small_log_options(disk: &SimDisk) -> RaftLogOptions {
    RaftLogOptions { segment_bytes: 4096, cache_bytes: 600, ..log_options(Arc::new(disk.clone())) }
}

fn open_log(options: &RaftLogOptions) -> RaftLog {
    RaftLog::open(options).unwrap_or_else(|error| panic!("{error}")).0
}

/// Returns the output of a future that must be ready immediately. No call of the store waits.
fn poll_ready_now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("the call does not wait")
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

fn blank_entry(term: u64, index: u64) -> RaftLogEntry {
    RaftLogEntry { log_id: log_id(term, index), payload: RaftPayload::Blank }
}

/// Creates an entry with `bytes` bytes that differ from those of all other entries.
fn data_entry(term: u64, index: u64, bytes: usize) -> RaftLogEntry {
    let content: Vec<u8> = (0..bytes as u64)
        .map(|offset| ((term * 41 + index * 31 + offset * 7) % 255 + 1) as u8)
        .collect();
    RaftLogEntry {
        log_id: log_id(term, index),
        payload: RaftPayload::Normal(raft_command(&content)),
    }
}

fn raft_command(content: &[u8]) -> RaftCommand {
    RaftCommand::new([&ENTRY_HEADER[..], content].concat().into()).unwrap()
}

/// Appends entries. Checks that the completion is reported before the call returns.
fn append(store: &mut LogStore, entries: Vec<RaftLogEntry>) -> std::io::Result<()> {
    let (sender, completion) = TypeConfig::oneshot();
    let outcome = poll_ready_now(RaftLogStorage::<TypeConfig>::append(
        store,
        entries,
        IOFlushed::signal(sender),
    ));
    let completion =
        poll_ready_now(completion).expect("a completion was reported before the call returned");
    assert_eq!(completion.is_ok(), outcome.is_ok());
    outcome
}

fn save_vote(store: &mut LogStore, vote: Vote) -> std::io::Result<()> {
    poll_ready_now(RaftLogStorage::<TypeConfig>::save_vote(store, &vote))
}

fn save_committed(store: &mut LogStore, committed: Option<LogId>) -> std::io::Result<()> {
    poll_ready_now(RaftLogStorage::<TypeConfig>::save_committed(store, committed))
}

fn truncate(store: &mut LogStore, last: Option<LogId>) -> std::io::Result<()> {
    poll_ready_now(RaftLogStorage::<TypeConfig>::truncate_after(store, last))
}

fn purge(store: &mut LogStore, last_purged: LogId) -> std::io::Result<()> {
    poll_ready_now(RaftLogStorage::<TypeConfig>::purge(store, last_purged))
}

fn read_range_prefix(store: &LogStore, start: u64, end: u64) -> std::io::Result<Vec<RaftLogEntry>> {
    let mut reader = store.reader();
    poll_ready_now(RaftLogReader::<TypeConfig>::limited_get_log_entries(&mut reader, start, end))
}

fn read_all_entries(store: &LogStore) -> std::io::Result<Vec<RaftLogEntry>> {
    let mut reader = store.reader();
    poll_ready_now(RaftLogReader::<TypeConfig>::try_get_log_entries(&mut reader, ..))
}
