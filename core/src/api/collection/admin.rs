//! The calls that describe and configure a collection: its settings, schema and indexes.

use super::Collection;
use crate::api::info::{CollectionInfo, IndexInfo};
use crate::api::operation::collections::{
    ConfigureCollection, DescribeCollection, GetCollectionStats,
};
use crate::api::operation::schemas::{CreateIndex, DropIndex, ListIndexes, SetSchema};
use crate::database::definitions::indexes::IndexOptions;
use crate::database::stats::CollectionStats;
use crate::document::{Document, Value};
use crate::error::Result;

impl Collection {
    /// Returns the collection's identity, settings, size, schema and indexes.
    pub fn describe(&self) -> Result<CollectionInfo> {
        self.perform(&DescribeCollection { collection: self.name.clone() })
    }

    /// Returns statistics of the collection.
    pub fn stats(&self) -> Result<CollectionStats> {
        self.perform(&GetCollectionStats { collection: self.name.clone() })
    }

    /// Changes settings while the collection is in use; `Value::Null` restores a default.
    pub fn configure(&self, changes: &[(String, Value)]) -> Result<CollectionInfo> {
        let changes = changes.iter().cloned().collect();
        self.perform(&ConfigureCollection { collection: self.name.clone(), changes })
    }

    /// Sets `time_field`, for a program that has just created the collection. Returns false if the caller may not configure it.
    #[cfg_attr(doc, doc(hidden))]
    pub fn offer_time_field(&self, field: &str) -> Result<bool> {
        match self.configure(&[("time_field".to_owned(), field.into())]) {
            Err(error) if error.code() == crate::error::Code::PermissionDenied => Ok(false),
            configured => configured.map(|_| true),
        }
    }

    /// Sets the schema that new documents must match, and returns its version. `docs/guides/schema.md` lists the
    /// supported subset of JSON Schema. Errors: `invalid_argument` names the fault in the schema;
    /// `schema_violation` lists its incompatibilities with existing documents.
    pub fn set_schema(&self, schema: &Document) -> Result<u32> {
        let collection = self.name.clone();
        let schema = schema.clone();
        self.perform(&SetSchema { collection, schema }).map(|response| response.version)
    }

    /// Creates an index on `fields` (dotted paths; a leading `-` means descending). Waits until the index is
    /// ready, unless `options.background` is set. Errors: `duplicate_key` if the index is unique and existing
    /// records have equal values. The error names their keys.
    pub fn create_index(
        &self,
        index: &str,
        fields: &[&str],
        options: IndexOptions,
    ) -> Result<IndexInfo> {
        self.perform(&CreateIndex {
            collection: self.name.clone(),
            name: index.to_owned(),
            fields: fields.iter().map(|field| (*field).to_owned()).collect(),
            unique: options.unique,
            sparse: options.sparse,
            background: options.background,
            if_not_exists: options.if_not_exists,
        })
    }

    /// Drops an index.
    pub fn drop_index(&self, index: &str) -> Result<()> {
        self.perform(&DropIndex { collection: self.name.clone(), index: index.to_owned() })
    }

    /// Returns the indexes and how far each is built.
    pub fn indexes(&self) -> Result<Vec<IndexInfo>> {
        self.perform(&ListIndexes { collection: self.name.clone() }).map(|list| list.indexes)
    }
}
