//! Sorts with a limit on columns. The codes of the first field exclude nearly all rows, so that few sort keys
//! are made. A code is the integer that represents the value of a row; codes have the order of their values.

use super::Sort;
use crate::error::Result;
use crate::query::Target;
use crate::query::column::{
    FIRST_VALUE_CODE, NULL_CODE, NumberRange, RowIndex, Stripe, try_first_matching_code,
};

impl Sort {
    /// The values that a sort key needs, except for the sequence number.
    pub fn targets(&self) -> Vec<Target> {
        self.fields.iter().map(|key| key.target.clone()).filter(|it| *it != Target::Seq).collect()
    }

    /// Whether the first field is descending.
    pub fn is_first_field_descending(&self) -> bool {
        self.fields.first().is_some_and(|key| key.descending)
    }

    /// Whether all sort keys of a stripe are after `cutoff_key`. `number_range_of` returns the range of a column without reading
    /// it, if that is known. Its second argument asks for one without nulls.
    pub fn excludes_stripe(
        &self,
        cutoff_key: &[u8],
        number_range_of: impl Fn(&Target, bool) -> Option<NumberRange>,
    ) -> bool {
        let Some(first) = self.fields.first() else { return false };
        let numbers = number_range_of(&first.target, !first.descending);
        numbers.filter(|numbers| numbers.has_order(&first.order)).is_some_and(|numbers| {
            let mut first_key_prefix = Vec::new();
            let code = if first.descending { numbers.max_code() } else { FIRST_VALUE_CODE };
            first.order.encode(
                &numbers.decode_value(code),
                first.descending,
                &mut first_key_prefix,
            );
            &first_key_prefix[..] > cutoff_key
        })
    }

    /// Removes rows that cannot be among the first `count` ones whose sort keys are after `after` and before `before`.
    pub fn prune_rows(
        &self,
        stripe: &Stripe,
        rows: &mut Vec<RowIndex>,
        count: usize,
        (after, before): (Option<&[u8]>, Option<&[u8]>),
    ) -> Result<()> {
        let Some(first) = self.fields.first().filter(|key| key.target != Target::Seq) else {
            return Ok(());
        };
        let column = stripe.required_column(&first.target)?;
        if !column.has_order(&first.order) {
            return Ok(());
        }
        // A rank is a code in the direction of the sort. The same function converts it back.
        let end_code = column.max_code() + 1;
        let is_descending = first.descending;
        let to_rank = move |code: u64| if is_descending { end_code - code } else { code };
        let key_prefix = |rank: u64| -> Result<Vec<u8>> {
            let mut key = Vec::new();
            first.order.encode(&column.value(to_rank(rank))?, is_descending, &mut key);
            Ok(key)
        };
        let first_rank = |predicate: &dyn Fn(&[u8]) -> bool| {
            try_first_matching_code(NULL_CODE..end_code, |rank| Ok(predicate(&key_prefix(rank)?)))
        };
        // A key sorts after its own prefix. So rows whose prefix begins a bound can be on either side of this
        // bound.
        let first_rank_above = |key: &[u8]| first_rank(&|prefix| prefix > key);
        let (start_rank, first_certain_rank) = match after {
            Some(key) => (
                first_rank(&|prefix| prefix > key || key.starts_with(prefix))?,
                first_rank_above(key)?,
            ),
            None => (NULL_CODE, NULL_CODE),
        };
        let end_rank = before.map_or(Ok(end_code), first_rank_above)?;
        if start_rank >= end_rank {
            rows.clear();
        }
        rows.retain(|row| (start_rank..end_rank).contains(&to_rank(column.code(*row))));
        let ranks = column.codes(rows).map(to_rank);
        let mut ranks: Vec<u64> = ranks.filter(|rank| *rank >= first_certain_rank).collect();
        if let Some(last) = count.checked_sub(1).filter(|_| count < ranks.len()) {
            let end_rank = first_rank_above(&key_prefix(*ranks.select_nth_unstable(last).1)?)?;
            rows.retain(|row| to_rank(column.code(*row)) < end_rank);
        }
        Ok(())
    }
}
