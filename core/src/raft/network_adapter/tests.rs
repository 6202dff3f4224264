//! Tests of skipping requests that carry only a commit index.

use super::*;
use crate::raft::types::RaftCommand;
use crate::raft::{LogId, TypeConfig, Vote};
use crate::shard::replica::raft_entry::ENTRY_HEADER;

/// A request with `count` entries.
fn request(count: u64) -> AppendEntriesRequest<TypeConfig> {
    let entry = |index| RaftLogEntry {
        log_id: LogId::new_term_index(1, index),
        payload: RaftPayload::Blank,
    };
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: None,
        entries: (1..=count).map(entry).collect(),
        leader_commit: None,
    }
}

#[test]
fn a_request_without_entries_is_sent_only_if_no_other_follows_soon() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let requests = stream::iter([0, 2, 0, 0, 1, 0].map(request));
        let sent = piggyback_commits::<TypeConfig, _>(requests, COMMIT_DELAY_MAX);
        let counts: Vec<usize> = sent.map(|request| request.entries.len()).collect().await;
        assert_eq!(counts, [2, 1, 0]);
        let idle = stream::iter([0].map(request)).chain(stream::pending());
        let mut sent = Box::pin(piggyback_commits::<TypeConfig, _>(idle, COMMIT_DELAY_MAX));
        assert!(sent.next().await.unwrap().entries.is_empty());
    });
}

#[test]
fn after_a_batch_of_many_writers_the_commit_index_waits_longer_but_is_sent() {
    let batch_entry_header = [&ENTRY_HEADER[..], &[2], &[0; 12], &u32::MAX.to_le_bytes()].concat();
    let mut batch = request(1);
    batch.entries[0].payload =
        RaftPayload::Normal(RaftCommand::new(batch_entry_header.into()).unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let requests = stream::iter([batch, request(0)]).chain(stream::pending());
        let sent = piggyback_commits::<TypeConfig, _>(requests, COMMIT_DELAY_MAX).take(2);
        let started_at = TypeConfig::now();
        let counts: Vec<usize> = sent.map(|request| request.entries.len()).collect().await;
        assert_eq!(counts, [1, 0]);
        assert!(TypeConfig::now() - started_at >= COMMIT_DELAY_MAX);
    });
}
