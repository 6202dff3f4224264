//! Where the revisions of a followed PostgreSQL table can name a person: under an earlier name of a marked column,
//! and as the author of a change.

use std::collections::BTreeMap;

use crate::disk::damage::none_if_corrupt;
use crate::document::{Object, Value};
use crate::erasure::subjects::identifier::{SubjectId, SubjectMatch};
use crate::error::Result;
use crate::host::supervision;
use crate::proof::answer::followed::{SOFT_DELETE_FIELD, revision_author};
use crate::shard::state::CollectionView;

/// All names that each renamed column has had, by each of these names.
#[derive(Default)]
pub(crate) struct ColumnAliases(BTreeMap<String, Vec<String>>);

impl ColumnAliases {
    pub fn from_renames(renames: Vec<[String; 2]>) -> Self {
        let mut aliases = BTreeMap::<String, Vec<String>>::new();
        for [old, new] in renames {
            let names_of =
                |name: String| aliases.get(&name).cloned().unwrap_or_else(|| vec![name.clone()]);
            let mut names = names_of(old);
            let further_names =
                Vec::from_iter(names_of(new).into_iter().filter(|it| !names.contains(it)));
            names.extend(further_names);
            aliases.extend(names.iter().map(|name| (name.clone(), names.clone())));
        }
        ColumnAliases(aliases)
    }

    /// For each renamed column of `row`, a document that has its value under all of its names.
    pub fn renamed_values(&self, row: &Object) -> Vec<Value> {
        let under_all_names = |(name, aliases): (&String, &Vec<String>)| {
            let value = row.get(name)?;
            Some(Object::from_iter(aliases.iter().map(|it| (it.as_str(), value.clone()))).into())
        };
        self.0.iter().filter_map(under_all_names).collect()
    }
}

/// Whether the application has named the person as the user who made this revision.
pub(crate) fn is_author(subject: &SubjectId<'_>, row: &Object) -> bool {
    revision_author(row).is_some_and(|user| subject.compare(&user.into()) == SubjectMatch::Exact)
}

/// Counts the readable revisions that the person has made in a collection without marks.
pub(crate) fn count_authored_revisions(
    view: &CollectionView,
    subject: &SubjectId<'_>,
) -> Result<u64> {
    let mut count = 0;
    let mut reader = view.collection.ledger.reader();
    for seq in (0..view.end_seq).filter(|seq| !view.collection.is_erased(*seq)) {
        supervision::check_cancelled()?;
        // The report lists this collection as not searched, which also covers its damaged leaves.
        let Some(leaf) = none_if_corrupt(view.collection.try_read_with(&mut reader, seq))? else {
            reader = view.collection.ledger.reader();
            continue;
        };
        if let Some(document) = leaf.and_then(|leaf| leaf.record_document()) {
            count += u64::from(is_author(subject, &document.try_to_object()?));
        }
    }
    Ok(count)
}

/// Whether the revision at `seq` records the deletion of a followed row, and its key is not personal.
pub(crate) fn is_row_deletion(view: &CollectionView, seq: u64) -> Result<bool> {
    if view.descriptor.follower_journal.is_none() || view.collection.has_personal_keys {
        return Ok(false);
    }
    let document =
        none_if_corrupt(view.collection.read(seq))?.and_then(|leaf| leaf.record_document());
    Ok(document.map(|it| it.get(SOFT_DELETE_FIELD)).transpose()?.flatten().is_some())
}
