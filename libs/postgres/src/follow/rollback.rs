//! Notices a server that was reset to a snapshot of its disk. It keeps its timeline and its slot, and writes other WAL at the
//! positions that the history has passed.

use std::time::Duration;

use blockdb::Result;

use super::Follower;
use super::stream::start_replication;
use crate::client::Connection;
use crate::history::journal::Position;
use crate::lsn::Lsn;
use crate::pgoutput::{Frame, Message, status_update};
use crate::source::server::Server;
use crate::source::slot::Slot;

/// The reason of a gap, unless the server has the last commit that the history has passed. If the slot has passed this commit too,
/// the server is not older. Otherwise it must send the commit again.
pub(super) fn gap(
    follower: Follower<'_>,
    server: &Server,
    sql: &mut Connection,
    position: Position,
) -> Result<Option<String>> {
    let confirmed = Slot::read(sql, &follower.settings.slot())?.and_then(|slot| slot.confirmed);
    let Some(last) = position.commit.filter(|it| confirmed <= Some(*it)) else { return Ok(None) };
    let mut stream = start_replication(follower, server, sql, last)?;
    let has_it = loop {
        follower.check_stop()?;
        let Some(bytes) = stream.receive(Duration::from_millis(250))? else {
            stream.send(&status_update(Lsn::default(), Lsn::default()))?;
            continue;
        };
        match Frame::decode(&bytes)? {
            Frame::Data { message: Message::Begin { commit, time_us, .. }, .. } => {
                break (commit, Some(time_us)) == (last, position.time_us);
            }
            Frame::KeepAlive { end, .. } if end > last => break false,
            _ => {}
        }
    };
    Ok((!has_it).then(|| {
        format!("PostgreSQL lacks the stored commit at {last}: it was reset to an earlier state")
    }))
}
