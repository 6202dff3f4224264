//! A JSON list whose limit applies while it is parsed. An item can need twenty times the memory of its text, so a
//! check after parsing would be too late.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, IgnoredAny, SeqAccess, Visitor};

use crate::error::{Result, check_limit};

/// The first `MAX` items of a list. Further items are only counted.
#[derive(Debug)]
pub struct BoundedList<T, const MAX: usize> {
    items: Vec<T>,
    /// The number of all items.
    count: usize,
}

impl<T, const MAX: usize> BoundedList<T, MAX> {
    /// Returns the items. Fails with `too_large`, which names `limit_name`, if there were more than `MAX`.
    pub fn into_items(self, limit_name: &str) -> Result<Vec<T>> {
        check_limit(limit_name, self.count, MAX)?;
        Ok(self.items)
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedList<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor::<T, MAX>(PhantomData))
    }
}

struct ListVisitor<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
    type Value = BoundedList<T, MAX>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while items.len() < MAX {
            match list.next_element()? {
                Some(item) => items.push(item),
                None => return Ok(BoundedList { count: items.len(), items }),
            }
        }
        let mut count = MAX;
        while list.next_element::<IgnoredAny>()?.is_some() {
            count += 1;
        }
        Ok(BoundedList { items, count })
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn items_beyond_the_limit_are_counted_but_not_kept() {
        let parse = |text| serde_json::from_str::<BoundedList<u8, 2>>(text).unwrap();
        assert_eq!(parse("[1]").into_items("items").unwrap(), [1]);
        assert_eq!(parse("[1,2]").into_items("items").unwrap(), [1, 2]);
        let list = parse("[1,2,3,4]");
        assert_eq!(list.items, [1, 2]);
        let error = list.into_items("items").unwrap_err();
        assert!(error.detail().contains("found 4"), "{error}");
    }
}
