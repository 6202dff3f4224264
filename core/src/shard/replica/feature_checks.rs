//! The parts of a descriptor that earlier programs cannot apply. Each is refused until all nodes can read its level
//! (`shard/environment/feature_level.rs`).

use crate::collection::CollectionDescriptor;
use crate::error::Result;
use crate::query::{Filter, IndexFields, Target};
use crate::shard::Shard;
use crate::shard::environment::feature_level::{FeatureLevel, FeatureLevels};

/// The features that `descriptor` uses, each with its level.
fn features_of(descriptor: &CollectionDescriptor) -> Result<Vec<(FeatureLevel, &'static str)>> {
    let settings = &descriptor.settings;
    let mut used_features = Vec::new();
    let mut add_if =
        |is_used: bool, level, name| used_features.extend(is_used.then_some((level, name)));
    add_if(settings.personal_keys, FeatureLevel::Archives, "a collection with personal keys");
    add_if(settings.columns.is_some(), FeatureLevel::Archives, "the setting `columns`");
    add_if(settings.provable, FeatureLevel::Archives, "a provable collection");
    add_if(settings.time_field.is_some(), FeatureLevel::Queries, "the setting `time_field`");
    add_if(descriptor.import_profile.is_some(), FeatureLevel::Imports, "remembering an import");
    add_if(
        descriptor.follower_journal.is_some(),
        FeatureLevel::FollowerOwnedCollections,
        "a collection that only its follower writes",
    );
    for index in &descriptor.indexes {
        let fields = IndexFields::parse(&index.fields)?;
        let has_actor = fields.fields().iter().any(|field| field.target == Target::Actor);
        add_if(has_actor, FeatureLevel::Archives, "an index with $actor");
        add_if(fields.word_fields().is_some(), FeatureLevel::Archives, "an index with $words");
    }
    for filter in descriptor.holds.iter().filter_map(|hold| hold.filter.as_ref()) {
        let filter = Filter::parse(filter)?;
        add_if(filter.searches_words(), FeatureLevel::Archives, "a hold with $words");
        add_if(filter.has_regex_or_cidr(), FeatureLevel::Queries, "a hold with $regex or $cidr");
    }
    Ok(used_features)
}

impl FeatureLevels {
    /// Fails with `precondition_failed` if `new_descriptor` adds a feature to its collection that a node cannot read.
    pub(in crate::shard) fn check_descriptor_supported(
        &self,
        shard: &Shard,
        new_descriptor: &CollectionDescriptor,
    ) -> Result<()> {
        if self.all_nodes_support(FeatureLevel::CURRENT) {
            return Ok(());
        }
        let state = shard.snapshot();
        let existing_features =
            state.collections.get(&new_descriptor.id).map(|view| features_of(&view.descriptor));
        let existing_features = existing_features.transpose()?.unwrap_or_default();
        let mut added = features_of(new_descriptor)?
            .into_iter()
            .filter(|feature| !existing_features.contains(feature));
        added.try_for_each(|(level, name)| self.check_all_support(level, name))
    }
}
