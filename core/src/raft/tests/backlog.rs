//! Entries that are stored and not applied: their memory, and the limits at which a follower waits.

use std::collections::BTreeMap;
use std::pin::pin;

use futures_util::TryStreamExt;

use super::*;
use crate::limits::{RAFT_BACKLOG_BYTES_MAX, RAFT_BACKLOG_ENTRIES_MAX};
use crate::raft::{MemberAddresses, Membership};

fn new_log() -> RaftLog {
    open_log(&log_options(Arc::new(new_sim_disk())))
}

#[test]
fn openraft_holds_no_command_for_the_state_machine_but_replicates_all_of_them() {
    let mut store = new_log().store().unwrap().with_placeholders();
    let members =
        Membership::new(vec![[1].into()], BTreeMap::from([(1, MemberAddresses::default())]));
    let membership =
        RaftLogEntry { log_id: log_id(2, 3), payload: RaftPayload::Membership(members.unwrap()) };
    let entries = vec![data_entry(1, 1, 5000), data_entry(2, 2, 5000), membership.clone()];
    append(&mut store, entries.clone()).unwrap();
    let placeholder = |entry: &RaftLogEntry| RaftLogEntry {
        log_id: entry.log_id,
        payload: RaftPayload::Normal(RaftCommand::placeholder()),
    };
    let placeholders = vec![placeholder(&entries[0]), placeholder(&entries[1]), membership];

    // A running node applies from the stream, and a starting one from a list.
    let mut reader = store.reader();
    let stream = poll_ready_now(RaftLogReader::<TypeConfig>::entries_stream(&mut reader, 1..4));
    assert_eq!(poll_ready_now(stream.try_collect::<Vec<_>>()).unwrap(), placeholders);
    assert_eq!(read_all_entries(&store).unwrap(), placeholders);

    assert_eq!(read_range_prefix(&store, 1, 4).unwrap(), entries);
    assert_eq!(store.reader().read_entry(log_id(2, 2)).unwrap(), entries[1]);
    assert!(store.reader().read_entry(log_id(1, 2)).is_err());
}

#[test]
fn a_follower_waits_while_too_many_committed_bytes_or_entries_are_not_applied() {
    for (count, bytes) in [(3, RAFT_BACKLOG_BYTES_MAX / 2), (RAFT_BACKLOG_ENTRIES_MAX + 2, 1)] {
        let log = new_log();
        let mut store = log.store().unwrap();
        append(&mut store, (1..=count).map(|index| data_entry(1, index, bytes)).collect()).unwrap();
        // Neither the entry that is being applied counts, nor the one that is not committed.
        save_committed(&mut store, Some(log_id(1, count - 1))).unwrap();
        poll_ready_now(log.wait_for_backlog()).unwrap();

        save_committed(&mut store, Some(log_id(1, count))).unwrap();
        let mut waiting = pin!(log.wait_for_backlog());
        assert!(waiting.as_mut().now_or_never().is_none());
        store.reader().mark_applied(1);
        poll_ready_now(waiting).unwrap();
    }
}

#[test]
fn closing_the_log_ends_the_wait_for_the_backlog() {
    let log = new_log();
    let mut store = log.store().unwrap();
    let count = RAFT_BACKLOG_ENTRIES_MAX + 2;
    append(&mut store, (1..=count).map(|index| blank_entry(1, index)).collect()).unwrap();
    save_committed(&mut store, Some(log_id(1, count))).unwrap();
    let mut waiting = pin!(log.wait_for_backlog());
    assert!(waiting.as_mut().now_or_never().is_none());
    drop(store);
    log.clone().close().unwrap();
    assert_eq!(poll_ready_now(waiting).unwrap_err().code(), crate::Code::Closed);
}
