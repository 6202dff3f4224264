//! The input of a bulk insert, which ends when the caller loses its permission or the collection's tenant is full.

use super::{AuthorizedEngine, required_permission};
use crate::access::BulkQuota;
use crate::api::bulk_input::BulkInput;
use crate::api::catalogue::{self, OperationTarget};
use crate::api::range::KeyedDocument;
use crate::error::{Error, Result};

/// The items that the caller may insert.
pub struct AllowedItems<'a> {
    engine: &'a AuthorizedEngine,
    collection: &'a str,
    items: &'a mut dyn Iterator<Item = BulkInput>,
    batch_size: usize,
    item_count: usize,
    quota: Option<BulkQuota>,
    /// An item that may not fit into the tenant. It waits until the earlier ones are committed.
    held_item: Option<KeyedDocument>,
    /// Why the input has ended early.
    pub stop_error: Option<Error>,
}

impl<'a> AllowedItems<'a> {
    /// Fails if the collection's tenant is full.
    pub fn new(
        engine: &'a AuthorizedEngine,
        collection: &'a str,
        items: &'a mut dyn Iterator<Item = BulkInput>,
        batch_size: usize,
    ) -> Result<Self> {
        Ok(AllowedItems {
            quota: BulkQuota::begin(&engine.guard, &engine.database, collection)?,
            engine,
            collection,
            items,
            batch_size: batch_size.max(1),
            item_count: 0,
            held_item: None,
            stop_error: None,
        })
    }

    fn try_next(&mut self) -> Result<Option<BulkInput>> {
        let AuthorizedEngine { guard, database, .. } = self.engine;
        if let Some((item, quota)) = self.held_item.take().zip(self.quota.as_mut()) {
            quota.add_after_commit(database, item.document.len_bytes())?;
            return Ok(Some(BulkInput::Item(item)));
        }
        let item = match self.items.next() {
            Some(BulkInput::Item(item)) => item,
            pause_or_end => return Ok(pause_or_end),
        };
        // An import can last for hours. Meanwhile its token can be revoked, and others can fill the tenant.
        if self.item_count.is_multiple_of(self.batch_size) {
            let permission = required_permission!(Collection, "insert_many");
            guard.check("insert_many", permission, Some(self.collection))?;
            guard.check_tenant_not_full(database, self.collection)?;
        }
        self.item_count += 1;
        if self.quota.as_mut().is_none_or(|quota| quota.try_add(item.document.len_bytes())) {
            return Ok(Some(BulkInput::Item(item)));
        }
        // After a pause, the engine commits all earlier items before it asks for the next one.
        self.held_item = Some(item);
        Ok(Some(BulkInput::Pause))
    }
}

impl Iterator for AllowedItems<'_> {
    type Item = BulkInput;

    fn next(&mut self) -> Option<BulkInput> {
        self.try_next().unwrap_or_else(|error| {
            self.stop_error = Some(error);
            None
        })
    }
}
