//! Finds the log in a folder that each checkpoint, receipt and answer (completeness proof) of the caller
//! belongs to, and compares them with it. Each such file is a *claim*.

use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus};
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::ledger::LedgerBodySlot;
use crate::proof::LogName;
use crate::proof::history::forked_history_error;
use crate::shard::state::{CollectionView, ShardState};
use crate::verify::evidence::{VerifiedClaim, is_other_generation};
use crate::verify::signatures::{ExpectedRoot, KnownKeys};
use crate::verify::{ErasedBy, Fault, Verification, VerifyReport, add_fault_once};

impl VerifiedClaim {
    /// The root that the ledger of `view` must have. `None` if a line of the verifier keys accepts that it lacks it.
    pub(super) fn expected_root(
        &self,
        view: &CollectionView,
        keys: &KnownKeys,
        report: &mut VerifyReport,
    ) -> Option<ExpectedRoot> {
        let origin = keys.origin(view).unwrap_or_default();
        if let Some(reason) = self.waiver_reason(&origin, keys) {
            self.report_waiver(&reason, report);
            return None;
        }
        let size = self.checkpoint.size;
        let root = self.checkpoint.root;
        let expected = ExpectedRoot::new(self.description, self.option_name.into(), size, root);
        Some(ExpectedRoot {
            fork_message: self.fork_description(&origin),
            is_from_caller: true,
            ..expected
        })
    }

    /// Checks that the leaf of a receipt is in the log, byte for byte. Notes the erasure of its record in `report`.
    pub(super) fn check_leaf(
        &self,
        view: &CollectionView,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<()> {
        let Some((seq, leaf)) = &self.receipt_leaf else { return Ok(()) };
        let name = &view.descriptor.name;
        let collection = &view.collection;
        let mut fault = |detail: &str| faults.push(Fault { seq: Some(*seq), ..self.fault(detail) });
        if *seq >= view.end_seq {
            fault("the log ends before the record of the receipt: it was rolled back");
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(leaf.len());
        match collection.read(*seq).and_then(|leaf| leaf.encode(collection.id.0, &mut bytes)) {
            Ok(()) if bytes == *leaf => {}
            Ok(()) => fault("the record differs from the one in the receipt: it was rewritten"),
            Err(error) => add_fault_once(name, &collection.dir, error, faults)?,
        }
        match find_erasure(view, *seq) {
            Ok(erased_by) => report.erased_by = erased_by,
            Err(error) => add_fault_once(name, &collection.dir, error, faults)?,
        }
        Ok(())
    }
}

/// The erasure of the record at `seq`. `None` if it was not erased.
fn find_erasure(view: &CollectionView, seq: u64) -> Result<Option<ErasedBy>> {
    let collection = &view.collection;
    for erasure_seq in collection.erasures.load_full().candidate_leaves_for(seq) {
        let erasure = collection.erasure_at(erasure_seq)?;
        if erasure.positions.contains(seq) {
            let time =
                Timestamp::from_micros(collection.read_leaf_without_body(erasure_seq)?.time_us)
                    .to_string();
            return Ok(Some(ErasedBy { seq: erasure_seq, time, reason: erasure.reason }));
        }
    }
    Ok(None)
}

impl Verification<'_> {
    /// Whether `origin` names this collection's log, or did so before a restore or a recovery.
    fn has_or_had_origin(
        &self,
        keys: &KnownKeys,
        view: &CollectionView,
        origin: &str,
    ) -> Result<bool> {
        if keys.origin(view).as_deref() == Some(origin) {
            return Ok(true);
        }
        if keys.are_recorded_keys_unreadable {
            // The keys contain the database's name. Without them, only the log's name is known.
            return Ok(origin.rsplit('/').next() == Some(&view.descriptor.log_name()));
        }
        let origin_suffix =
            keys.recorded_key_pairs.first().and_then(|pair| origin.strip_prefix(pair.log.name()));
        let Some(log_name) = origin_suffix.and_then(|rest| rest.strip_prefix('/')) else {
            return Ok(false);
        };
        if log_name.split('~').next() != Some(&view.descriptor.name) {
            return Ok(false);
        }
        let state = self.shard.snapshot();
        let descriptor = &view.descriptor;
        if has_recorded_log(&state, descriptor, log_name)? {
            return Ok(true);
        }
        // A group other than 0 does not know the origins from before a restore, and no group those from before a
        // recovery elsewhere. So the live collection takes the logs of its name that no dropped one had.
        if descriptor.status != CollectionStatus::Live
            || !(state.is_secondary_group || descriptor.recovery_leaf_seq.is_some())
        {
            return Ok(false);
        }
        let others = state.collections.values().map(|other| &other.descriptor);
        for other in others.filter(|it| {
            it.name == descriptor.name
                && it.id != descriptor.id
                && it.status.is_owned_by_this_group()
        }) {
            if has_recorded_log(&state, other, log_name)? {
                return Ok(false);
            }
        }
        Ok(keys
            .origin(view)
            .is_some_and(|current_origin| is_other_generation(&current_origin, origin)))
    }

    /// The collection with whose log `claim` is compared. Adds a fault if there is none, or if another collection has
    /// its name now.
    pub(super) fn find_claimed_log(
        &self,
        claim: &VerifiedClaim,
        keys: &KnownKeys,
        report: &mut VerifyReport,
    ) -> Result<Option<CollectionId>> {
        let state = self.shard.snapshot();
        let origin = &claim.checkpoint.origin;
        let system = &state.collections[&state.system_collection_id];
        let live_collection = state.by_name(claim.collection()).ok();
        let is_former = |view: &&CollectionView| {
            view.descriptor.name == claim.collection()
                && view.descriptor.status.is_owned_by_this_group()
                && live_collection.is_none_or(|live_collection| {
                    live_collection.collection.id != view.collection.id
                })
        };
        let mut log_id = None;
        for view in live_collection.into_iter().chain(state.collections.values().filter(is_former))
        {
            match self.has_or_had_origin(keys, view, origin) {
                Ok(false) => {}
                Ok(true) => {
                    log_id = Some(view.collection.id);
                    break;
                }
                // Damage hides the earlier logs of a collection with the right name.
                Err(error) => {
                    add_fault_once(
                        &system.descriptor.name,
                        &system.collection.dir,
                        error,
                        &mut report.faults,
                    )?;
                    log_id = Some(view.collection.id);
                }
            }
        }
        let successor = live_collection.and_then(|live_collection| {
            Some((live_collection.collection.id, keys.origin(live_collection)?))
        });
        match (
            log_id,
            successor.filter(|(_, live_origin)| is_other_generation(live_origin, origin)),
        ) {
            // The dropped log can be intact, but readers of that name get another history.
            (Some(id), Some((live_id, live_origin))) if id != live_id => {
                let earlier_log = LogName::of(origin);
                let later_log = LogName::of(&live_origin);
                if !keys
                    .trusted
                    .as_ref()
                    .is_some_and(|keys| keys.accepts_as_separate_histories(earlier_log, later_log))
                {
                    let error = forked_history_error(&claim.checkpoint, &live_origin);
                    report
                        .faults
                        .push(Fault { reason: error.reason(), ..claim.fault(error.detail()) });
                }
            }
            (Some(_), _) => {}
            // A restore has lost that log, or this is a copy from before it.
            (None, Some((live_id, _))) => log_id = Some(live_id),
            // The damage of the keys is already a fault.
            (None, None) if keys.are_recorded_keys_unreadable => {
                report.not_checked.push(format!("no log {origin:?} was found"))
            }
            (None, None) => report.faults.push(claim.missing_log_fault()),
        }
        Ok(log_id)
    }
}

/// Whether a revision of a descriptor in this group has the log `log_name`.
fn has_recorded_log(
    state: &ShardState,
    descriptor: &CollectionDescriptor,
    log_name: &str,
) -> Result<bool> {
    if descriptor.id == state.system_collection_id {
        // The first descriptor of the system collection is not stored.
        return Ok(log_name == descriptor.name);
    }
    for leaf in
        state.collections[&state.system_collection_id].history(descriptor.key().as_bytes())?
    {
        if let LedgerBodySlot::Live { body, .. } = leaf.body_slot
            && CollectionDescriptor::from_document(&Document::from_canonical(body)?)?.log_name()
                == log_name
        {
            return Ok(true);
        }
    }
    Ok(false)
}
