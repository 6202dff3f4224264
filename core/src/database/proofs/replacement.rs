//! Finds out how a log began that is not the first one of its name, so that its receipts can say so
//! ([`crate::proof::Replacement`]).

use std::collections::{BTreeMap, BTreeSet};

use crate::collection::Descriptor;
use crate::database::proofs::{Proven, Prover, encoded};
use crate::database::restored::restored_at;
use crate::database::scope::Scope;
use crate::document::{Document, Value};
use crate::error::{Code, Result};
use crate::ledger::Slot;
use crate::proof::replacement::{created_line, restored_line};
use crate::proof::{self, LeafKind, Note, NoteSignature, Opening};
use crate::shard::Shard;
use crate::shard::entry::signed::SignedNote;
use crate::shard::open_collection::Beginning;
use crate::shard::state::View;

impl Prover<'_> {
    /// Adds the statement about the earlier log to the checkpoint of `inclusion`, if there was such a log.
    pub(super) fn with_replacement(&self, proven: Proven) -> Result<Proven> {
        if proven.view.descriptor.incarnation() == 1 {
            return Ok(proven);
        }
        let line = match LogHistory::new(self.scope, &proven.view).line(proven.note.signed.size) {
            Ok(Some(line)) => line,
            Ok(None) => return Ok(proven),
            // Damage in other leaves must not prevent the receipt. Its check then reports that the statement is
            // missing.
            Err(error) if error.code() == Code::Corrupt => {
                self.shard.env.pool.damages().note(&error);
                return Ok(proven);
            }
            Err(error) => return Err(error),
        };
        let mut note = Note::parse(&proven.note.text)?;
        note.put(line)?;
        let note = SignedNote { signed: proven.note.signed, text: note.to_string() };
        Ok(Proven { note: note.into(), ..proven })
    }
}

/// Reads how the log of a collection began, and which logs it continues.
pub(super) struct LogHistory<'a> {
    /// The shard of group 0.
    root: &'a Shard,
    view: &'a View,
}

impl<'a> LogHistory<'a> {
    pub fn new(scope: Scope<'a>, view: &'a View) -> Self {
        LogHistory { root: scope.key_shard(), view }
    }

    /// The line for a checkpoint of `size` leaves.
    fn line(&self, size: u64) -> Result<Option<NoteSignature>> {
        let view = self.view;
        let incarnation = self.view.descriptor.incarnation();
        let known = *view.collection.beginning.lock();
        let beginning = match known.filter(|(of, _)| *of == incarnation) {
            Some((_, beginning)) => Some(beginning),
            None => self.find_beginning()?,
        };
        let Some(beginning) = beginning else { return Ok(None) };
        *view.collection.beginning.lock() = Some((incarnation, beginning));
        let seq = match beginning {
            Beginning::Created { earlier } => return Ok(Some(created_line(earlier))),
            Beginning::Restored { seq } => seq,
        };
        let leaf = view.collection.read(seq)?;
        let Slot::Live { salt, body } = &leaf.slot else { return Ok(None) };
        let encoded = encoded(view, &leaf)?;
        let path = proof::inclusion_path(&view.collection.ledger.tiles(), seq, size)?;
        Ok(Some(restored_line(&encoded, &Opening { salt: *salt, body: body.to_vec() }, &path)))
    }

    /// The names of the logs that this collection had before restores and recoveries, each with the number of its
    /// leaves that were kept.
    pub fn earlier_logs(&self) -> Result<Vec<(String, u64)>> {
        let view = self.view;
        let own = &self.view.descriptor;
        let mut logs = BTreeMap::new();
        if own.incarnation() == 1 {
            return Ok(Vec::new());
        }
        let mut beginnings = BTreeSet::from_iter(own.recovered_seq);
        let state = self.root.snapshot();
        // The first descriptor of the system collection is not stored.
        let mut last = (own.id == state.system).then(|| own.name.clone());
        for revision in state.collections[&state.system].history(own.key().as_bytes())? {
            let Slot::Live { body, .. } = revision.slot else { continue };
            let descriptor = Descriptor::from_document(&Document::from_canonical(body)?)?;
            let log = descriptor.log_name();
            let Some(earlier) = last.replace(log.clone()).filter(|it| *it != log) else { continue };
            // The log of a dropped collection gets no leaf for a restore.
            let size = match self.restore_of(&descriptor, revision.time_us)? {
                Some(Beginning::Restored { seq }) => seq,
                _ => view.end_seq,
            };
            beginnings.insert(size);
            logs.insert(earlier, size);
        }
        // Group 0 has no descriptors of the recoveries of other groups. But each new log names the log and the
        // recovery before it.
        beginnings.retain(|seq| *seq < view.end_seq && !own.status.is_emptied());
        while let Some(seq) = beginnings.pop_last() {
            let leaf = view.collection.read(seq)?;
            let Some(body) = leaf.body().filter(|_| leaf.kind == LeafKind::Incarnation) else {
                continue;
            };
            let body = Document::from_canonical(body)?.try_to_object()?;
            logs.extend(
                body.get("continues").and_then(Value::as_str).map(|it| (it.to_owned(), seq)),
            );
            let recovered = body.get("recovered").and_then(Value::as_i64).map(i64::unsigned_abs);
            beginnings.extend(recovered.filter(|earlier| *earlier < seq));
        }
        Ok(logs.into_iter().collect())
    }

    /// Reads the revisions of the descriptor. Collections are created and restored in group 0, so its system
    /// collection has them, also after a move. `None` if it does not.
    fn find_beginning(&self) -> Result<Option<Beginning>> {
        let own = &self.view.descriptor;
        if let Some(seq) = own.recovered_seq {
            return Ok(Some(Beginning::Restored { seq }));
        }
        let state = self.root.snapshot();
        let revisions = state.collections[&state.system].history(own.key().as_bytes())?;
        for (place, revision) in revisions.into_iter().enumerate() {
            let Slot::Live { body, .. } = revision.slot else { continue };
            let descriptor = Descriptor::from_document(&Document::from_canonical(body)?)?;
            if descriptor.incarnation() != own.incarnation() {
                continue;
            }
            // The first descriptor of the system collection is not stored.
            if place > 0 || own.id == state.system {
                return self.restore_of(&descriptor, revision.time_us);
            }
            let all = state.collections.values().map(|other| &other.descriptor);
            let earlier = all.filter(|other| other.name == own.name && other.id != own.id);
            let earlier = earlier.map(|other| other.incarnation());
            let earlier = earlier.filter(|number| *number < own.incarnation()).max();
            return Ok(Some(Beginning::Created { earlier }));
        }
        Ok(None)
    }

    /// Finds the leaf of the restore whose `descriptor` was committed at `time_us`.
    fn restore_of(&self, descriptor: &Descriptor, time_us: i64) -> Result<Option<Beginning>> {
        match restored_at(self.root, self.view, descriptor.incarnation())? {
            Some(seq) => Ok(Some(Beginning::Restored { seq })),
            None => restore_leaf(self.view, time_us),
        }
    }
}

/// Finds the leaf that a restore has committed at `time_us`, together with the descriptor. Leaves of the backup can
/// have the same time if the clock was behind.
fn restore_leaf(view: &View, time_us: i64) -> Result<Option<Beginning>> {
    let mut found = None;
    for leaf in view.collection.ledger.iter(view.seq_at(time_us)?, false) {
        let leaf = leaf?;
        if leaf.time_us > time_us {
            break;
        }
        if leaf.kind == LeafKind::Incarnation {
            found = Some(Beginning::Restored { seq: leaf.seq });
        }
    }
    Ok(found)
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use std::sync::Arc;

    use crate::disk::simulated::SimDisk;
    use crate::host::Host;
    use crate::host::simulated::SimClock;
    use crate::proof::Positions;
    use crate::shard::incarnation::renewal::renew_logs;
    use crate::shard::state::directory::Directory;
    use crate::{Db, Options};

    #[test]
    fn the_earlier_logs_of_a_further_group_include_those_before_each_recovery() {
        let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
        let db = Options::new().host(host).share_resources().open("/db").unwrap();
        let group = Db::of_database(db.database().create_group(1).unwrap()).unwrap();
        group.create_collection("a", Default::default()).unwrap();
        let shard = &group.database().shard;
        let id = shard.snapshot().by_name("a").unwrap().collection.id;
        let view = || shard.snapshot().collections[&id].clone();
        let [first, second] =
            [5, 9].map(|incarnation| {
                renew_logs(shard, incarnation, &Directory::default(), &mut |_| {
                    Ok(Positions::default())
                })
                .unwrap();
                view().descriptor.recovered_seq.unwrap()
            });
        let expected = [("a".to_owned(), first), ("a~5".to_owned(), second)];
        assert_eq!(
            super::LogHistory::new(db.database().scope(), &view()).earlier_logs().unwrap(),
            expected
        );
    }
}
