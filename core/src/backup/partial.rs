//! Partial backups: states without the collections of some groups. They are made while these groups are lost.
//!
//! The backup keeps the earlier blocks of these collections for its complete states. A restore uses a partial state
//! only with the consent of its caller.

use std::path::Path;

use crate::backup::BackupManager;
use crate::database::Options;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::shard::restart_point::{PartialBackup, RestartPoint};

/// The most collections that a message names.
const LISTED_NAMES_MAX: usize = 20;

/// Names groups in a message, as "group 1 and group 2".
pub fn format_group_names(groups: &[u32]) -> String {
    let names: Vec<String> = groups.iter().map(|group| format!("group {group}")).collect();
    names.join(" and ")
}

/// Names what a partial state lacks.
pub(super) fn describe_missing(partial: &PartialBackup) -> String {
    let groups = format_group_names(&partial.groups);
    let names = &partial.collection_names;
    match names.len() {
        0 => groups,
        1..=LISTED_NAMES_MAX => format!("{groups} with the collections {}", names.join(", ")),
        count => {
            format!(
                "{groups} with {count} collections: {}, ...",
                names[..LISTED_NAMES_MAX].join(", ")
            )
        }
    }
}

/// The error for a group that a backup cannot leave out.
pub(crate) fn cannot_skip_group_error(group: u32) -> Error {
    Error::invalid(format!(
        "a backup cannot leave out group {group}, because it is not a shard of this database; remove it from \
         backup.without_groups"
    ))
}

impl Options {
    /// Lets a restore use a partial state, which lacks the collections of some groups (default no).
    pub fn accept_partial(mut self, accepts_partial: bool) -> Self {
        self.accepts_partial_restore = accepts_partial;
        self
    }

    /// Refuses the state of `time_us` if it is partial, unless these options accept this. `last_complete_time_us` is the time of
    /// the last complete state before it.
    pub(super) fn check_partial_state_accepted(
        &self,
        partial: Option<&PartialBackup>,
        time_us: i64,
        last_complete_time_us: Option<i64>,
    ) -> Result<()> {
        let Some(partial) = partial.filter(|_| !self.accepts_partial_restore) else {
            return Ok(());
        };
        let complete_hint = last_complete_time_us.map_or(String::new(), |last_complete_time_us| {
            format!(
                ", or the last complete state with --at {}",
                Timestamp::from_micros(last_complete_time_us)
            )
        });
        let detail = format!(
            "the state of {} in the backup is partial: it lacks {}. Restore it with `blockdb restore --partial`{complete_hint}",
            Timestamp::from_micros(time_us),
            describe_missing(partial)
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }
}

impl BackupManager<'_> {
    /// The groups that the newest state of the backup in `dir` lacks.
    pub fn missing_groups(&self, dir: &Path) -> Result<Vec<u32>> {
        Ok(self.newest_state(dir)?.partial_backup.map(|partial| partial.groups).unwrap_or_default())
    }
}

/// Removes the collections from a state that only earlier ones have.
pub(super) fn without_skipped_collections(mut state: RestartPoint) -> RestartPoint {
    let Some(PartialBackup { historic_collections: collections_only_in_earlier_states, .. }) =
        &state.partial_backup
    else {
        return state;
    };
    for id in collections_only_in_earlier_states {
        state.ledger_positions.remove(id);
        state.signed_tree_heads.remove(id);
    }
    state
        .other_group_descriptors
        .retain(|descriptor| state.ledger_positions.contains_key(&descriptor.id));
    state
}
