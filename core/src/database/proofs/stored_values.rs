//! A map has the values as they are stored, and orders texts by their characters. A query also has the defaults of older
//! records, and compares amounts and times by their meaning. A completeness proof is refused where these differ.

use super::completeness::CompletenessProofRequest;
use crate::error::{Code, Error, Result};
use crate::query::{FieldPath, Filter};
use crate::shard::state::CollectionView;

/// Fails with `precondition_failed` if the filter or the sum has a field that older records have only as a default.
pub(super) fn refuse_added_defaults(
    view: &CollectionView,
    request: &CompletenessProofRequest<'_>,
) -> Result<()> {
    let filter = request.query.filter.try_to_object()?;
    let names = filter.iter().map(|(name, _)| name).chain(request.sum_field);
    // The other names are metadata, such as `$key`.
    let mut fields = names.filter_map(|name| FieldPath::parse(name).ok());
    let has_default = |field: &FieldPath| view.added_defaults().iter().any(|it| it.affects(field));
    let Some(field) = fields.find(has_default) else { return Ok(()) };
    let detail = format!(
        "older records have the field {:?} only as a default of the schema, and a proof shows only what is stored; prove \
         the records with a filter on other fields, and without a sum of this one",
        field.as_str()
    );
    Err(Error::new(Code::PreconditionFailed, detail))
}

/// Fails with `precondition_failed` if the characters of the operands select other records than the query does.
pub(super) fn refuse_other_order(
    view: &CollectionView,
    request: &CompletenessProofRequest<'_>,
) -> Result<()> {
    let as_stored = Filter::parse(&request.query.filter.try_to_object()?)?;
    let as_queried =
        as_stored.clone().for_collection(view.descriptor.settings.event_time()?.as_ref());
    if as_queried == as_stored {
        return Ok(());
    }
    for (one, other) in [(&as_stored, &as_queried), (&as_queried, &as_stored)] {
        if let Some(leaf) = view.first_match(one.clone().and(other.clone().negate()))? {
            let detail = format!(
                "the index orders texts by their characters, so a proof would differ from the query in the record with seq \
                 {}; make an index on $number(FIELD) or $time(FIELD) provable, and use this name in the filter",
                leaf.seq
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
    }
    Ok(())
}
