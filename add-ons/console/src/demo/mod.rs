//! A month of audit events of a made-up company, with one incident to find. All names are invented, and the addresses
//! are those for documentation (RFC 5737).
//!
//! The events get their times as commit times, because the database is written with a clock that this module sets. So
//! earlier moments and the history of a key work as they would after a real month.

mod company;
mod incident;
mod workdays;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use blockdb::unstable::system::{Clock, Host};
use blockdb::{CollectionOptions, Document, Durability, Options, Result};

const SECOND_US: i64 = 1_000_000;
const MINUTE_US: i64 = 60 * SECOND_US;
const HOUR_US: i64 = 60 * MINUTE_US;
const DAY_US: i64 = 24 * HOUR_US;
/// The days before today that have events.
const HISTORY_DAYS: i64 = 30;

/// One write.
struct DemoWrite {
    at_us: i64,
    /// The key in `suppliers`. `None` for an event.
    supplier_key: Option<String>,
    document: Document,
}

/// Creates a database with the collections `events` and `suppliers` in `dir`. The month ends now. Returns the number
/// of records.
pub fn create(dir: &Path) -> Result<usize> {
    let host = Host::real();
    let now_us = host.clock.wall_us();
    let writes = month_of_writes(now_us);
    let wall_us = AtomicI64::new(writes.first().map_or(now_us, |first| first.at_us));
    let clock = Arc::new(SettableClock { wall_us, real_clock: host.clock.clone() });
    let options = Options::new().host(Host { clock: clock.clone(), ..host });
    let db = options.durability(Durability::parse("interval:1000")?).open(dir)?;

    let options_for = |subject: &str| {
        CollectionOptions::new()
            .set("description", format!("Made up: {subject} of {}", company::COMPANY_NAME))
    };
    let events = db.create_collection("events", options_for("the audit events"))?;
    let suppliers =
        db.create_collection("suppliers", options_for("the suppliers").revisions(true))?;
    let count = writes.len();
    for DemoWrite { at_us, supplier_key: supplier, document } in writes {
        clock.wall_us.store(at_us, Ordering::Relaxed);
        match supplier {
            Some(key) => suppliers.put(&key, document, None)?,
            None => events.insert(document)?,
        };
    }
    clock.wall_us.store(now_us, Ordering::Relaxed);
    db.close()?;
    Ok(count)
}

/// All writes up to `now_us`, in the order of their times.
fn month_of_writes(now_us: i64) -> Vec<DemoWrite> {
    let today = now_us.div_euclid(DAY_US);
    let mut writes = workdays::writes_between(today - HISTORY_DAYS, today);
    writes.extend(incident::writes_on(today - incident::DAYS_AGO));
    writes.retain(|entry| entry.at_us < now_us);
    writes.sort_by_key(|entry| entry.at_us);
    writes
}

/// A clock whose date is set. Waits take real time.
#[derive(Debug)]
struct SettableClock {
    /// `create` sets it before each write, and the threads of the database read it.
    wall_us: AtomicI64,
    /// Gives the monotonic time.
    real_clock: Arc<dyn Clock>,
}

impl Clock for SettableClock {
    fn wall_us(&self) -> i64 {
        self.wall_us.load(Ordering::Relaxed)
    }

    fn monotonic_us(&self) -> u64 {
        self.real_clock.monotonic_us()
    }

    // Commit times follow a step of the date only if this time has passed too.
    fn elapsed_with_sleep_us(&self) -> u64 {
        self.wall_us().unsigned_abs()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use blockdb::{Db, VerifyOptions, doc};

    use super::*;

    #[test]
    fn the_incident_is_the_busiest_hour_on_each_day_of_the_week() {
        for today in 20_000..20_007 {
            let mut writes_per_hour = BTreeMap::<i64, u32>::new();
            for entry in month_of_writes(today * DAY_US + 12 * HOUR_US) {
                *writes_per_hour.entry(entry.at_us / HOUR_US).or_default() += 1;
            }
            let incident_hour_writes =
                writes_per_hour.remove(&((today - incident::DAYS_AGO) * 24 + 2)).unwrap();
            assert!(
                writes_per_hour.values().all(|count| count * 3 < incident_hour_writes),
                "{incident_hour_writes}: {writes_per_hour:?}"
            );
        }
    }

    #[test]
    fn the_database_has_the_incident_at_its_time_and_is_sound() {
        let dir = tempfile::tempdir().unwrap();
        let count = create(dir.path()).unwrap();
        assert!((4_000..9_000).contains(&count), "{count}");
        let db = Db::open(dir.path()).unwrap();
        assert_eq!(db.recovery().unwrap().warnings, [""; 0]);
        let found = db.collection("events").find(doc! { "client.ip": "203.0.113.66" }).unwrap();
        let found = found.sort("$seq").unwrap().all().unwrap();
        assert_eq!(found.len(), 245);
        assert_eq!(found[0].timestamp.micros() % DAY_US / MINUTE_US, 2 * 60 + 10);

        let history = db.collection("suppliers").history("S-107").unwrap();
        let ibans: Vec<_> = history.iter().map(|it| it.document.text("iban").unwrap()).collect();
        assert!(ibans.len() == 3 && ibans[0] != ibans[1] && ibans[0] == ibans[2], "{ibans:?}");
        assert!(db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap().is_clean());
    }
}
