//! The legal holds and retention periods that stay in force although they are later than the restored state.
//!
//! A restored database lives at today's time. With only the rules of its earlier state, it would at once erase the old
//! records that a later hold or a longer period protects. So each collection gets the stricter rules of the two
//! states.

use std::collections::BTreeMap;

use crate::collection::descriptor::LegalHold;
use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::document::Document;
use crate::error::Result;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;

/// The rules that protect more records than those of the restored state, by collection.
#[derive(Clone, Debug, Default)]
pub(crate) struct PostRestoreRetention {
    collections: BTreeMap<CollectionId, StricterRules>,
}

/// What became stricter in one collection.
#[derive(Clone, Debug, Default, PartialEq)]
struct StricterRules {
    holds: Vec<LegalHold>,
    retain_min_days: Option<u64>,
    /// 0 if records no longer expire.
    retain_max_days: Option<u64>,
}

impl PostRestoreRetention {
    /// Compares the descriptors of the `restored` state with the `newest` ones of the backup.
    pub(crate) fn from_comparison(
        restored: &BTreeMap<CollectionId, CollectionDescriptor>,
        newest: &BTreeMap<CollectionId, CollectionDescriptor>,
    ) -> PostRestoreRetention {
        let mut collections = BTreeMap::new();
        for (id, earlier) in restored.iter().filter(|(_, it)| it.status == CollectionStatus::Live) {
            let Some(later) = newest.get(id) else { continue };
            let rules = StricterRules::from_comparison(earlier, later);
            if rules != StricterRules::default() {
                collections.insert(*id, rules);
            }
        }
        PostRestoreRetention { collections }
    }

    /// Logs the rules in the restored `shard`. This must precede its background work, which lets records expire.
    pub(in crate::database) fn apply(&self, shard: &Shard) -> Result<()> {
        for (id, rules) in &self.collections {
            let admin_op = AdminOp::begin(shard)?;
            let state = shard.snapshot();
            // The collection was purged since, or another group restores it.
            let Some(view) = state.live_view(*id) else { continue };
            let descriptor = rules.apply_to(&view.descriptor);
            let body = Document::from_value(&descriptor.settings_with_holds())?;
            admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))?;
        }
        Ok(())
    }

    /// Sentences for the report, about the collections that the restored `shard` has.
    pub(crate) fn report_lines(&self, shard: &Shard) -> Vec<String> {
        let state = shard.snapshot();
        let mut lines = Vec::new();
        for (id, rules) in &self.collections {
            let Some(view) = state.live_view(*id) else { continue };
            let name = &view.descriptor.name;
            lines.extend(rules.holds.iter().map(|hold| {
                format!("the legal hold {:?} on {name:?} was placed since, and stays", hold.name)
            }));
            lines.extend(rules.retain_min_days.map(|days| {
                format!("retain_min_days of {name:?} was raised since, and stays {days}")
            }));
            lines.extend(rules.retain_max_days.map(|days| match days {
                0 => format!("retain_max_days of {name:?} was removed since, and stays removed"),
                _ => format!("retain_max_days of {name:?} was raised since, and stays {days}"),
            }));
        }
        lines
    }
}

impl StricterRules {
    fn from_comparison(
        earlier: &CollectionDescriptor,
        later: &CollectionDescriptor,
    ) -> StricterRules {
        let min_days = later.settings.retain_min_days;
        let expires_later =
            later.settings.is_retention_shortened_by(earlier.settings.retain_max_days);
        StricterRules {
            holds: later
                .holds
                .iter()
                .filter(|hold| !earlier.holds.contains(hold))
                .cloned()
                .collect(),
            retain_min_days: (min_days > earlier.settings.retain_min_days).then_some(min_days),
            retain_max_days: expires_later.then_some(later.settings.retain_max_days),
        }
    }

    fn apply_to(&self, earlier: &CollectionDescriptor) -> CollectionDescriptor {
        let mut descriptor = earlier.clone();
        // Names are unique, so a hold that was released and placed again replaces its earlier form.
        descriptor.holds.retain(|hold| self.holds.iter().all(|later| later.name != hold.name));
        descriptor.holds.extend(self.holds.iter().cloned());
        let settings = &mut descriptor.settings;
        settings.retain_min_days = self.retain_min_days.unwrap_or(settings.retain_min_days);
        settings.retain_max_days = self.retain_max_days.unwrap_or(settings.retain_max_days);
        descriptor
    }
}
