//! Legal holds, and what the retention rules of collections do next (`shard/erasure/retention.rs`).

use std::collections::BTreeMap;

use crate::collection::CollectionDescriptor;
use crate::collection::descriptor::LegalHold;
use crate::database::admin::check_not_reserved;
use crate::database::rule_change_confirmation::check_not_destructive;
use crate::disk::damage::none_if_corrupt;
use crate::document::Document;
use crate::erasure::Eraser;
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::{HOLD_KEYS_MAX, HOLDS_MAX};
use crate::proof::LeafKind;
use crate::query::{FieldPath, Filter};
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::erasure::retention::{ExpiryForecast, RetentionChecker};
use crate::shard::state::CollectionView;

impl Eraser<'_> {
    /// Sets a legal hold on records of a collection. A hold with the same name must be released first.
    pub fn set_hold(&self, collection_name: &str, hold: LegalHold, actor: &Actor) -> Result<()> {
        if hold.name.is_empty() || hold.name.len() > 128 {
            return Err(Error::invalid("a legal hold needs a name of 1 to 128 bytes"));
        }
        check_limit("the number of keys in a legal hold", hold.keys.len(), HOLD_KEYS_MAX)?;
        let filter = hold.filter.as_ref().map(Filter::parse).transpose()?;
        if filter.as_ref().is_some_and(Filter::has_zone_or_text_function) {
            let feature = "a legal hold with $zone or $text(…)";
            self.shard.env.feature_levels.check_all_support(FeatureLevel::ONE_ORDER, feature)?;
        }
        self.change_holds(
            collection_name,
            actor,
            |_| Ok(()),
            |view, descriptor, now_us| {
                filter
                    .iter()
                    .try_for_each(|filter| check_filter_has_no_personal_keys(view, filter))?;
                if descriptor.holds.iter().any(|other| other.name == hold.name) {
                    let detail = format!(
                        "collection {collection_name:?} already has the legal hold {:?}",
                        hold.name
                    );
                    return Err(Error::new(Code::PreconditionFailed, detail));
                }
                check_limit("the number of legal holds", descriptor.holds.len() + 1, HOLDS_MAX)?;
                let hold = LegalHold { set_at_us: now_us, ..hold };
                descriptor.holds.push(match view.collection.has_personal_keys {
                    true => replace_keys_with_seqs(view, hold)?,
                    false => hold,
                });
                Ok(())
            },
        )
    }

    /// Returns the legal holds of a collection, with the keys that they cover.
    pub fn holds(&self, name: &str) -> Result<Vec<LegalHold>> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let with_keys = |hold: &LegalHold| {
            let keys = view.held_keys(hold)?.unwrap_or_default();
            Ok(LegalHold { keys, ..hold.clone() })
        };
        view.descriptor.holds.iter().map(with_keys).collect()
    }

    /// Returns the number of records that each legal hold protects, by its name. Empty if damage prevents the count,
    /// because the holds must still be listed then.
    pub fn held_record_counts(&self, name: &str) -> Result<BTreeMap<String, u64>> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        let counts = RetentionChecker::at_trusted_time(&view, self.shard)?.count_protected();
        let counts = none_if_corrupt(counts)?.unwrap_or_default();
        Ok(view.descriptor.holds.iter().map(|hold| hold.name.clone()).zip(counts).collect())
    }

    /// Releases a legal hold. Without `confirm`, fails with `precondition_failed` if records would expire at once.
    pub fn release_hold(
        &self,
        name: &str,
        hold_name: &str,
        confirm: bool,
        actor: &Actor,
    ) -> Result<()> {
        let check_confirmed = |view: &CollectionView| {
            let mut proposed = CollectionDescriptor::clone(&view.descriptor);
            proposed.holds.retain(|other| other.name != hold_name);
            if confirm { Ok(()) } else { check_not_destructive(view, &proposed, self.shard) }
        };
        self.change_holds(name, actor, check_confirmed, |_, descriptor, _| {
            let index = descriptor.holds.iter().position(|other| other.name == hold_name);
            let not_found_error = || {
                Error::new(
                    Code::NotFound,
                    format!("collection {name:?} has no legal hold {hold_name:?}"),
                )
            };
            descriptor.holds.remove(index.ok_or_else(not_found_error)?);
            // The next round waits for the end of this operation.
            self.shard.purger.schedule_now(self.shard);
            Ok(())
        })
    }

    /// Runs `check` while writers continue, and `change` while they wait.
    fn change_holds(
        &self,
        name: &str,
        actor: &Actor,
        check: impl FnOnce(&CollectionView) -> Result<()>,
        change: impl FnOnce(&CollectionView, &mut CollectionDescriptor, i64) -> Result<()>,
    ) -> Result<()> {
        self.group_handle.check_writable()?;
        check_not_reserved(name, "changed")?;
        let admin_op = AdminOp::begin_for_request(self.shard, actor)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        check(&view)?;
        // No erasure is decided at the same time.
        let _collection_guard = view.collection.collection_lock.write();
        self.shard.prepared_txn_barrier().check_none_prepared(view.collection.id, name)?;
        let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
        let now_us = self.shard.env.commit_clock.now_us();
        change(self.shard.snapshot().by_name(name)?, &mut descriptor, now_us)?;
        let body = Document::from_value(&descriptor.settings_with_holds())?;
        admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))
    }

    /// Returns what the retention rules of a collection will erase within the next `days` days.
    pub fn upcoming_expiry(&self, name: &str, days: u64) -> Result<ExpiryForecast> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        RetentionChecker::at_time(&view, self.shard.env.commit_clock.now_us())?
            .expiry_forecast(days)
    }
}

/// Fails if a filter would put personal keys into the logs, which keep it for ever.
fn check_filter_has_no_personal_keys(view: &CollectionView, filter: &Filter) -> Result<()> {
    if !view.collection.has_personal_keys {
        return Ok(());
    }
    // A key field can begin with `$`, for which a filter needs a backslash.
    let key_field = view.descriptor.settings.key_field.as_deref().and_then(|field| {
        let backslash = if field.starts_with('$') { "\\" } else { "" };
        FieldPath::parse(&format!("{backslash}{field}")).ok()
    });
    let reads_field =
        |field: FieldPath| filter.references_field(&field) || filter.searches_all_texts();
    match filter.references_key() || key_field.is_some_and(reads_field) {
        false => Ok(()),
        true => Err(Error::invalid(format!(
            "the filter of the hold names keys of collection {:?}, which are personal, and filters can never be erased; \
             give them as the keys of the hold (--key)",
            view.descriptor.name
        ))),
    }
}

/// The hold with the records of its keys instead of the keys. The system collection stores holds for ever, so it must
/// not contain personal keys. As long as the hold protects a record, the record contains the key.
fn replace_keys_with_seqs(view: &CollectionView, mut hold: LegalHold) -> Result<LegalHold> {
    for key in std::mem::take(&mut hold.keys) {
        let newest = view.collection.newest_revision(key.as_bytes(), view.end_seq)?;
        let not_found_error = || {
            let detail = format!("collection {:?} has no key {key:?}", view.descriptor.name);
            Error::new(Code::NotFound, detail)
        };
        let seq = newest.ok_or_else(not_found_error)?.seq;
        // Commit times can be slightly ahead of the clock, and the hold must not be older than its records.
        hold.set_at_us = hold.set_at_us.max(view.collection.read_leaf_without_body(seq)?.time_us);
        hold.seqs.push(seq);
    }
    Ok(hold)
}
