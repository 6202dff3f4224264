//! `create_collection` as a program calls it at each start. It consists of up to three operations, so that each has its own
//! permission, and a start that changes nothing needs only `create`. `database/collection_declaration.rs` decides what changes.

use crate::api::collection::Collection;
use crate::api::db::Db;
use crate::api::info::{DeclaredCollection, IndexInfo};
use crate::api::operation::collections::{CreateCollection, IndexDeclaration};
use crate::collection::CollectionOptions;
use crate::database::definitions::indexes::failed_build_error;
use crate::error::{Code, Error, Reason, Result};
use crate::host::suspension;
use crate::query::Warning;
use crate::schema::Schema;

/// How many builds of one index a declaration waits for. Each worker that starts can begin a failed build again.
const INDEX_WAITS_MAX: usize = 100;

impl Db {
    /// Creates a collection with its settings, its schema and its indexes. It returns when the indexes are ready.
    ///
    /// With `if_not_exists`, call it at each start and in each worker. An existing collection gets a new schema, if
    /// [`Collection::set_schema`] accepts it, and the indexes that it lacks. A schema that the collection had earlier is
    /// that of an old worker, and leaves the current one in place; [`Db::declare_collection`] returns a warning then. A
    /// declared unique index exists afterwards, or the call fails. A failed index is replaced, and no other index and no
    /// mark for erasure is dropped.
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
        self.declare_collection(name, options)?;
        Ok(self.collection(name))
    }

    /// [`Db::create_collection`], which returns the description of the collection, and a warning for each part of the
    /// declaration that was not applied. Log these warnings.
    ///
    /// ```
    /// # let db = blockdb::Db::open(":memory:")?;
    /// use blockdb::{CollectionOptions, Warning, doc};
    ///
    /// let declare = |title: &str| {
    ///     let schema = doc! { "title": title }.to_object();
    ///     db.declare_collection("users", CollectionOptions::new().if_not_exists(true).schema(schema))
    /// };
    /// declare("old")?;
    /// assert_eq!(declare("new")?.warnings, []);
    /// assert_eq!(declare("old")?.warnings[0].code, Warning::EARLIER_SCHEMA);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn declare_collection(
        &self,
        name: &str,
        options: CollectionOptions,
    ) -> Result<DeclaredCollection> {
        self.perform_declaration(CreateCollection::from_options(name, options))
    }

    /// [`Db::declare_collection`] with the arguments of the operation.
    pub(crate) fn perform_declaration(
        &self,
        mut declaration: CreateCollection,
    ) -> Result<DeclaredCollection> {
        if declaration.model_fields.is_some() {
            // The engine checks the names only if it changes something, but a model must fit at each start.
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
            let mut result = self.create_or_update(&declaration)?;
            let collection = self.collection(&declaration.name);
            match await_indexes(&collection, &declaration.indexes, &mut result.info.indexes) {
                Ok(()) => Ok(result),
                Err(error) if declaration.schema.is_some() => Err(with_schema_note(error, &result)),
                Err(error) => Err(error),
            }
        })
    }

    fn create_or_update(&self, declaration: &CreateCollection) -> Result<DeclaredCollection> {
        let mismatch_error = match self.perform(declaration) {
            Err(error) if error.reason() == Some(Reason::DeclarationDiffers) => error,
            declared => return declared,
        };
        let update = CreateCollection { update: true, ..declaration.clone() };
        self.perform(&update).map_err(|error| match error.code() {
            Code::PermissionDenied => {
                error.with_context(mismatch_error.detail()).note("nothing was changed")
            }
            _ => error,
        })
    }
}

/// Waits for the declared indexes, and updates their descriptions in `indexes`.
fn await_indexes(
    collection: &Collection,
    declarations: &[IndexDeclaration],
    indexes: &mut [IndexInfo],
) -> Result<()> {
    for declared in declarations {
        match indexes.iter_mut().find(|index| is_same_index(declared, index)) {
            // A provable index is not replaced.
            Some(index) if index.state == "failed" => {
                return Err(failed_index_error(index)
                    .note("remove the cause, call drop_index, and start again"));
            }
            Some(index) if index.state == "ready" || declared.background => {}
            Some(index) => *index = await_index(collection, declared)?,
            None => {}
        }
    }
    Ok(())
}

/// A declaration sets its schema before it builds indexes. So the schema binds old workers even if the declaration fails.
fn with_schema_note(error: Error, collection: &DeclaredCollection) -> Error {
    let is_ignored = collection.warnings.iter().any(|it| it.code == Warning::EARLIER_SCHEMA);
    match &collection.info.schema {
        Some(schema) if !is_ignored => error.note(format!(
            "the declared schema stays in effect as version {}; to change it, call set_schema",
            schema.version
        )),
        _ => error,
    }
}

fn is_same_index(declared: &IndexDeclaration, index: &IndexInfo) -> bool {
    declared.name == index.name
        && declared.fields == index.fields
        && (declared.unique, declared.sparse) == (index.unique, index.sparse)
}

fn failed_index_error(index: &IndexInfo) -> Error {
    failed_build_error(&index.name, &index.errors)
}

/// Waits until an index is ready, and creates it if it is missing. Fails if its build fails.
fn await_index(collection: &Collection, declared: &IndexDeclaration) -> Result<IndexInfo> {
    let fields: Vec<&str> = declared.fields.iter().map(String::as_str).collect();
    let mut waits = 0;
    loop {
        let error = match collection.create_index(&declared.name, &fields, declared.options()) {
            Ok(index) => return Ok(index),
            Err(error) => error,
        };
        waits += 1;
        // `create_index` refuses an index whose build has failed before the call. Another worker may have begun a new
        // build since.
        let was_refused = error.code() == Code::InvalidArgument;
        match collection.indexes()?.iter().find(|index| is_same_index(declared, index)) {
            Some(index) if index.state == "failed" => {
                return Err(failed_index_error(index)
                    .note("correct the records or the declaration, and start again"));
            }
            Some(_) if was_refused && waits < INDEX_WAITS_MAX => {}
            _ => return Err(error),
        }
    }
}
