//! Gives an index a map, the Merkle structure from which completeness proofs of its queries are made. All
//! stored revisions must fit into the map, and later ones that do not are refused.

use crate::collection::CollectionDescriptor;
use crate::collection::index::IndexDescriptor;
use crate::database::Database;
use crate::database::admin::check_not_reserved;
use crate::database::definitions::indexes::{IndexProgress, index_not_found_error};
use crate::document::{Document, DocumentRef};
use crate::error::{Code, Error, Result, Violation};
use crate::host::supervision;
use crate::ledger::LedgerBodySlot;
use crate::proof::LeafKind;
use crate::proof::answer::MapDefinition;
use crate::query::IndexFields;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::entry::Actor;
use crate::shard::state::CollectionView;

impl Database {
    /// Makes an index provable, and with it the collection. `sum_field` is the field that totals add up.
    pub fn make_provable(
        &self,
        name: &str,
        index_name: &str,
        sum_field: Option<&str>,
        actor: &Actor,
    ) -> Result<IndexProgress> {
        self.check_writable()?;
        check_not_reserved(name, "made provable")?;
        let mut last_check = None;
        // The first pass lets writes and other administrative operations continue. The last one reads what has arrived
        // meanwhile.
        let view = self.shard.snapshot().by_name(name)?.clone();
        if check_records(&view, index_name, sum_field, &mut last_check)?.is_some() {
            let admin_op = AdminOp::begin(&self.shard)?.with_actor(actor);
            let collection = self.shard.snapshot().by_name(name)?.collection.clone();
            let _collection_guard = collection.collection_lock.write();
            self.shard.prepared_txn_barrier().check_none_prepared(collection.id, name)?;
            let view = self.shard.snapshot().live_view_of(&collection, name)?.clone();
            if let Some(index) = check_records(&view, index_name, sum_field, &mut last_check)? {
                let body = Document::from_value(&index.to_object())?;
                let mut descriptor = CollectionDescriptor::clone(&view.descriptor);
                descriptor.settings.provable = true;
                descriptor
                    .indexes
                    .iter_mut()
                    .filter(|existing| existing.id == index.id)
                    .for_each(|existing| existing.clone_from(&index));
                admin_op.commit_descriptor(&descriptor, Some((LeafKind::Settings, &body)))?;
            }
        }
        self.index_progress(name, index_name)
    }
}

/// Checks the records of `view`, except those that `last_check` has covered. Returns the changed index, or `None` if
/// it is provable with this sum already.
fn check_records(
    view: &CollectionView,
    index_name: &str,
    sum_field: Option<&str>,
    last_check: &mut Option<(CollectionView, MapDefinition)>,
) -> Result<Option<IndexDescriptor>> {
    let name = &view.descriptor.name;
    let current_index =
        view.descriptor.index(index_name).ok_or_else(|| index_not_found_error(name, index_name))?;
    if !current_index.is_ready() {
        let detail = format!(
            "index {index_name:?} is {}; only an index that is ready can become provable",
            current_index.state.as_str()
        );
        return Err(Error::new(Code::PreconditionFailed, detail));
    }
    if IndexFields::parse(&current_index.fields)?.word_fields().is_some() {
        return Err(Error::invalid("a word index cannot be provable"));
    }
    let index = IndexDescriptor {
        provable: true,
        sum_field: sum_field.map(str::to_owned),
        ..current_index.clone()
    };
    let Some(definition) = index.map_definition()?.filter(|_| index != *current_index) else {
        return Ok(None);
    };
    let from_seq = match last_check.take() {
        Some((checked_view, checked_definition))
            if checked_view.collection.id == view.collection.id
                && checked_definition == definition =>
        {
            checked_view.end_seq
        }
        _ => supervision::admit_long_work().map(|()| 0)?,
    };
    for leaf in view.leaves_from(from_seq) {
        let leaf = leaf?;
        let (LeafKind::Record, LedgerBodySlot::Live { body, .. }) = (leaf.kind, &leaf.body_slot)
        else {
            continue;
        };
        if let Err(error) =
            definition.check_record_fits(DocumentRef::from_trusted(body), leaf.actor.as_deref())
        {
            let key = String::from_utf8_lossy(leaf.key.as_deref().unwrap_or_default());
            let violation_detail = format!(
                "revision {} of key {key:?}: {}",
                leaf.revision.unwrap_or(1),
                error.detail()
            );
            let detail = format!(
                "index {index_name:?} cannot become provable, because a map has all revisions that are not erased: {violation_detail}"
            );
            let violation = Violation {
                path: current_index.fields.join(","),
                rule: error.code().as_str().to_owned(),
                found: violation_detail,
            };
            return Err(error.with_detail(detail).with_errors(vec![violation]));
        }
    }
    *last_check = Some((view.clone(), definition));
    Ok(Some(index))
}
