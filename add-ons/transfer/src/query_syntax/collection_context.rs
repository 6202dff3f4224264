//! The fields and keys of a collection, as far as a typed query depends on them.

use blockdb::unstable::collections::Filter;
use blockdb::{Collection, Object, Result};

use super::{QueryContext, join_filters, single_field_object};
use crate::DecimalSeparator;
use crate::import_profile::StoredProfile;

/// A field is searched in so many of the newest log entries. All of them are read if it does not exist.
const SEARCHED_LEAVES_MAX: u64 = 1_000_000;

impl QueryContext for Collection {
    fn has_field(&self, path: &str) -> Result<bool> {
        let newest = |filter| self.find(filter)?.all_revisions(true).sort("-$seq")?.first();
        let Some(newest_record) = newest(Object::new())? else { return Ok(false) };
        let first_seq =
            i64::try_from(newest_record.seq.saturating_sub(SEARCHED_LEAVES_MAX)).unwrap_or(0);
        let conditions = vec![
            single_field_object(path, single_field_object("$exists", true)),
            single_field_object("$seq", single_field_object("$gte", first_seq)),
        ];
        let filter = join_filters("$and", conditions);
        // Only the newest revisions are read with the defaults of the schema.
        let has_defaults = || {
            let schema = self.describe().ok().and_then(|info| info.schema);
            schema.is_some_and(|it| it.first_defaults.is_some())
        };
        Ok(newest(filter.clone())?.is_some() || has_defaults() && self.find_one(filter)?.is_some())
    }

    fn number_fields(&self) -> Result<Vec<String>> {
        let fields = crate::fields::sample_field_stats(self)?.fields.into_iter();
        Ok(fields.filter(|it| it.types.contains_key("number")).map(|it| it.path).collect())
    }

    fn columns(&self) -> Result<Vec<String>> {
        // The import profile lists the top-level fields in the order of the files.
        Ok(StoredProfile::read(self)?.profile.field_order)
    }

    fn has_decimal_comma(&self) -> Result<bool> {
        Ok(StoredProfile::read(self)?.profile.read_options.decimal == Some(DecimalSeparator::Comma))
    }

    fn is_event_time(&self, path: &str) -> Result<bool> {
        Ok(crate::period::event_time(self)?.is_some_and(|time| time.field().as_str() == path))
    }

    fn needs_key_lookup(&self, key: &str, words: &Object) -> Result<bool> {
        Filter::parse(words)?;
        let filter = join_filters(
            "$and",
            vec![single_field_object("$key", key), single_field_object("$not", words.clone())],
        );
        Ok(self.find(filter)?.first()?.is_some())
    }
}
