//! Gathers the facts that answers carry next to their statement.

use crate::document::{Document, Timestamp, Value};
use crate::error::{Code, Result};
use crate::proof::Erasure;
use crate::proof::answer::LogFacts;
use crate::proof::answer::followed::Coverage;
use crate::shard::Shard;
use crate::shard::state::View;

/// The facts of one collection, as far as its descriptors and erasures were read.
#[derive(Debug, Default)]
pub(in crate::shard) struct Gathered {
    revisions: u64,
    /// Each field that has ever marked soft-deleted records.
    ended: Vec<String>,
    has_had_expiry: bool,
    erasures: usize,
    /// The number of expired records, and the commit time of the newest one.
    expired: Option<(u64, Timestamp)>,
}

impl Gathered {
    /// Reads the new descriptors and erasures, and returns the facts.
    pub fn update(
        &mut self,
        shard: &Shard,
        view: &View,
        coverage: Option<Coverage>,
    ) -> Result<LogFacts> {
        let settings = &view.descriptor.settings;
        self.has_had_expiry |= settings.retain_max_days > 0;
        // Completeness proofs do not depend on these old leaves. Without them, expired records count as other
        // erasures.
        for read in [self.read_descriptors(shard, view), self.read_erasures(view)] {
            match read {
                Err(error) if error.code() == Code::Corrupt => {
                    shard.env.pool.damages().note(&error)
                }
                Err(error) if shard.env.archive.has_caused(&error) => {}
                read => read?,
            }
        }
        let before = self.ended.iter().filter(|it| Some(*it) != settings.ended_field.as_ref());
        Ok(LogFacts {
            ended_field: settings.ended_field.clone(),
            ended_before: before.cloned().collect(),
            expired: self.expired,
            ..LogFacts::covering(coverage)
        })
    }

    fn read_descriptors(&mut self, shard: &Shard, view: &View) -> Result<()> {
        let state = shard.snapshot();
        let key = view.descriptor.key();
        let system = &state.collections[&state.system];
        while let Some(leaf) = system.get(key.as_bytes(), Some(self.revisions + 1))? {
            let settings = leaf.body().map(|body| Document::from_trusted(body).get("settings"));
            if let Some(Value::Object(settings)) = settings.transpose()?.flatten() {
                let field = settings.get("ended_field").and_then(Value::as_str).map(str::to_owned);
                self.ended.extend(field.filter(|field| !self.ended.contains(field)));
                self.has_had_expiry |=
                    settings.get("retain_max_days").and_then(Value::as_i64) > Some(0);
            }
            self.revisions += 1;
        }
        Ok(())
    }

    fn read_erasures(&mut self, view: &View) -> Result<()> {
        let collection = &view.collection;
        let erasures = view.collection.erasures_for_table();
        let new = erasures.leaves.iter().skip(self.erasures);
        let end_seq = if self.has_had_expiry { view.end_seq } else { 0 };
        for named in new.take_while(|it| it.seq < end_seq) {
            let leaf = collection.read(named.seq)?;
            let body = Document::from_trusted(leaf.body().unwrap_or_default());
            let erasure = Erasure::from_document(&body, named.seq)?;
            if LogFacts::is_expiry(&erasure, leaf.actor.as_deref()) {
                let time = Timestamp::from_micros(collection.read_leaf(named.last)?.time_us);
                let (records, until) = self.expired.unwrap_or((0, time));
                self.expired = Some((records + erasure.records, until.max(time)));
            }
            self.erasures += 1;
        }
        Ok(())
    }
}
