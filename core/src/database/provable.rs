//! Gives an index a map, so that its answers can be proven. All stored revisions must fit into the map, and later ones
//! that do not are refused.

use crate::collection::Descriptor;
use crate::collection::index::IndexDescriptor;
use crate::database::Database;
use crate::database::admin::refuse_system;
use crate::database::model::{IndexProgress, no_index};
use crate::document::{Document, DocumentRef};
use crate::error::{Code, Error, Result, Violation};
use crate::host::supervision;
use crate::ledger::Slot;
use crate::proof::LeafKind;
use crate::proof::answer::Definition;
use crate::query::IndexFields;
use crate::shard::commit::acts::Act;
use crate::shard::entry::Actor;
use crate::shard::state::View;

impl Database {
    /// Makes an index provable, and with it the collection. `sum` is the field that totals add up.
    pub fn make_provable(
        &self,
        name: &str,
        index_name: &str,
        sum: Option<&str>,
        actor: &Actor,
    ) -> Result<IndexProgress> {
        self.check_writable()?;
        refuse_system(name, "made provable")?;
        let mut seen = None;
        // The first pass lets writes and other administrative operations continue. The last one reads what has arrived
        // meanwhile.
        let view = self.shard.snapshot().by_name(name)?.clone();
        if check_records(&view, index_name, sum, &mut seen)?.is_some() {
            let act = Act::begin(&self.shard)?.by(actor);
            let collection = self.shard.snapshot().by_name(name)?.collection.clone();
            let _gate = collection.gate.write();
            self.shard.readers().refuse_prepared(collection.id, name)?;
            let view = self.shard.snapshot().view_of(&collection, name)?.clone();
            if let Some(index) = check_records(&view, index_name, sum, &mut seen)? {
                let body = Document::from_value(&index.to_object())?;
                let mut descriptor = Descriptor::clone(&view.descriptor);
                descriptor.settings.provable = true;
                descriptor
                    .indexes
                    .iter_mut()
                    .filter(|known| known.id == index.id)
                    .for_each(|known| known.clone_from(&index));
                act.record(&descriptor, Some((LeafKind::Settings, &body)))?;
            }
        }
        self.index_progress(name, index_name)
    }
}

/// Checks the records of `view`, except those that `last_check` has covered. Returns the changed index, or `None` if
/// it is provable with this sum already.
fn check_records(
    view: &View,
    index_name: &str,
    sum: Option<&str>,
    seen: &mut Option<(View, Definition)>,
) -> Result<Option<IndexDescriptor>> {
    let name = &view.descriptor.name;
    let before = view.descriptor.index(index_name).ok_or_else(|| no_index(name, index_name))?;
    if !before.is_ready() {
        let detail = format!(
            "index {index_name:?} is {}; only an index that is ready can become provable",
            before.state.as_str()
        );
        return Err(Error::new(Code::PreconditionFailed, detail));
    }
    if IndexFields::parse(&before.fields)?.words().is_some() {
        return Err(Error::invalid("a word index cannot be provable"));
    }
    let index = IndexDescriptor { provable: true, sum: sum.map(str::to_owned), ..before.clone() };
    let Some(definition) = index.definition()?.filter(|_| index != *before) else {
        return Ok(None);
    };
    let from_seq = match seen.take() {
        Some((earlier, checked))
            if earlier.collection.id == view.collection.id && checked == definition =>
        {
            earlier.end_seq
        }
        _ => supervision::begin_long_work().map(|()| 0)?,
    };
    for leaf in view.leaves(from_seq) {
        let leaf = leaf?;
        let (LeafKind::Record, Slot::Live { body, .. }) = (leaf.kind, &leaf.slot) else { continue };
        if let Err(error) = definition.check(DocumentRef::from_trusted(body), leaf.actor.as_deref())
        {
            let key = String::from_utf8_lossy(leaf.key.as_deref().unwrap_or_default());
            let found = format!(
                "revision {} of key {key:?}: {}",
                leaf.revision.unwrap_or(1),
                error.detail()
            );
            let detail = format!(
                "index {index_name:?} cannot become provable, because a map has all revisions that are not erased: {found}"
            );
            let why = Violation {
                path: before.fields.join(","),
                rule: error.code().as_str().to_owned(),
                found,
            };
            return Err(error.reworded(detail).with_errors(vec![why]));
        }
    }
    *seen = Some((view.clone(), definition));
    Ok(Some(index))
}
