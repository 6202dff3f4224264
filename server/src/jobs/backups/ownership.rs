//! Decides which copy of a database may write to a destination. A restore changes nothing there: its server calls
//! [`acquire`] when it starts.
//!
//! The *marker* in the destination names the owner. Its log generation tells a restored or recovered copy from the
//! original, and the rules of the archive recognise a clone (`core/src/backup/ownership.rs`). A backup without a marker
//! belongs to the copy that has made it.
//!
//! A backup has one history. A new owner that lacks records of the backup begins another one, in a subfolder, and
//! leaves a link to it in the marker. Restores and servers follow the links, so the first address stays valid.

use std::sync::Arc;

use blockdb::unstable::Database;
use blockdb::unstable::backups::{OwnerMarker, OwnershipStatus, SuccessorLink, contention_error};
use blockdb::{Code, Error, Result};
use blockdb_storage::backup_successor;

use super::destination::BackupDestination;
use super::recovery_needs::RecoveryNeeds;
use super::state_file::{DestinationState, Replacement};

/// Limit of the markers that one call writes. Other servers may get their numbers.
const ATTEMPTS_MAX: usize = 8;

/// The result of [`acquire`].
#[derive(Debug)]
pub struct OwnedDestination {
    /// Where the next backup belongs.
    pub destination: BackupDestination,
    /// What the operator has to know, if this call has begun a new backup.
    pub notice: Option<String>,
}

/// What a database has to do to the last destination.
enum NextStep {
    /// Nothing, because it is the owner.
    Keep,
    /// It writes a marker that names it.
    Claim,
    /// It writes a marker without an owner, so that its clone or its original stops too.
    Dispute,
    /// It begins another backup. This is the time of the state with which it has begun, if it was restored.
    BeginSuccessor(Option<String>),
}

/// Follows the links from `first`, and takes the last destination if `database` may. Otherwise fails with
/// `precondition_failed`, and says how to take it. `take_over` is the setting, and may be empty. This blocks.
pub fn acquire(
    first: &BackupDestination,
    database: &Arc<Database>,
    take_over: &str,
) -> Result<OwnedDestination> {
    let mut notice = None;
    // The next round shows whether a write has won.
    for _ in 0..ATTEMPTS_MAX {
        let last = LastDestination::read(first, database)?;
        match last.next_step(first, database, take_over)? {
            NextStep::Keep => {
                return Ok(OwnedDestination { destination: last.destination, notice });
            }
            NextStep::Claim => last.write(last.next_term(database, true)?)?,
            NextStep::Dispute => {
                let mut marker = last.marker.clone();
                marker.time_us = database.wall_us();
                marker.end_term();
                last.write(marker)?;
            }
            NextStep::BeginSuccessor(restored_time) => {
                notice = Some(last.begin_successor(first, database, restored_time)?);
            }
        }
    }
    Err(contention_error(&first.bucket()?.markers()))
}

/// Gives the marker the next token, so that no snapshot from before now passes for the owner. Returns false, and does
/// nothing, unless it names `database`. This blocks.
pub fn renew(first: &BackupDestination, database: &Database) -> Result<bool> {
    let last = LastDestination::read(first, database)?;
    if last.status(first, database)? != OwnershipStatus::Owner {
        return Ok(false);
    }
    let mut marker = last.marker.clone();
    marker.time_us = database.wall_us();
    database.backups().enter_as_owner(&mut marker, true)?;
    if marker.owners != last.marker.owners {
        last.write(marker)?;
    }
    Ok(true)
}

/// Must be called after a backup to `used`. Writes the first marker there. Fails if another copy has taken the destination
/// meanwhile, because a restore may then miss this backup. This blocks.
pub fn confirm(
    first: &BackupDestination,
    used: &BackupDestination,
    database: &Arc<Database>,
) -> Result<()> {
    let OwnedDestination { destination, .. } = acquire(first, database, "")?;
    if destination.to_string() == used.to_string() {
        return Ok(());
    }
    let detail = format!("the backups have just moved to {destination}; repeat this one");
    Err(Error::new(Code::Unavailable, detail))
}

/// Must be called after a backup by hand into `destination`. Writes its first marker, so that no copy of this folder continues
/// it. This blocks.
pub fn claim_by_hand(destination: &BackupDestination, database: &Database) -> Result<()> {
    let last = LastDestination::read(destination, database)?;
    if last.status(destination, database)? == OwnershipStatus::MayClaim
        && database.backups().may_follow()
    {
        last.write(last.next_term(database, false)?)?;
    }
    Ok(())
}

/// Returns the destination at the end of the links from `first`, if it is in use, and `database` owns it. This blocks.
pub fn owned_by(
    first: &BackupDestination,
    database: &Database,
) -> Result<Option<BackupDestination>> {
    let last = LastDestination::read(first, database)?;
    let status = last.status(first, database)?;
    let is_owned = matches!(status, OwnershipStatus::Owner | OwnershipStatus::MayClaim);
    Ok(is_owned.then_some(last.destination))
}

/// The destination at the end of the links.
struct LastDestination {
    destination: BackupDestination,
    /// The generation of the database that has made its backup. `None` if it has none.
    backup_generation: Option<u64>,
    /// Its marker. If none names the owner, this one has no id, and the owner's generation. That is 0 if it is unused.
    marker: OwnerMarker,
}

impl LastDestination {
    fn read(first: &BackupDestination, database: &Database) -> Result<LastDestination> {
        let successor =
            backup_successor::last_successor(&first.to_string(), &first.store_options())?;
        let destination = match &successor {
            Some((address, _)) => first.with_address(address)?,
            None => first.clone(),
        };
        let backup_generation = destination.backup_generation(database)?;
        let mut marker =
            backup_successor::read_marker(&destination.to_string(), &destination.store_options())?
                .unwrap_or_default();
        if marker.database != database.status().id.to_string() {
            let number = marker.number;
            marker = OwnerMarker::default();
            marker.number = number;
            // The generation of a restore is its time in milliseconds.
            let link_generation = successor.map(|(_, time)| time.micros().unsigned_abs() / 1000);
            marker.log_generation = backup_generation.or(link_generation).unwrap_or_default();
        } else if let Some(generation) =
            backup_generation.filter(|it| !marker.knows_generation(*it))
        {
            // A restored copy has continued the backup by hand.
            marker.earlier.push(marker.log_generation);
            (marker.log_generation, marker.copy_generation) = (generation, None);
            marker.id.clear();
        }
        Ok(LastDestination { destination, backup_generation, marker })
    }

    fn status(&self, first: &BackupDestination, database: &Database) -> Result<OwnershipStatus> {
        if self.marker.log_generation != database.restore_generation() {
            return Ok(OwnershipStatus::NotOwner);
        }
        if !self.marker.id.is_empty() {
            return database.backups().ownership(&self.marker);
        }
        // A copy has inherited the memory of backups that are older than its folder.
        let made_us = DestinationState::load(database, &first.to_string())?.last_backup_us;
        let is_copy =
            made_us.map_or(Ok(false), |it| database.backups().is_folder_newer_than(it))?;
        Ok(if is_copy { OwnershipStatus::NotOwner } else { OwnershipStatus::MayClaim })
    }

    fn next_step(
        &self,
        first: &BackupDestination,
        database: &Arc<Database>,
        take_over: &str,
    ) -> Result<NextStep> {
        let own_generation = database.restore_generation();
        if self.marker.log_generation == 0 {
            return Ok(NextStep::Keep);
        }
        let (may_continue, restored_time) = match self.status(first, database)? {
            OwnershipStatus::Owner => {
                // Another copy can have made a backup by hand since the take-over.
                let is_foreign = self.backup_generation.is_some_and(|it| it != own_generation);
                return Ok(match is_foreign && self.destination.is_ahead_of(database)? {
                    true => NextStep::BeginSuccessor(None),
                    false => NextStep::Keep,
                });
            }
            // Nodes of 0.3 know no markers.
            OwnershipStatus::MayClaim if !database.backups().may_follow() => {
                return Ok(NextStep::Keep);
            }
            OwnershipStatus::MayClaim => return Ok(NextStep::Claim),
            OwnershipStatus::MustDispute => return Ok(NextStep::Dispute),
            OwnershipStatus::NotOwner | OwnershipStatus::MarkerMissing => {
                self.check_may_take_over(first, database, take_over)?
            }
        };
        let keeps_destination = match self.backup_generation {
            None => true,
            Some(generation) => {
                may_continue
                    && generation <= own_generation
                    && !self.destination.is_ahead_of(database)?
            }
        };
        Ok(if keeps_destination {
            NextStep::Claim
        } else {
            NextStep::BeginSuccessor(restored_time)
        })
    }

    /// Returns whether the new owner can have all records of the backup, and the time of the state with which it has begun.
    fn check_may_take_over(
        &self,
        first: &BackupDestination,
        database: &Database,
        take_over: &str,
    ) -> Result<(bool, Option<String>)> {
        let (marker, own_generation) = (&self.marker, database.restore_generation());
        let is_newer = !marker.knows_generation(own_generation);
        let replacement = DestinationState::load(database, &first.to_string())?.replacement;
        if let Some(it) = replacement.filter(|it| is_newer && it.generation == own_generation)
            && !it.is_overtaken(&self.destination)?
        {
            return Ok((it.has_all_of(&self.destination), it.restored_time));
        }
        if is_newer
            && marker.copy_generation.unwrap_or(marker.log_generation) == database.copy_generation()
        {
            // `cluster recover` has made this database from the owner. Its other groups can still lose records.
            return Ok((!database.status().has_groups, None));
        }
        // Each value works once, so two servers never take the destination in turn. And it works for one copy, so a trial or a
        // clone with the settings of its original does not take it.
        let value = match is_newer {
            true => format!("restore-{own_generation}"),
            false => format!("{}-{}", database.backups().owner_name()?, marker.term),
        };
        if take_over == value {
            return Ok((true, None));
        }
        let advice = if is_newer {
            format!(
                "this database is a restored copy, and {first} has the backups of its original; set backup.place to a new \
                 destination, or, if the original is gone for good,"
            )
        } else if marker.log_generation != own_generation {
            format!(
                "a restored copy or another recovery of this database has taken over the backups in {first}, so a restore returns \
                 its records. If that copy is in use, stop this server. To take the destination back, stop that copy, and"
            )
        } else {
            let cause = match marker.owners.is_empty() && !marker.id.is_empty() {
                true => {
                    "two copies of it have used them, of which one is a clone or a snapshot, so both have stopped"
                }
                false => "it was moved, or one of two copies is a clone or a snapshot",
            };
            format!(
                "this folder does not own the backups in {first}: {cause}. If this is a copy for tests, set another \
                 backup.place. To take the destination, stop any other copy, and"
            )
        };
        let detail = format!("{advice} set backup.take_over = \"{value}\"");
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// The marker of the next term, in which `database` is the owner.
    fn next_term(&self, database: &Database, renews_token: bool) -> Result<OwnerMarker> {
        let mut marker = self.marker.clone();
        marker.end_term();
        if marker.log_generation != database.restore_generation() {
            marker.earlier.push(marker.log_generation);
        }
        marker.database = database.status().id.to_string();
        marker.log_generation = database.restore_generation();
        marker.copy_generation = Some(database.copy_generation());
        marker.time_us = database.wall_us();
        database.backups().enter_as_owner(&mut marker, renews_token)?;
        Ok(marker)
    }

    /// Writes `marker` as the next one, unless another server was faster.
    fn write(&self, mut marker: OwnerMarker) -> Result<()> {
        marker.number = self.marker.number + 1;
        marker.write(&self.destination.bucket()?.markers())
    }

    /// Gives a new destination to `database`, and then links this one to it. Returns the notice for the operator.
    fn begin_successor(
        &self,
        first: &BackupDestination,
        database: &Database,
        restored_time: Option<String>,
    ) -> Result<String> {
        let mut marker = self.next_term(database, true)?;
        let address = successor_address(first, &self.destination, marker.log_generation);
        let next = first.with_address(&address)?;
        let next_bucket = next.bucket()?;
        let next_markers = next_bucket.markers();
        // An earlier attempt can have left a marker there.
        marker.number = next_markers.newest()?.map_or(1, |it| it.number + 1);
        marker.write(&next_markers)?;

        marker.continued = Some(SuccessorLink {
            destination: next.to_string(),
            relative: backup_successor::relative_address(&self.destination.to_string(), &address),
            time_us: marker.time_us,
            restored: restored_time,
        });
        self.write(marker)?;
        Ok(successor_notice(first, &self.destination, &address))
    }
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
    use blockdb_storage::ObjectStoreOptions;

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
