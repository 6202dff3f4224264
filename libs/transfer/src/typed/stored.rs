//! The fields and keys of a collection, as far as a typed query depends on them.

use blockdb::hosting::collections::Filter;
use blockdb::{Collection, Object, Result};

use super::{Names, joined, one};
use crate::Decimal;
use crate::profile::StoredProfile;

/// A field is searched in so many of the newest log entries. All of them are read if it does not exist.
const SEARCHED_LEAVES_MAX: u64 = 1_000_000;

impl Names for Collection {
    fn has_field(&self, path: &str) -> Result<bool> {
        let newest = |filter| self.find(filter)?.all_revisions(true).sort("-$seq")?.first();
        let Some(last) = newest(Object::new())? else { return Ok(false) };
        let first = i64::try_from(last.seq.saturating_sub(SEARCHED_LEAVES_MAX)).unwrap_or(0);
        let conditions = vec![one(path, one("$exists", true)), one("$seq", one("$gte", first))];
        Ok(newest(joined("$and", conditions))?.is_some())
    }

    fn number_fields(&self) -> Result<Vec<String>> {
        let fields = crate::fields::describe(self)?.fields.into_iter();
        Ok(fields.filter(|it| it.types.contains_key("number")).map(|it| it.path).collect())
    }

    fn columns(&self) -> Result<Vec<String>> {
        Ok(StoredProfile::read(self)?.profile.order)
    }

    fn has_decimal_comma(&self) -> Result<bool> {
        Ok(StoredProfile::read(self)?.profile.reading.decimal == Some(Decimal::Comma))
    }

    fn is_event_time(&self, path: &str) -> Result<bool> {
        Ok(crate::period::event_time(self)?.is_some_and(|time| time.field().as_str() == path))
    }

    fn has_hidden_key(&self, key: &str, words: &Object) -> Result<bool> {
        Filter::parse(words)?;
        let filter = joined("$and", vec![one("$key", key), one("$not", words.clone())]);
        Ok(self.find(filter)?.first()?.is_some())
    }
}
