//! Finds the other collections that have rows of a followed table. A swap, or a partition that is attached or detached,
//! continues the history of rows in another collection. The earlier revisions stay where they are.

use std::collections::BTreeSet;

use blockdb::{Db, Result};

use super::journal::Journal;
use super::target_collection::describe_collection;

/// The other collections that can have revisions of the rows in the collection `name`. An erasure in `name` does not
/// remove these. It reads the follower's journal, so it needs neither a follower nor PostgreSQL.
pub fn related_collections(db: &Db, name: &str) -> Result<Vec<String>> {
    let Some(journal_name) = db.collection(name).follower_journal_name()? else {
        return Ok(Vec::new());
    };
    let tables = Journal::load(db, journal_name)?.source.tables;
    let moves = Vec::from_iter(tables.iter().flat_map(|entry| {
        entry.previous_collections.iter().map(|it| (it.as_str(), entry.collection.as_str()))
    }));
    let reverse_moves = Vec::from_iter(moves.iter().map(|(from, to)| (*to, *from)));
    // The directions stay apart, because two partitions of one table share no rows.
    let mut names = &reachable(name, &moves) | &reachable(name, &reverse_moves);
    names.remove(name);
    let mut related = Vec::new();
    for name in names {
        if describe_collection(db, name)?.is_some_and(|it| it.records > 0) {
            related.push(name.to_owned());
        }
    }
    Ok(related)
}

/// The collection `start`, and those to which a chain of `moves` leads from it.
fn reachable<'n>(start: &'n str, moves: &[(&'n str, &'n str)]) -> BTreeSet<&'n str> {
    let mut names = BTreeSet::from([start]);
    while moves.iter().any(|(from, to)| names.contains(from) && names.insert(to)) {}
    names
}
