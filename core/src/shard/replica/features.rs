//! The parts of a descriptor that earlier programs cannot apply. Each is refused until all nodes can read its level
//! (`level.rs`).

use crate::collection::Descriptor;
use crate::error::Result;
use crate::query::{Filter, IndexFields, Target};
use crate::shard::Shard;
use crate::shard::environment::level::{Level, Levels};

/// The features that `descriptor` uses, each with its level.
fn features_of(descriptor: &Descriptor) -> Result<Vec<(Level, &'static str)>> {
    let settings = &descriptor.settings;
    let mut used = Vec::new();
    let mut note = |is_used: bool, level, name| used.extend(is_used.then_some((level, name)));
    note(settings.personal_keys, Level::Archives, "a collection with personal keys");
    note(settings.columns.is_some(), Level::Archives, "the setting `columns`");
    note(settings.provable, Level::Archives, "a provable collection");
    note(settings.time_field.is_some(), Level::Queries, "the setting `time_field`");
    note(descriptor.import_profile.is_some(), Level::Imports, "remembering an import");
    note(
        descriptor.journal.is_some(),
        Level::Followers,
        "a collection that only its follower writes",
    );
    for index in &descriptor.indexes {
        let fields = IndexFields::parse(&index.fields)?;
        let has_actor = fields.fields().iter().any(|field| field.target == Target::Actor);
        note(has_actor, Level::Archives, "an index with $actor");
        note(fields.words().is_some(), Level::Archives, "an index with $words");
    }
    for filter in descriptor.holds.iter().filter_map(|hold| hold.filter.as_ref()) {
        let filter = Filter::parse(filter)?;
        note(filter.searches_words(), Level::Archives, "a hold with $words");
        note(filter.has_matcher(), Level::Queries, "a hold with $regex or $cidr");
    }
    Ok(used)
}

impl Levels {
    /// Fails with `precondition_failed` if `next` adds a feature to its collection that a node cannot read.
    pub(in crate::shard) fn check_features(&self, shard: &Shard, next: &Descriptor) -> Result<()> {
        if self.all_read(Level::OWN) {
            return Ok(());
        }
        let state = shard.snapshot();
        let before = state.collections.get(&next.id).map(|view| features_of(&view.descriptor));
        let before = before.transpose()?.unwrap_or_default();
        let mut added = features_of(next)?.into_iter().filter(|feature| !before.contains(feature));
        added.try_for_each(|(level, name)| self.check_all_read(level, name))
    }
}
