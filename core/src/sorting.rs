//! Sorts for short lists and rare paths. The compiler generates the standard library's sort again for each call, with
//! 5 to 10 KB of code. These sorts share one copy, and pay with an allocation and a dynamic call for each comparison.
//! So code that sorts for each record uses the standard library.

use std::cmp::Ordering;

/// Stable sorts, with the results of the slice's methods of the same names.
pub(crate) trait SizeOptimizedSort<T> {
    fn size_optimized_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn size_optimized_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.size_optimized_sort_by(|a, b| key(a).cmp(&key(b)));
    }

    fn size_optimized_sort(&mut self)
    where
        T: Ord,
    {
        self.size_optimized_sort_by(T::cmp);
    }
}

impl<T> SizeOptimizedSort<T> for [T] {
    fn size_optimized_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        if self.len() > 1 {
            let order = sorted_indexes(self.len(), &mut |a, b| compare(&self[a], &self[b]));
            apply_permutation(order, &mut |a, b| self.swap(a, b));
        }
    }
}

/// For each position of the sorted list, the position at which its item is now.
#[inline(never)]
fn sorted_indexes(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..length).collect();
    order.sort_by(|a, b| compare(*a, *b));
    order
}

/// Moves the items to their positions, along the cycles of the permutation.
#[inline(never)]
fn apply_permutation(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut index = start;
        while order[index] != start {
            let source_index = std::mem::replace(&mut order[index], index);
            swap(index, source_index);
            index = source_index;
        }
        order[index] = index;
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_result_is_that_of_the_standard_stable_sort(keys in prop::collection::vec(0..8u8, 0..60)) {
            let mut items: Vec<(usize, u8)> = keys.into_iter().enumerate().collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(_, key)| *key);
            items.size_optimized_sort_by_key(|(_, key)| *key);
            prop_assert_eq!(items, expected);
        }
    }
}
