//! Checks that a position belongs to a log, and finds the first record after it.
//!
//! A log is replaced by another one when its database is restored from an older backup, and when its
//! collection is dropped and created again. The new log may have as many records as the old one, so a
//! sequence number does not identify the log. The commit time of a record does, because it differs between
//! the two logs.
//!
//! Only a process that has all records can refuse a position. A node of a cluster that does not lead may lack
//! the newest ones.

use std::sync::Arc;

use crate::api::feed_position::FeedPosition;
use crate::api::position::{LogBound, LogPosition};
use crate::collection::CollectionId;
use crate::collection::descriptor::CollectionStatus;
use crate::database::Database;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::shard::state::{CollectionView, ShardState};

/// Returns the first sequence number after `after`, or `default_seq` if no position is given. Refuses a sequence
/// number beyond the end of the log.
pub fn validated_first_seq_after(
    database: &Arc<Database>,
    view: &CollectionView,
    after: LogBound,
    default_seq: u64,
) -> Result<u64> {
    if let LogBound::Place(LogPosition::Seq(seq)) = after {
        check_before_log_end(view, seq, None)
            .map_err(|error| defer_to_leader_error(database, error))?;
    }
    seq_after(database, view, after, default_seq)
}

/// Returns the first sequence number after `bound`, or `default_seq` if no position is given. A plain sequence number
/// may be beyond the end of the log.
pub fn seq_after(
    database: &Arc<Database>,
    view: &CollectionView,
    bound: LogBound,
    default_seq: u64,
) -> Result<u64> {
    let seq = match bound {
        LogBound::Open => return Ok(default_seq),
        LogBound::Place(LogPosition::Time(time)) => {
            return view.seq_at_time(time.micros().saturating_add(1));
        }
        LogBound::Place(LogPosition::Seq(seq)) => Ok(seq),
        LogBound::Record { seq, time } => check_record(view, seq, time.micros()),
        LogBound::Event(position) if position.id == view.collection.id => {
            check_record(view, position.seq, position.time_us)
        }
        LogBound::Event(position) => {
            let detail = format!(
                "the cursor is not in the log of collection {:?}: it belongs to another collection, or to \
                 one of the same name that was dropped",
                view.descriptor.name
            );
            Err(foreign_position_error(detail, Some(position.time_us)))
        }
    };
    seq.map(|seq| seq.saturating_add(1)).map_err(|error| defer_to_leader_error(database, error))
}

/// Returns the position after which a feed over several collections begins.
pub fn resolve_cursor(
    database: &Arc<Database>,
    state: &ShardState,
    cursor: LogBound,
) -> Result<FeedPosition> {
    let position = match cursor {
        LogBound::Place(LogPosition::Time(time)) => Ok(FeedPosition::at_time(time.micros())),
        LogBound::Event(position) => check_position(state, position).map(|()| position),
        LogBound::Record { seq, time } => find_position(state, seq, time)?.ok_or_else(|| {
            let detail = format!("no collection of this database has a record {seq} of {time}");
            foreign_position_error(detail, Some(time.micros()))
        }),
        LogBound::Open | LogBound::Place(LogPosition::Seq(_)) => Err(Error::invalid(format!(
            "\"{cursor}\" identifies no collection, and the feed has many; use an event's cursor or a time"
        ))),
    };
    position.map_err(|error| defer_to_leader_error(database, error))
}

/// Refuses the position of an event that is not in this database.
fn check_position(state: &ShardState, position: FeedPosition) -> Result<()> {
    let Some(view) = state.collections.get(&position.id) else {
        let detail = "the cursor belongs to a collection that is not in this database";
        return Err(foreign_position_error(detail, Some(position.time_us)));
    };
    match &view.descriptor.tombstone {
        // The records may have been purged, but the log's size is known.
        Some(tombstone) if position.seq < tombstone.size => Ok(()),
        Some(_) => Err(diverged_history_error(view, position.seq, position.time_us)),
        None => check_record(view, position.seq, position.time_us).map(drop),
    }
}

/// Returns the feed position of the record with this number and commit time; `None` if `state` has no such record. It
/// is an error if several collections have one.
fn find_position(state: &ShardState, seq: u64, time: Timestamp) -> Result<Option<FeedPosition>> {
    let time_us = time.micros();
    let mut found: Option<CollectionId> = None;
    let live_views =
        state.collections.values().filter(|view| view.descriptor.status == CollectionStatus::Live);
    for view in live_views
        .filter(|view| view.collection.id != state.system_collection_id && seq < view.end_seq)
    {
        if view.time_at(seq)? == time_us && found.replace(view.collection.id).is_some() {
            return Err(Error::invalid(format!(
                "several collections have a record {seq} of {time}; use the cursor of an event"
            )));
        }
    }
    Ok(found.map(|id| FeedPosition { time_us, id, seq }))
}

/// Refuses a record that is not in the log. Returns its sequence number.
fn check_record(view: &CollectionView, seq: u64, time_us: i64) -> Result<u64> {
    if seq >= view.end_seq {
        check_before_log_end(view, seq, Some(time_us))?;
    } else if view.time_at(seq)? != time_us {
        return Err(diverged_history_error(view, seq, time_us));
    }
    Ok(seq)
}

/// Refuses a position beyond the end of the log.
fn check_before_log_end(view: &CollectionView, seq: u64, time_us: Option<i64>) -> Result<()> {
    let end_seq = view.end_seq;
    if seq < end_seq {
        return Ok(());
    }
    let detail = format!(
        "the log of collection {:?} ends at {}, before sequence number {seq}: the database was restored from an older \
         backup, or the collection was created again",
        view.descriptor.name,
        end_seq.saturating_sub(1),
    );
    Err(foreign_position_error(detail, time_us))
}

fn diverged_history_error(view: &CollectionView, seq: u64, time_us: i64) -> Error {
    let detail = format!(
        "the log of collection {:?} has no record {seq} of {}: the database was restored from an older \
         backup, or the collection was created again",
        view.descriptor.name,
        Timestamp::from_micros(time_us),
    );
    foreign_position_error(detail, Some(time_us))
}

/// Replaces a refusal on a node of a cluster that does not lead. Such a node may lack the newest records and
/// collections. The server forwards the request to the leader, which can decide.
fn defer_to_leader_error(database: &Database, error: Error) -> Error {
    if error.code() != Code::PreconditionFailed || database.shard.is_leader() {
        return error;
    }
    let detail = "this node does not lead the cluster and may lack the newest records, so it cannot check \
                  the cursor; repeat the call when there is a leader";
    Error::new(Code::Unavailable, detail)
}

/// The error for a position of another log, with advice on how to continue. `time_us` is the position's time,
/// if it has one.
fn foreign_position_error(detail: impl Into<String>, time_us: Option<i64>) -> Error {
    let time = time_us.map_or_else(
        || "a time, such as 2026-01-31T12:00:00Z".to_owned(),
        |time_us| Timestamp::from_micros(time_us).to_string(),
    );
    let detail = detail.into();
    let advice = format!(
        "empty your copy and start again after \"start\", or continue after {time} to get only newer records"
    );
    Error::new(Code::PreconditionFailed, format!("{detail}; {advice}"))
}

/// Refuses a collection whose log in `newer` is not the one in `older`. This happens when the folder was
/// replaced by a restored backup.
pub fn check_same_log(older: &ShardState, newer: &ShardState, id: CollectionId) -> Result<()> {
    let generation =
        |state: &ShardState| Some(state.collections.get(&id)?.descriptor.log_generation());
    match (generation(older), generation(newer)) {
        (Some(old_generation), Some(new_generation)) if old_generation != new_generation => {
            Err(foreign_position_error("the database was restored from a backup meanwhile", None))
        }
        _ => Ok(()),
    }
}
