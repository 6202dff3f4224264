//! Collects the metadata that completeness proofs carry next to their map commitment: the soft-delete fields
//! of the collection, and its expired records.

use crate::document::{Document, Timestamp, Value};
use crate::error::{Code, Result};
use crate::proof::Erasure;
use crate::proof::answer::LogFacts;
use crate::proof::answer::followed::Coverage;
use crate::shard::Shard;
use crate::shard::state::CollectionView;

/// The proof metadata of one collection, as far as its descriptors and erasures were read.
#[derive(Debug, Default)]
pub(in crate::shard) struct ProofMetadataCollector {
    descriptor_revisions_read: u64,
    /// Each field that has ever marked soft-deleted records.
    soft_delete_fields: Vec<String>,
    /// Whether any revision of the descriptor has set an age after which records expire.
    has_had_expiry: bool,
    erasures_read: usize,
    /// The number of expired records, and the commit time of the newest one.
    expired: Option<(u64, Timestamp)>,
}

impl ProofMetadataCollector {
    /// Reads the new descriptors and erasures, and returns the proof metadata. `coverage` has the times for
    /// which a followed collection equals its table.
    pub fn update(
        &mut self,
        shard: &Shard,
        view: &CollectionView,
        coverage: Option<Coverage>,
    ) -> Result<LogFacts> {
        let settings = &view.descriptor.settings;
        self.has_had_expiry |= settings.retain_max_days > 0;
        // Completeness proofs do not depend on these old leaves. Without them, expired records count as other
        // erasures.
        for result in [self.read_descriptors(shard, view), self.read_erasures(view)] {
            match result {
                Err(error) if error.code() == Code::Corrupt => {
                    shard.env.file_pool.damage_registry().report(&error)
                }
                Err(error) if shard.env.archive.is_likely_cause_of(&error) => {}
                result => result?,
            }
        }
        let former_fields =
            self.soft_delete_fields.iter().filter(|it| Some(*it) != settings.ended_field.as_ref());
        Ok(LogFacts {
            ended_field: settings.ended_field.clone(),
            ended_before: former_fields.cloned().collect(),
            expired: self.expired,
            time_settings: settings.time_settings().map(Clone::clone),
            ..LogFacts::from_coverage(coverage)
        })
    }

    fn read_descriptors(&mut self, shard: &Shard, view: &CollectionView) -> Result<()> {
        let state = shard.snapshot();
        let key = view.descriptor.key();
        let system = &state.collections[&state.system_collection_id];
        while let Some(leaf) =
            system.get(key.as_bytes(), Some(self.descriptor_revisions_read + 1))?
        {
            let settings = leaf.body().map(|body| Document::from_trusted(body).get("settings"));
            if let Some(Value::Object(settings)) = settings.transpose()?.flatten() {
                let field = settings.get("ended_field").and_then(Value::as_str).map(str::to_owned);
                self.soft_delete_fields
                    .extend(field.filter(|field| !self.soft_delete_fields.contains(field)));
                self.has_had_expiry |=
                    settings.get("retain_max_days").and_then(Value::as_i64) > Some(0);
            }
            self.descriptor_revisions_read += 1;
        }
        Ok(())
    }

    fn read_erasures(&mut self, view: &CollectionView) -> Result<()> {
        let collection = &view.collection;
        let erasures = view.collection.erasures_including_pending();
        let new_erasures = erasures.leaves.iter().skip(self.erasures_read);
        let end_seq = if self.has_had_expiry { view.end_seq } else { 0 };
        for erasure_leaf in new_erasures.take_while(|it| it.seq < end_seq) {
            let leaf = collection.read(erasure_leaf.seq)?;
            let body = Document::from_trusted(leaf.body().unwrap_or_default());
            let erasure = Erasure::from_document(&body, erasure_leaf.seq)?;
            if LogFacts::is_expiry(&erasure, leaf.actor.as_deref()) {
                let time = Timestamp::from_micros(
                    collection.read_leaf_without_body(erasure_leaf.last)?.time_us,
                );
                let (record_count, expired_until) = self.expired.unwrap_or((0, time));
                self.expired = Some((record_count + erasure.records, expired_until.max(time)));
            }
            self.erasures_read += 1;
        }
        Ok(())
    }
}
