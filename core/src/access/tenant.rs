//! Tenants: a prefix of collection names, with limits. Principals of a tenant have rights only in collections with its
//! prefix.

use parking_lot::Mutex;

use super::audit::AUDIT_NAME;
use super::pattern::Pattern;
use crate::database::Database;
pub use crate::database::others::Usage;
use crate::error::{Code, Error, Result};
use crate::host::quick;

/// How long a usage count is reused. During this time a tenant can exceed its limits.
const COUNTED_FOR_US: u64 = 1_000_000;

/// A tenant and its limits.
#[derive(Debug)]
pub struct Tenant {
    /// The name.
    pub name: String,
    /// The collections.
    pub on: Pattern,
    /// Maximum number of records, counting all revisions. It is also the maximum number of collections.
    pub records_max: Option<u64>,
    /// Maximum size of all documents and audit events in bytes.
    pub bytes_max: Option<u64>,
    /// Maximum number of requests per second.
    pub requests_per_second: Option<u32>,
    /// Maximum number of open feeds.
    pub feeds_max: Option<u32>,
    /// The last usage count, and its monotonic time.
    pub(super) counted: Mutex<Option<(u64, Usage)>>,
}

/// The remaining quota of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Number of records.
    pub records: u64,
    /// Size of documents in bytes.
    pub bytes: u64,
}

impl Room {
    /// The quota of callers without a tenant, which is unlimited.
    pub const ALL: Room = Room { records: u64::MAX, bytes: u64::MAX };

    /// Fails with `storage_full` if this many records with documents of `bytes` exceed the quota.
    pub fn check(self, records: u64, bytes: u64) -> Result<()> {
        let limits =
            [("records", records, self.records), ("bytes of documents", bytes, self.bytes)];
        match limits.into_iter().find(|(_, wanted, left)| wanted > left) {
            None => Ok(()),
            Some((what, wanted, left)) => Err(Error::new(
                Code::StorageFull,
                format!("the write has {wanted} {what}, and the tenant may write {left} more"),
            )),
        }
    }
}

/// Counts the data of the tenant `name` in one group.
pub fn usage_in_group(database: &Database, name: &str, prefix: &str) -> Usage {
    let state = database.shard.snapshot();
    let names = state.names.range(prefix.to_owned()..);
    let own = names.take_while(|(name, _)| name.starts_with(prefix));
    let views = own.filter_map(|(_, id)| state.collections.get(id));
    let events = database.audit_bytes.bytes_of(&database.shard, AUDIT_NAME, name);
    let of_views =
        views.map(|view| Usage { collections: 1, records: view.records, bytes: view.body_bytes });
    of_views.fold(Usage { bytes: events, ..Usage::default() }, Usage::and)
}

impl Tenant {
    /// Counts the tenant's data. For other groups of a cluster, it uses a recent count.
    pub fn usage(&self, database: &Database) -> Usage {
        let own = usage_in_group(database, &self.name, self.on.prefix().unwrap_or_default());
        let counted = database.shard.current().light.is_none().then_some(database.shard.env.group);
        let others = database.other_groups().map(|others| others.usage(&self.name, counted));
        own.and(others.unwrap_or_default())
    }

    /// Returns the usage as it was within the last second.
    fn counted(&self, database: &Database) -> Result<Usage> {
        let now_us = database.shard.env.host.clock.monotonic_us();
        let mut counted = match self.counted.try_lock() {
            Some(counted) => counted,
            None => {
                quick::check()?;
                self.counted.lock()
            }
        };
        match *counted {
            Some((at_us, usage)) if now_us.saturating_sub(at_us) < COUNTED_FOR_US => Ok(usage),
            _ => {
                // This reads events from the disk.
                quick::check()?;
                Ok(counted.insert((now_us, self.usage(database))).1)
            }
        }
    }

    /// Fails with `storage_full` if the tenant has used up its quota, or has too many collections.
    pub fn check_collection(&self, database: &Database) -> Result<()> {
        self.room(database)?;
        let Some(max) = self.records_max else { return Ok(()) };
        // Count again, because a client can create many collections within a second.
        match self.usage(database).collections {
            count if count < max => Ok(()),
            count => Err(Error::new(
                Code::StorageFull,
                format!(
                    "tenant {:?} has {count} collections, and its limit is {max}, as for records",
                    self.name
                ),
            )),
        }
    }

    /// Returns the remaining quota. Fails with `storage_full` if the tenant has reached a limit.
    pub fn room(&self, database: &Database) -> Result<Room> {
        if self.records_max.is_none() && self.bytes_max.is_none() {
            return Ok(Room::ALL);
        }
        let usage = self.counted(database)?;
        let limits = [
            ("records", usage.records, self.records_max),
            ("bytes of documents", usage.bytes, self.bytes_max),
        ];
        for (what, used, max) in limits {
            if let Some(max) = max.filter(|max| used >= *max) {
                let detail =
                    format!("tenant {:?} has {used} {what}, and its limit is {max}", self.name);
                return Err(Error::new(Code::StorageFull, detail));
            }
        }
        Ok(Room {
            records: self.records_max.map_or(u64::MAX, |max| max - usage.records),
            bytes: self.bytes_max.map_or(u64::MAX, |max| max - usage.bytes),
        })
    }
}
