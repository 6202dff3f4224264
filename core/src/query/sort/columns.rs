//! Sorts with a limit on columns. The codes of the first field exclude nearly all rows, so that few sort keys are
//! made.

use super::Sort;
use crate::error::Result;
use crate::query::column::{
    FIRST_VALUE_CODE, NULL_CODE, NumberRange, RowIndex, Stripe, try_first_matching_code,
};
use crate::query::{Target, order};

impl Sort {
    /// The values that a sort key needs, except for the sequence number.
    pub fn targets(&self) -> Vec<Target> {
        self.fields.iter().map(|key| key.target.clone()).filter(|it| *it != Target::Seq).collect()
    }

    /// Whether the first field is descending.
    pub fn begins_descending(&self) -> bool {
        self.fields.first().is_some_and(|key| key.descending)
    }

    /// Whether all sort keys of a stripe are after `last`. `range` returns the range of a column without reading
    /// it, if that is known. Its second argument asks for one without nulls.
    pub fn excludes_stripe(
        &self,
        last: &[u8],
        range: impl Fn(&Target, bool) -> Option<NumberRange>,
    ) -> bool {
        let first = self.fields.first().filter(|key| self.event_time_for(key).is_none());
        first.and_then(|key| range(&key.target, !key.descending)).is_some_and(|numbers| {
            let mut best = Vec::new();
            let is_descending = self.begins_descending();
            let code = if is_descending { numbers.max_code() } else { FIRST_VALUE_CODE };
            order::encode(&numbers.value(code), is_descending, &mut best);
            best.truncate(numbers.ordered_prefix_len().unwrap_or(usize::MAX));
            &best[..] > last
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
        let first = self.fields.first().filter(|key| self.event_time_for(key).is_none());
        let Some(first) = first.filter(|key| key.target != Target::Seq) else {
            return Ok(());
        };
        let column = stripe.required_column(&first.target)?;
        // A rank is a code in the direction of the sort. The same function converts it back.
        let end = column.max_code() + 1;
        let is_descending = first.descending;
        let rank = move |code: u64| if is_descending { end - code } else { code };
        let key_prefix = |at: u64| -> Result<Vec<u8>> {
            let mut key = Vec::new();
            order::encode(&column.value(rank(at))?, is_descending, &mut key);
            key.truncate(column.ordered_prefix_len().unwrap_or(usize::MAX));
            Ok(key)
        };
        let first_rank = |predicate: &dyn Fn(&[u8]) -> bool| {
            try_first_matching_code(NULL_CODE..end, |at| Ok(predicate(&key_prefix(at)?)))
        };
        // A key sorts after its own prefix. So rows whose prefix begins a bound can be on either side of this
        // bound.
        let first_rank_above = |key: &[u8]| first_rank(&|prefix| prefix > key);
        let (from, certainly_after) = match after {
            Some(key) => (
                first_rank(&|prefix| prefix > key || key.starts_with(prefix))?,
                first_rank_above(key)?,
            ),
            None => (NULL_CODE, NULL_CODE),
        };
        let until = before.map_or(Ok(end), first_rank_above)?;
        if from >= until {
            rows.clear();
        }
        rows.retain(|row| (from..until).contains(&rank(column.code(*row))));
        let ranks = column.codes(rows).map(rank);
        let mut ranks: Vec<u64> = ranks.filter(|at| *at >= certainly_after).collect();
        if let Some(last) = count.checked_sub(1).filter(|_| count < ranks.len()) {
            let until = first_rank_above(&key_prefix(*ranks.select_nth_unstable(last).1)?)?;
            rows.retain(|row| rank(column.code(*row)) < until);
        }
        Ok(())
    }
}
