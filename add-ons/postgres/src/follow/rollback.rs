//! Notices a server that was reset to a snapshot of its disk. It keeps its timeline and its slot, and writes
//! other WAL at the positions that the history (the changes that BlockDB has stored) has passed.

use std::time::Duration;

use blockdb::Result;

use super::FollowerContext;
use super::stream::start_replication;
use crate::client::Connection;
use crate::history::journal::StreamPosition;
use crate::lsn::Lsn;
use crate::pgoutput::{PgOutputMessage, ReplicationFrame, encode_status_update};
use crate::source::server::ServerInfo;
use crate::source::slot::Slot;

/// The reason of a gap, unless the server has the last commit that the history has passed. If the slot has passed this commit too,
/// the server is not older. Otherwise it must send the commit again.
pub(super) fn detect_gap(
    follower: FollowerContext<'_>,
    server: &ServerInfo,
    conn: &mut Connection,
    position: StreamPosition,
) -> Result<Option<String>> {
    let confirmed_lsn =
        Slot::read(conn, &follower.settings.slot_name())?.and_then(|slot| slot.confirmed);
    let Some(last_commit_lsn) = position.commit_lsn.filter(|it| confirmed_lsn <= Some(*it)) else {
        return Ok(None);
    };
    let mut stream = start_replication(follower, server, conn, last_commit_lsn)?;
    let has_commit = loop {
        follower.check_not_stopped()?;
        let Some(bytes) = stream.receive(Duration::from_millis(250))? else {
            stream.send(&encode_status_update(Lsn::default(), Lsn::default()))?;
            continue;
        };
        match ReplicationFrame::decode(&bytes)? {
            ReplicationFrame::Data {
                message: PgOutputMessage::Begin { commit_lsn, time_us, .. },
                ..
            } => {
                break (commit_lsn, Some(time_us)) == (last_commit_lsn, position.time_us);
            }
            ReplicationFrame::KeepAlive { end, .. } if end > last_commit_lsn => break false,
            _ => {}
        }
    };
    Ok((!has_commit).then(|| {
        format!(
            "PostgreSQL lacks the stored commit at {last_commit_lsn}: it was reset to an earlier state"
        )
    }))
}
