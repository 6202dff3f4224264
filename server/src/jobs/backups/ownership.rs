//! Decides which copy of a database may write to a destination. A restore changes nothing there: its server calls
//! [`acquire`] when it starts.
//!
//! A backup has one history. A new owner that lacks records of the backup begins another one, in a subfolder, and
//! leaves a link to it. Restores and servers follow the links, so the first address stays valid.
//!
//! ```text
//!   shop/            continued ──┐
//!   shop/restore-N/  owner     ◀─┘
//! ```
//!
//! A backup without the file `owner` belongs to the copy that has made it. Each backup records that copy's generation.
//! A clone of a folder has the generation of its original, so the owner also keeps a token in this file.

use std::sync::Arc;

use blockdb::unstable::Database;
use blockdb::unstable::backups::OWNER_FILE;
use blockdb::{Code, Error, Result, Timestamp};
use blockdb_storage::runtime::block_on;
use blockdb_storage::{ObjectStorage, ObjectStoreOptions, backup_successor};
use serde::{Deserialize, Serialize};

use super::destination::BackupDestination;
use super::recovery_needs::RecoveryNeeds;
use super::state_file::{DestinationState, Replacement};

/// The content of the file `owner`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Owner {
    /// The id of the database.
    database: String,
    /// Each restore, and each recovery of a cluster, gives the database a higher one.
    generation: u64,
    /// The generation that the last restore has given to the database, if it is known.
    copy_generation: Option<u64>,
    /// The generations of the earlier owners, in their order.
    earlier: Vec<u64>,
    /// The last token of the owning folder or cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

/// The result of [`acquire`].
#[derive(Debug)]
pub struct OwnedDestination {
    /// Where the next backup belongs.
    pub destination: BackupDestination,
    /// What the operator has to know, if this call has begun a new backup.
    pub notice: Option<String>,
}

/// The value of `backup.take_over` with which the restored `database` takes the destination of its original.
fn restore_name(database: &Database) -> String {
    format!("restore-{}", database.restore_generation())
}

/// Follows the links from `first`, and takes the last destination if `database` may. Otherwise fails with
/// `precondition_failed`, and says how to take it. `take_over` is the setting, and may be empty. This blocks.
pub fn acquire(
    first: &BackupDestination,
    database: &Arc<Database>,
    take_over: &str,
) -> Result<OwnedDestination> {
    let last = LastDestination::read(first, database)?;
    let own_generation = database.restore_generation();
    let kept = || OwnedDestination { destination: last.destination.clone(), notice: None };
    let Some(owner) = &last.owner else { return Ok(kept()) };
    if let Some(token) = owner.token_of_clone(database)? {
        let value = format!("copy-{token}");
        if take_over != value {
            return Err(clone_refusal(first, &value));
        }
        let new_owner = owner.with_new_token(database)?;
        if last.backup_generation.is_some() && last.destination.is_ahead_of(database)? {
            return begin_successor(first, &last.destination, database, &new_owner, None);
        }
        new_owner.write(&last.destination)?;
        return Ok(kept());
    }
    if owner.is(database) {
        // The stored backups can include one of another owner, because version 0.2 did not read the record.
        let has_foreign_backup = last.backup_generation.is_some_and(|it| it != own_generation);
        return match has_foreign_backup && last.destination.is_ahead_of(database)? {
            true => begin_successor(first, &last.destination, database, owner, None),
            false => Ok(kept()),
        };
    }
    let is_recovered = owner.is_recovered_as(database);
    let replacement = DestinationState::load(database, &first.to_string())?.replacement;
    let replacement =
        replacement.filter(|it| it.generation == own_generation && owner.precedes(database));
    let (may_continue, restored_time) = match replacement {
        Some(it) if !it.is_overtaken(&last.destination)? => {
            (it.has_all_of(&last.destination), it.restored_time)
        }
        // The other groups of a recovered cluster can still lose records.
        _ if is_recovered || take_over == owner.take_over_value(database) => {
            (!(is_recovered && database.status().has_groups), None)
        }
        _ => return Err(owner.refusal(first, database)),
    };

    let earlier = [&owner.earlier[..], &[owner.generation]].concat();
    let new_owner = Owner { earlier, ..Owner::of(database) }.with_new_token(database)?;
    let keeps_destination = match last.backup_generation {
        None => true,
        Some(generation) => {
            may_continue
                && generation <= own_generation
                && !last.destination.is_ahead_of(database)?
        }
    };
    if keeps_destination {
        new_owner.write(&last.destination)?;
        return Ok(kept());
    }
    begin_successor(first, &last.destination, database, &new_owner, restored_time)
}

/// Gives the destination the next token, so that each clone from before now is refused. Returns false, and does nothing,
/// unless `database` owns it. This blocks.
pub fn renew(first: &BackupDestination, database: &Database) -> Result<bool> {
    let state = DestinationState::load(database, &first.to_string())?;
    let last = LastDestination::read(first, database)?;
    // An owner without this field is not recorded yet. The next backup records it.
    let Some(owner) = last.owner.filter(|it| it.copy_generation.is_some()) else {
        return Ok(false);
    };
    if !owner.is_folder_of(database)? || state.record_folder_or_detect_copy(database)?.is_copy {
        return Ok(false);
    }
    let renewed = owner.with_new_token(database)?;
    if renewed != owner {
        renewed.write(&last.destination)?;
    }
    Ok(true)
}

fn clone_refusal(first: &BackupDestination, take_over_value: &str) -> Error {
    let detail = format!(
        "another copy of this folder has used the backups in {first}, so one of the two is a clone or a snapshot. If this is a \
         copy for tests, set another backup.place. To take the destination, stop the other copy, and set backup.take_over = \
         \"{take_over_value}\""
    );
    Error::new(Code::PreconditionFailed, detail)
}

/// Gives a new destination to `new_owner`, and then links `last` to it.
fn begin_successor(
    first: &BackupDestination,
    last: &BackupDestination,
    database: &Database,
    new_owner: &Owner,
    restored_time: Option<String>,
) -> Result<OwnedDestination> {
    let next = first.with_address(&successor_address(first, last, new_owner.generation))?;
    new_owner.write(&next)?;
    let now = Timestamp::from_micros(database.wall_us());
    let (old, new) = (last.to_string(), next.to_string());
    backup_successor::write_link(&old, &new, now, restored_time, &next.store_options())?;
    Ok(OwnedDestination { destination: next, notice: Some(successor_notice(first, last, &new)) })
}

fn successor_notice(
    first: &BackupDestination,
    last: &BackupDestination,
    successor: &str,
) -> String {
    format!(
        "New backups go to {successor}, because {last} may have records that this database lacks. A restore from {first} finds them. \
         Erasures do not reach the old backup. When you no longer need it, delete only these folders directly in {last}: {}.",
        last.data_folders().join(", ")
    )
}

impl Replacement {
    /// Whether the database has all records of the backup that `destination` had during the restore.
    fn has_all_of(&self, destination: &BackupDestination) -> bool {
        self.full_backup.as_ref().is_some_and(|backup| destination.is_at(backup))
    }

    /// Whether the backup has grown since the restore. Then the original is still in use, or was so for longer.
    fn is_overtaken(&self, destination: &BackupDestination) -> Result<bool> {
        let Some(seen_us) = self.newest_backup_us else { return Ok(false) };
        Ok(newest_backup_us(destination)? > Some(seen_us)
            || destination.last_increment()? > self.last_increment)
    }

    /// Notes the newest backup, and says where the next ones will go. This only reads the destination, and blocks.
    pub fn inspect(&mut self, first: &BackupDestination) -> Result<String> {
        let options = first.store_options();
        let last = match backup_successor::last_successor(&first.to_string(), &options)? {
            Some((address, _)) => first.with_address(&address)?,
            None => first.clone(),
        };
        self.last_increment = last.last_increment()?;
        self.newest_backup_us = newest_backup_us(&last)?;
        if self.has_all_of(&last) || !backup_successor::has_backup(&last.to_string(), &options)? {
            return Ok(format!("New backups go to {}.", options.describe(&last.to_string())));
        }
        Ok(successor_notice(first, &last, &successor_address(first, &last, self.generation)))
    }
}

/// The time of the newest backup that a server has described in `destination`.
fn newest_backup_us(destination: &BackupDestination) -> Result<Option<i64>> {
    let needs = RecoveryNeeds::read(&destination.to_string(), &destination.store_options())?;
    Ok(needs.map(|it| it.backup_us))
}

/// Must be called after a backup to `used`. Fails if another copy has taken the destination meanwhile, because a restore
/// may then miss this backup. This blocks.
pub fn confirm(
    first: &BackupDestination,
    used: &BackupDestination,
    database: &Arc<Database>,
) -> Result<()> {
    let last = LastDestination::read(first, database)?;
    match last.owner {
        Some(owner) if !owner.is(database) => Err(owner.refusal(first, database)),
        _ if last.destination.to_string() != used.to_string() => Err(Error::new(
            Code::Unavailable,
            format!("the backups have just moved to {}; repeat this one", last.destination),
        )),
        Some(owner) if owner.copy_generation.is_some() => Ok(()),
        owner => {
            let earlier = owner.map(|it| it.earlier).unwrap_or_default();
            Owner { earlier, ..Owner::of(database) }.with_new_token(database)?.write(used)
        }
    }
}

/// Returns the destination at the end of the links from `first`, if `database` owns it. This blocks.
pub fn owned_by(
    first: &BackupDestination,
    database: &Database,
) -> Result<Option<BackupDestination>> {
    let last = LastDestination::read(first, database)?;
    let Some(owner) = last.owner else { return Ok(None) };
    Ok(owner.is_folder_of(database)?.then_some(last.destination))
}

/// The destination at the end of the links.
struct LastDestination {
    destination: BackupDestination,
    /// The generation of the database that has made its backup. `None` if it has none.
    backup_generation: Option<u64>,
    /// `None` if it is unused.
    owner: Option<Owner>,
}

impl LastDestination {
    fn read(first: &BackupDestination, database: &Database) -> Result<LastDestination> {
        let options = first.store_options();
        let successor = backup_successor::last_successor(&first.to_string(), &options)?;
        let destination = match &successor {
            Some((address, _)) => first.with_address(address)?,
            None => first.clone(),
        };
        let backup_generation = destination.backup_generation(database)?;
        let recorded = Owner::read(&destination, &options)?
            .filter(|owner| owner.database == Owner::of(database).database);
        // Version 0.2 and backups by hand leave the record as it is. A link of 0.2 has only its time.
        let link_generation = successor.map(|(_, time)| time.micros().unsigned_abs() / 1000);
        let owner = match (recorded, backup_generation) {
            (Some(owner), Some(generation)) if !owner.knows(generation) => {
                let earlier = [&owner.earlier[..], &[owner.generation]].concat();
                Some(Owner { generation, earlier, ..Owner::default() })
            }
            (Some(owner), _) => Some(owner),
            (None, _) => backup_generation
                .or(link_generation)
                .map(|generation| Owner { generation, ..Owner::default() }),
        };
        Ok(LastDestination { destination, backup_generation, owner })
    }
}

impl Owner {
    fn of(database: &Database) -> Owner {
        Owner {
            database: database.status().id.to_string(),
            generation: database.restore_generation(),
            copy_generation: Some(database.copy_generation()),
            ..Owner::default()
        }
    }

    /// Its token, if another folder with the generation of `database` has written it.
    fn token_of_clone(&self, database: &Database) -> Result<Option<&str>> {
        match self.token.as_deref().filter(|_| self.is(database)) {
            Some(token) if !database.backups().is_own_token(token)? => Ok(Some(token)),
            _ => Ok(None),
        }
    }

    /// Whether it is `database`, and not a clone of it.
    fn is_folder_of(&self, database: &Database) -> Result<bool> {
        Ok(self.is(database) && self.token_of_clone(database)?.is_none())
    }

    fn with_new_token(&self, database: &Database) -> Result<Owner> {
        let token = Some(database.backups().next_token(self.token.as_deref())?);
        Ok(Owner { token, ..self.clone() })
    }

    fn read(
        destination: &BackupDestination,
        options: &ObjectStoreOptions,
    ) -> Result<Option<Owner>> {
        let bytes = backup_successor::read_file(&destination.to_string(), OWNER_FILE, options)?;
        let parse = |bytes: bytes::Bytes| {
            serde_json::from_slice(&bytes).map_err(|error| {
                let detail = format!(
                    "{destination}/{OWNER_FILE} is damaged: {error}; delete it, and the copy that has made the last backup continues"
                );
                Error::new(Code::PreconditionFailed, detail)
            })
        };
        bytes.map(parse).transpose()
    }

    fn write(&self, destination: &BackupDestination) -> Result<()> {
        let text = serde_json::to_vec(self).expect("texts and numbers have a form in JSON");
        let storage = ObjectStorage::open(&destination.to_string(), &destination.store_options())?;
        block_on(|| storage.put(OWNER_FILE, text.into()))
    }

    fn is(&self, database: &Database) -> bool {
        self.generation == database.restore_generation()
    }

    /// Whether a backup of this generation can be from before this owner's first one, or is its own.
    fn knows(&self, generation: u64) -> bool {
        generation <= self.generation || self.earlier.contains(&generation)
    }

    /// Whether `database` is newer than this owner, and has never lost the destination.
    fn precedes(&self, database: &Database) -> bool {
        !self.knows(database.restore_generation())
    }

    /// Whether `cluster recover` has made `database` from this owner.
    fn is_recovered_as(&self, database: &Database) -> bool {
        let copy_generation = self.copy_generation.unwrap_or(self.generation);
        self.precedes(database) && copy_generation == database.copy_generation()
    }

    /// The value of `backup.take_over` with which `database` takes the destination. Each value works once, so two
    /// servers never take it in turn, and a trial with the settings of its original does not take it.
    fn take_over_value(&self, database: &Database) -> String {
        match self.precedes(database) {
            true => restore_name(database),
            false => format!("from-{}-{}", self.generation, self.earlier.len()),
        }
    }

    fn refusal(&self, first: &BackupDestination, database: &Database) -> Error {
        let value = self.take_over_value(database);
        let detail = match self.precedes(database) {
            true => format!(
                "this database is a restored copy, and {first} has the backups of its original; set backup.place to a new \
                 destination, or, if the original is gone for good, set backup.take_over = \"{value}\""
            ),
            false => format!(
                "a restored copy or another recovery of this database has taken over the backups in {first}, so a restore returns \
                 its records. If that copy is in use, stop this server. To take the destination back, stop that copy, and set \
                 backup.take_over = \"{value}\""
            ),
        };
        Error::new(Code::PreconditionFailed, detail)
    }
}

/// The address of the destination after `last`. It is within `first`, because credentials and rules of a bucket often
/// cover only that prefix. All nodes compute the same one.
fn successor_address(
    first: &BackupDestination,
    last: &BackupDestination,
    generation: u64,
) -> String {
    let last = last.to_string();
    let last_number = last.rsplit_once("restore-").and_then(|(_, number)| number.parse().ok());
    let number = generation.max(last_number.map_or(0, |number: u64| number.saturating_add(1)));
    format!("{}/restore-{number}", first.to_string().trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn each_successor_is_a_new_subfolder_of_the_first_destination() {
        let folder =
            |path: &str| BackupDestination::open(path, ObjectStoreOptions::default()).unwrap();
        for (last, generation, next) in [
            ("/b/shop", 7, "/b/shop/restore-7"),
            ("/b/shop/restore-5", 7, "/b/shop/restore-7"),
            ("/b/shop-restore-5", 7, "/b/shop/restore-7"),
            ("/b/shop/restore-7", 1, "/b/shop/restore-8"),
        ] {
            assert_eq!(successor_address(&folder("/b/shop"), &folder(last), generation), next);
        }
    }
}
