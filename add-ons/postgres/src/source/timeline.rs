//! Timelines. Each promotion of a standby begins a new one, and positions after its beginning name other WAL than before.

use blockdb::Result;
use serde::{Deserialize, Serialize};

use super::server::ServerInfo;
use super::{connect, unexpected_response_error};
use crate::client::{Address, ConnectionMode};
use crate::lsn::Lsn;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    pub id: u32,
    pub begin: Lsn,
}

/// The timelines that lead to the server's WAL, the oldest first.
pub(crate) fn read_history(address: &Address, server: &ServerInfo) -> Result<Vec<Timeline>> {
    let mut timelines = Vec::new();
    let mut begin = Lsn::default();
    let id = server.timeline;
    if id > 1 {
        let mut replication_conn = connect(address, ConnectionMode::Replication)?;
        server.check_same_server(&mut replication_conn)?;
        let history_file =
            replication_conn.query(&format!("TIMELINE_HISTORY {id}"))?.concat().pop().flatten();
        // A line has the id of an earlier timeline, its end, and a comment.
        let lines = history_file.iter().flat_map(|file| file.lines()).map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let mut words = line.split_whitespace();
            let mut read = || Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?));
            let (id, end) =
                read().ok_or_else(|| unexpected_response_error(&"invalid history of timelines"))?;
            timelines.push(Timeline { id, begin });
            begin = end;
        }
    }
    timelines.push(Timeline { id, begin });
    Ok(timelines)
}

/// The position from which two histories have different WAL. `None` if they are equal, or if `known` is empty.
pub(crate) fn fork_lsn(known_history: &[Timeline], server_history: &[Timeline]) -> Option<Lsn> {
    let shared_count = known_history
        .iter()
        .zip(server_history)
        .take_while(|(known, found)| known == found)
        .count();
    let next = known_history.get(shared_count).into_iter().chain(server_history.get(shared_count));
    next.map(|timeline| timeline.begin).min().filter(|_| !known_history.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_fork_where_the_first_of_them_leaves_the_shared_timeline() {
        let [first, early, late, third] =
            [(1, 0), (2, 50), (2, 70), (3, 90)].map(|(id, lsn)| Timeline { id, begin: Lsn(lsn) });
        assert_eq!(fork_lsn(&[], &[first, early]), None);
        assert_eq!(fork_lsn(&[first, early], &[first, early]), None);
        assert_eq!(fork_lsn(&[first], &[first, late, third]), Some(Lsn(70)));
        assert_eq!(fork_lsn(&[first, late], &[first]), Some(Lsn(70)));
        assert_eq!(fork_lsn(&[first, late], &[first, early, third]), Some(Lsn(50)));
    }
}
