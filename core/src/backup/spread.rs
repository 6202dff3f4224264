//! A restore that keeps the groups of a cluster. No machine restores more than its own groups.
//!
//! ```text
//!   restore: group 0 ──▶ its directory lists the other groups as awaited ──▶ nodes join ──▶ one node restores each group
//! ```
//!
//! This file has the first two steps, and `sharding/whole/restoring.rs` the others. An awaited group counts as founded. So calls that
//! need it fail, and none returns a result without its collections.
//!
//! The groups get new numbers. Their system collections are new, and witnesses would refuse them under the names of
//! the old ones.

use std::collections::BTreeMap;

use crate::backup::original::Original;
use crate::collection::{Descriptor, Status};
use crate::database::restored::{log_key, recorded};
use crate::database::{Database, Options};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::shard::Shard;
use crate::shard::commit::acts::Act;
use crate::shard::state::directory::{Awaited, Directory, Group, Listing, Placement, Wishes};

/// The record of the system collection with the file of erasures for the awaited groups.
const ERASURES_KEY: &str = "restore/erasures";

fn record(act: &Act<'_>, key: &str, value: Value) -> Result<()> {
    act.record_system(key, &Document::from_value(&Object::from_iter([("value", value)]))?)
}

/// The file of erasures that the last restore of group 0 with such a file was given.
#[cfg(all(feature = "cluster", feature = "client"))]
pub(crate) fn file_of_erasures(root: &Shard) -> Result<Option<String>> {
    Ok(recorded(root, ERASURES_KEY)?.and_then(|file| file.as_str().map(str::to_owned)))
}

impl Options {
    /// Lets a restore keep the groups of a cluster. It then creates only group 0. The other groups are restored by the
    /// nodes of the new cluster, as soon as it has `nodes` nodes. This needs a backup that was sent to a bucket
    /// without a local copy.
    pub fn keep_groups(mut self, nodes: Option<u32>) -> Self {
        self.restored_nodes = nodes;
        self
    }
}

/// Returns the collections that were moving to or from group 0, and are not restored with it. They get the status
/// `moved`. If no other group is restored (`is_single_group`), so do the purged ones that the backup has left out.
pub(super) fn abandoned<'d>(
    absent: impl Iterator<Item = &'d Descriptor>,
    is_whole: bool,
) -> Vec<Descriptor> {
    let is_gone = |it: &&Descriptor| match it.status {
        Status::Arriving | Status::Leaving => true,
        status => is_whole && status == Status::Purged,
    };
    absent.filter(is_gone).map(|it| Descriptor { status: Status::Moved, ..it.clone() }).collect()
}

/// Records where the live collections of the awaited groups begin their new logs. Receipts and files of erasures read
/// this past of a collection in group 0, also after it has moved.
pub(super) fn note_logs<'o>(
    database: &Database,
    live: impl Iterator<Item = &'o Original>,
) -> Result<()> {
    let act = Act::begin(&database.shard)?;
    let incarnation = database.incarnation();
    for Original { descriptor, end_seq, .. } in live {
        let status = Status::Moved;
        let predecessors = incarnation - 1;
        act.record(&Descriptor { status, predecessors, ..descriptor.clone() }, None)?;
        record(&act, &log_key(descriptor.id, incarnation), Value::Int(*end_seq as i64))?;
    }
    Ok(())
}

/// Lists a successor for each group of `old_directory`, except for `missing_groups`. The first opening has retired all
/// of them.
pub(super) fn await_groups(
    database: &Database,
    before: &Directory,
    lacks: &[u32],
    awaited: &Awaited,
    erasures: Option<&str>,
) -> Result<()> {
    let act = Act::begin(&database.shard)?;
    if let Some(file) = erasures {
        record(&act, ERASURES_KEY, Value::String(file.to_owned()))?;
    }
    let restored = before.groups.keys().copied().filter(|number| !lacks.contains(number));
    let successors: BTreeMap<u32, u32> = restored.zip(before.last_number + 1..).collect();
    for (number, successor) in &successors {
        let Group { wanted, lead_in, election_ms, .. } = Group::clone(&before.groups[number]);
        let restore = Some(Awaited { group: *number, ..awaited.clone() });
        let group =
            Group { wanted, lead_in, election_ms, restore, is_founded: true, ..Group::default() };
        Listing::Group(*successor, group).record(&act)?;
    }
    let incarnation = database.incarnation();
    for (name, place) in &before.places {
        let Some(&group) = successors.get(&place.group) else { continue };
        // The retirement has used the next stamp.
        let stamp = place.stamp + 2;
        let place =
            Placement { group, incarnation, stamp, moving: None, failure: None, ..place.clone() };
        Listing::Place(name.clone(), place).record(&act)?;
    }
    let spreads_collections = before.wishes.spreads_collections;
    Listing::Wishes(Wishes { spreads_collections, ..Wishes::default() }).record(&act)
}
