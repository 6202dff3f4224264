//! `create_collection` as a program calls it at each start. It consists of up to three operations, so that each has its own
//! permission, and a start that changes nothing needs only `create`. `database/collection_declaration.rs` decides what changes.

use crate::api::collection::Collection;
use crate::api::db::Db;
use crate::api::info::{CollectionInfo, IndexInfo};
use crate::api::operation::collections::{CreateCollection, IndexDeclaration};
use crate::collection::CollectionOptions;
use crate::database::schema_and_indexes::failed_build_error;
use crate::error::{Code, Reason, Result};
use crate::host::suspension;
use crate::schema::Schema;

impl Db {
    /// Creates a collection with its settings, its schema and its indexes. It returns when the indexes are ready.
    ///
    /// With `if_not_exists`, call it at each start and in each worker. An existing collection gets a new schema, if
    /// [`Collection::set_schema`] accepts it, and the indexes that it lacks. A schema that the collection had earlier is
    /// that of an old worker, and leaves the current one in place. No index and no mark for erasure is dropped.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// use blockdb::{CollectionOptions, IndexOptions};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     email: String,
    /// }
    ///
    /// let unique = IndexOptions { unique: true, ..Default::default() };
    /// let options = CollectionOptions::new().if_not_exists(true).model::<User>();
    /// let users = db.create_collection("users", options.index("by_email", &["email"], unique))?;
    /// assert_eq!(users.indexes()?[0].state, "ready");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    ///
    /// Errors: `collection_exists` without `if_not_exists`, or if a setting or an index has another definition;
    /// `invalid_argument` if model, schema and indexes do not agree on a name; `permission_denied` if something would change
    /// and the caller lacks `configure`; those of `set_schema` and [`Collection::create_index`].
    pub fn create_collection(&self, name: &str, options: CollectionOptions) -> Result<Collection> {
        self.declare_collection(CreateCollection::from_options(name, options))?;
        Ok(self.collection(name))
    }

    /// [`Db::create_collection`], which returns the description of the collection.
    pub(crate) fn declare_collection(
        &self,
        mut declaration: CreateCollection,
    ) -> Result<CollectionInfo> {
        if declaration.model_fields.is_some() {
            // The names are checked here, because a server of an earlier version would refuse the model.
            let options = declaration.options();
            options.schema.as_ref().map(Schema::compile).transpose()?;
            options.check_field_names(&options.settings()?)?;
            declaration.model_fields = None;
        }
        if declaration.schema.is_none() && declaration.indexes.is_empty() {
            return self.perform(&declaration);
        }
        // These operations must not run again because of a wait, so they block the thread.
        suspension::run_blocking(|| {
            let mut info = self.create_or_update(&declaration)?;
            let collection = self.collection(&declaration.name);
            for index in &mut info.indexes {
                let is_same_index = |declared: &&IndexDeclaration| {
                    declared.name == index.name
                        && declared.fields == index.fields
                        && (declared.unique, declared.sparse) == (index.unique, index.sparse)
                };
                let declared = declaration.indexes.iter().find(is_same_index);
                if let Some(declared) = declared.filter(|_| index.state != "ready") {
                    *index = await_index(&collection, declared)?;
                }
            }
            Ok(info)
        })
    }

    fn create_or_update(&self, declaration: &CreateCollection) -> Result<CollectionInfo> {
        let mismatch_error = match self.perform(declaration) {
            Err(error) if error.reason() == Some(Reason::DeclarationDiffers) => error,
            declared => return declared,
        };
        let update = CreateCollection { update: true, ..declaration.clone() };
        self.perform(&update).map_err(|error| match error.code() {
            // `within` puts a text before the message, and `note` appends one.
            Code::PermissionDenied => {
                error.within(mismatch_error.detail()).note("nothing was changed")
            }
            _ => error,
        })
    }
}

/// Waits for an index whose build has begun, unless it is declared with `background`. Fails if its build has failed.
fn await_index(collection: &Collection, declared: &IndexDeclaration) -> Result<IndexInfo> {
    let fields: Vec<&str> = declared.fields.iter().map(String::as_str).collect();
    let error = match collection.create_index(&declared.name, &fields, declared.options()) {
        Ok(index) => return Ok(index),
        Err(error) => error,
    };
    // The build may have failed before this call, or at an earlier start.
    let is_failed = |index: &IndexInfo| index.name == declared.name && index.state == "failed";
    Err(match collection.indexes()?.into_iter().find(is_failed) {
        Some(index) => failed_build_error(&index.name, &index.errors)
            .note("correct the records, drop the index with drop_index, and start again"),
        None => error,
    })
}
