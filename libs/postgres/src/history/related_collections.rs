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
    let mut names = BTreeSet::from([name]);
    let mut unvisited = vec![name];
    while let Some(collection) = unvisited.pop() {
        let entries = tables.iter().filter(|it| it.collection == collection);
        let predecessors = entries.flat_map(|it| &it.predecessors).map(String::as_str);
        unvisited.extend(predecessors.filter(|it| names.insert(*it)));
    }
    let successors = tables.iter().filter(|it| it.predecessors.contains(name));
    names.extend(successors.map(|it| it.collection.as_str()));
    names.remove(name);
    let mut related = Vec::new();
    for name in names {
        if describe_collection(db, name)?.is_some_and(|it| it.records > 0) {
            related.push(name.to_owned());
        }
    }
    Ok(related)
}
