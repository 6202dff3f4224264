//! Who has erased how many records of a collection, and when. An erased record is missing in all results, so without this an
//! empty result would look as if it had never existed.

use crate::collection::CollectionDescriptor;
use crate::database::Database;
use crate::document::Document;
use crate::error::Result;
use crate::host::supervision;
use crate::ledger::LedgerBodySlot;
use crate::proof::Removals;
use crate::proof::assessment::removals::days_in_expiry_reason;

/// Sums up the erasures in the collection `name`, or only those of the revisions of `key`. Reasons are left out, because they
/// can name a person.
pub fn summarize_erasures(database: &Database, name: &str, key: Option<&str>) -> Result<Removals> {
    let state = database.shard.snapshot();
    let view = state.by_name(name)?.clone();
    // An operator can write any reason, so an expiry must match the setting of its time.
    let mut retain_max_days_history = Vec::new();
    for leaf in
        state.collections[&state.system_collection_id].history(view.descriptor.key().as_bytes())?
    {
        if let LedgerBodySlot::Live { body, .. } = leaf.body_slot {
            let descriptor = CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
            retain_max_days_history.push((leaf.time_us, descriptor.settings.retain_max_days));
        }
    }
    let revisions = key.map(|key| view.revision_entries(key.as_bytes())).transpose()?;
    let mut removals = Removals::default();
    for leaf in
        view.collection.erasures.load_full().leaves.iter().filter(|it| it.seq < view.end_seq)
    {
        supervision::check_cancelled()?;
        let seqs = revisions.iter().flatten().map(|entry| entry.seq);
        if key.is_some() && !seqs.clone().any(|seq| (leaf.first..=leaf.last).contains(&seq)) {
            continue;
        }
        let mut erasure = view.collection.erasure_at(leaf.seq)?;
        let stored_leaf = view.collection.read_leaf_without_body(leaf.seq)?;
        if key.is_some() {
            erasure.records = seqs.filter(|it| erasure.positions.contains(*it)).count() as u64;
        }
        let mut newest_erased_time_us = None;
        match erasure.positions.last().filter(|_| days_in_expiry_reason(&erasure.reason).is_some())
        {
            Some(seq) => {
                newest_erased_time_us = Some(view.collection.read_leaf_without_body(seq)?.time_us)
            }
            None => erasure.reason.clear(),
        }
        if erasure.records > 0 {
            let time_and_actor = (stored_leaf.time_us, stored_leaf.actor.as_deref());
            let active_setting = retain_max_days_history
                .iter()
                .rfind(|(time_us, _)| *time_us <= stored_leaf.time_us);
            let max_days =
                active_setting.or(retain_max_days_history.first()).map_or(0, |(_, days)| *days);
            removals
                .add_erasure(&erasure, time_and_actor, Some(max_days), |_| newest_erased_time_us);
        }
    }
    removals.0.iter_mut().for_each(|removal| removal.reason = None);
    Ok(removals)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::sync::Arc;

    use crate::host::simulated::SimClock;
    use crate::host::{BackgroundMode, Host};
    use crate::proof::RemovalKind;
    use crate::transaction::{ErasureSelection, WriteCaller, erase};
    use crate::{CollectionOptions, ErasedRevisions, Options, doc};

    const DAY_US: i64 = 86_400_000_000;

    #[test]
    fn an_expiry_needs_the_setting_that_its_reason_states() {
        let clock = Arc::new(SimClock::new(20_000 * DAY_US));
        let host =
            Host { clock: clock.clone(), background_mode: BackgroundMode::Manual, ..Host::real() };
        let dir = tempfile::tempdir().unwrap();
        let db = Options::new().host(host).open(dir.path()).unwrap();
        let aging = CollectionOptions::new().set("retain_max_days", 7);
        for (name, options) in [("kept", CollectionOptions::new()), ("aging", aging)] {
            db.create_collection(name, options).unwrap().insert(("a", doc! {})).unwrap();
        }
        clock.advance_wall_us(10 * DAY_US);
        let database = db.database();
        database.eraser().expire(true, &None).unwrap();
        let view = database.shard.snapshot().by_name("kept").unwrap().clone();
        let all = ErasureSelection::Revisions(ErasedRevisions::All);
        let reason = "older than 7 days";
        erase(&database.shard, &database.locks, &view, &["a"], all, reason, WriteCaller::default())
            .unwrap();

        let kind = |name| super::summarize_erasures(database, name, None).unwrap().0[0].kind;
        assert_eq!([kind("kept"), kind("aging")], [RemovalKind::Erased, RemovalKind::Expired]);
    }
}
