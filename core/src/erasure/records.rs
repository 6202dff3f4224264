//! Erasure of single records. Their documents disappear for ever, while their leaves and all proofs stay.

use crate::collection::CollectionId;
use crate::database::admin::check_not_reserved;
use crate::erasure::Eraser;
use crate::erasure::subjects::{SubjectId, normalize_subject};
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::ERASURE_REASON_BYTES_MAX;
use crate::proof::Positions;
use crate::proof::assessment::removals::requested_erasure_reason;
use crate::shard::erasure::removal::finish_erasures;
use crate::shard::state::CollectionView;
use crate::transaction::{self, ErasedRevisions, ErasureSelection, WriteCaller};

/// Options of an erasure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EraseOptions {
    /// The revisions of each key to erase.
    pub revisions: ErasedRevisions,
    /// Why the records are erased, for example the number of a request. It stays in the log for ever, so it must not
    /// contain personal data.
    pub reason: String,
    /// Return when the erasure is logged, and remove the documents from the files in the background.
    pub in_background: bool,
}

/// The result of an erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasedRecords {
    /// The number of records that this call has erased.
    pub records: u64,
    /// The position of the leaf that orders it. `None` if all records were erased before.
    pub seq: Option<u64>,
    /// Whether no file contains the documents any more, in a cluster on any node. Otherwise they are removed in the
    /// background.
    pub is_removed: bool,
}

impl Eraser<'_> {
    /// Erases the records with these keys. From now on, reading one of them returns `erased`.
    pub fn erase(
        &self,
        name: &str,
        keys: &[&str],
        options: &EraseOptions,
        caller: WriteCaller,
    ) -> Result<ErasedRecords> {
        self.group_handle.check_writable()?;
        check_not_reserved(name, "erased from")?;
        check_reason(&options.reason)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        if view.collection.has_personal_keys {
            keys.iter().filter(|key| !normalize_subject(key).is_empty()).try_for_each(|key| {
                SubjectId::new(key)?.reject_identifying_reason(&options.reason)
            })?;
        }
        let selection = ErasureSelection::Revisions(options.revisions);
        let reason = &requested_erasure_reason(&options.reason);
        let logged_erasure =
            transaction::erase(self.shard, self.locks, &view, keys, selection, reason, caller);
        let logged_erasure = match logged_erasure {
            Err(error) if error.code() == Code::NotFound && !options.in_background => {
                return Err(self.finish_earlier_erasures(&view, error)?);
            }
            logged_erasure => logged_erasure?,
        };
        let id = view.collection.id;
        let is_removed = !options.in_background && {
            let is_removed_here = finish_erasures(self.shard, id)?;
            self.unconfirmed_nodes(&[id])?.map_or(is_removed_here, |nodes| nodes.is_empty())
        };
        if is_removed && logged_erasure.erased_count == 0 {
            check_not_resurrected(&view, keys)?;
        }
        Ok(ErasedRecords {
            records: logged_erasure.erased_count,
            seq: logged_erasure.seq,
            is_removed,
        })
    }

    /// Completes the removals of earlier calls before `not_found` is returned. An erased personal key is missing too,
    /// and the caller takes this error as the proof that nothing is left of it.
    fn finish_earlier_erasures(&self, view: &CollectionView, not_found: Error) -> Result<Error> {
        let ids = [view.collection.id];
        if view.collection.erasures.load().leaves.is_empty() {
            return Ok(not_found);
        }
        if !self.shard.is_removal_complete(&ids) {
            finish_erasures(self.shard, view.collection.id)?;
        }
        if !view.collection.has_personal_keys {
            return Ok(not_found);
        }
        Ok(match self.unconfirmed_nodes(&ids)?.as_deref() {
            None => not_found,
            Some([]) => {
                not_found.note("all nodes have removed the erased documents of this collection")
            }
            Some(nodes) => not_found.note(describe_unconfirmed_nodes(nodes)),
        })
    }

    /// Returns the nodes of the cluster that do not confirm, within some seconds, that no erased document of these
    /// collections is in their files. `None` without a cluster.
    pub(crate) fn unconfirmed_nodes(&self, ids: &[CollectionId]) -> Result<Option<Vec<u64>>> {
        let Some(other_groups) = self.group_handle.other_groups() else { return Ok(None) };
        // A node keeps its log until the records in it are in blocks, and only the leader ends blocks.
        match self.shard.seal_all() {
            // The responses of the nodes show whether the next leader has done it.
            Err(error) if error.code() == Code::NotLeader => {}
            result => result?,
        }
        let applied_index = self.shard.snapshot().applied_index;
        other_groups
            .nodes_without_confirmed_removal(self.shard.env.group_id, applied_index, ids)
            .map(Some)
    }
}

/// Names the nodes that have not confirmed a removal.
pub(crate) fn describe_unconfirmed_nodes(nodes: &[u64]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    format!(
        "these nodes have not confirmed that erased documents have left their files: {}. See `blockdb cluster status`, and \
         repeat the erasure later",
        nodes.join(", ")
    )
}

pub(crate) fn check_reason(reason: &str) -> Result<()> {
    match reason.trim().len() {
        0 => Err(Error::invalid(
            "an erasure needs a reason, for example the number of the request; it stays in the log for ever",
        )),
        length => check_limit("the length of a reason in bytes", length, ERASURE_REASON_BYTES_MAX),
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

/// Returns `corrupt` if an operator has put back a file or an object from before the erasure of these keys.
fn check_not_resurrected(view: &CollectionView, keys: &[&str]) -> Result<()> {
    let collection = &view.collection;
    let mut seqs = Vec::new();
    for key in keys {
        let revisions = view.revision_entries(key.as_bytes())?.into_iter();
        seqs.extend(revisions.filter(|it| collection.is_erased(it.seq)).map(|it| (it.seq, it.seq)));
    }
    let erased = Positions::from_runs(seqs);
    for seq in erased.restricted_to(collection.ledger.archived_end_seq()?, view.end_seq).iter() {
        if !collection.read(seq)?.is_erased() {
            let detail = "a file is from before the erasure, and has the document; `blockdb repair` removes it";
            return Err(Error::corrupt(&collection.dir, 0, detail));
        }
    }
    collection.ledger.check_no_stale_objects(&erased)
}
