//! Schemas: the required structure of a collection's documents, in a subset of JSON Schema 2020-12.
//!
//! ```text
//!   source ──parse──▶ subschemas ──reference──▶ subschemas ──compile──▶ nodes ──defaults──▶ Schema
//!   (Object)          as written               $ref resolved       one per value      defaults completed
//!
//!   document ──defaults──▶ with its defaults ──validate──▶ the same document, or every violation
//!   older, newer ──compatibility──▶ documents that only the older one accepts
//! ```
//!
//! A schema is compiled once and is then immutable. Invariants:
//! - **No validating keyword is ignored.** Unsupported keywords that affect validation are refused
//!   when the schema is compiled. Only annotations are ignored. `docs/guides/schema.md` lists the
//!   supported keywords.
//! - **One node per value.** Schemas that apply together (`$ref` and `allOf` with other keywords)
//!   are merged when compiled. So a check is one walk over the document, even for recursive
//!   schemas. Only `anyOf`, `oneOf`, `not` and patterns of names need further nodes, with limited
//!   work.
//! - **All violations are reported together**, with the keywords of JSON Schema, in limited space.
//! - **Limits.** Size, depth, patterns, merged nodes and defaults of a schema are limited. Defaults
//!   that are filled into a document count towards the document's limit.
//!
//! Decisions where JSON Schema is open or has fewer types than BlockDB:
//! - `integer` means the type integer. 1.0 is a float, and BlockDB distinguishes the two. `number`
//!   means both. `minimum`, `maximum` and `enum` compare numbers exactly by value. Unlike in JSON Schema, the bounds
//!   also apply to decimal text, because that is how amounts are stored.
//! - `binary` and `timestamp` are values of `format` and replace `string`. With `"type": "string"`
//!   or without a `type`, they accept only their own type and refuse strings. `"type": "string"`
//!   alone accepts only strings. With a `type` that does not include `string`, they are refused
//!   when the schema is compiled, even for `object`, which is only their JSON form.
//! - A `default` is filled in if its parent object exists, before the document is checked. Defaults
//!   behind a `$ref` or in an `allOf` are used too; the nearest one applies. Inside `anyOf`,
//!   `oneOf` and `not`, a default is only an annotation, because the applicable schema is known
//!   only after the check.

mod compatibility;
mod compile;
mod data_subject;
mod declared_fields;
mod defaults;
mod keyword;
mod new_defaults;
mod node;
mod numeric_bounds;
mod parse;
pub(crate) mod pattern;
mod reference;
pub(crate) mod similar_names;
mod subschema;
mod type_set;
mod validate;
mod value_order;
mod violations;

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::fmt;

use self::compatibility::SchemaGraph;
pub use self::data_subject::DataSubjectMarks;
pub use self::declared_fields::{DeclaredFields, FieldLookup};
pub use self::new_defaults::PathStep;
use self::node::{ACCEPT_ALL, SchemaNode, SchemaNodeId};
use self::type_set::TypeSet;
use self::violations::{ValuePath, ViolationList};
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result, Violation, check_limit};
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX};

/// A compiled schema. It is immutable and can be shared between threads.
///
/// ```
/// use blockdb::unstable::collections::Schema;
/// use blockdb::doc;
///
/// let schema = Schema::compile(&doc! {
///     "type": "object",
///     "properties": {
///         "user": { "type": "string", "minLength": 1 },
///         "amount_cents": { "type": "integer", "minimum": 0 },
///         "currency": { "type": "string", "default": "EUR" },
///     },
///     "required": ["user", "amount_cents"],
/// }.to_object())?;
///
/// let document = schema.validate_and_fill_defaults(doc! { "user": "ada", "amount_cents": 1200 })?;
/// assert_eq!(document, doc! { "user": "ada", "amount_cents": 1200, "currency": "EUR" });
///
/// let error = schema.validate_and_fill_defaults(doc! { "user": "", "amount_cents": -5 }).unwrap_err();
/// let broken: Vec<_> = error.errors().iter().map(|v| (&*v.path, &*v.rule, &*v.found)).collect();
/// assert_eq!(broken, [
///     ("user", "minLength", "0 characters"),
///     ("amount_cents", "minimum", "-5"),
/// ]);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub struct Schema {
    source: Object,
    nodes: Vec<SchemaNode>,
    root: SchemaNodeId,
}

impl Schema {
    /// Compiles a schema. Returns `invalid_argument` with all errors: the path is a JSON pointer to
    /// the invalid schema within `source`, the rule is its keyword. Returns `too_large` if a limit
    /// is exceeded.
    pub fn compile(source: &Object) -> Result<Schema> {
        Schema::compile_source(source, true)
    }

    /// Compiles a schema that was accepted before, perhaps by an earlier version. Keywords that
    /// were annotations at that time remain annotations.
    pub fn compile_stored(source: &Object) -> Result<Schema> {
        Schema::compile_source(source, false)
    }

    fn compile_source(source: &Object, is_new_schema: bool) -> Result<Schema> {
        check_size(source)?;
        let mut violations = ViolationList::default();
        let mut subschemas = parse::parse(source, is_new_schema, &mut violations);
        reference::resolve(&mut subschemas, &mut violations);
        let mut nodes = compile::compile(&subschemas.list)?;
        let root = &nodes.nodes[nodes.root];
        if !root.types.intersects(TypeSet::OBJECT) {
            violations.add(
                "",
                root.violated_type_keyword(TypeSet::OBJECT),
                "a schema of an object",
                root.types,
            );
        }
        defaults::complete_defaults(&mut nodes, &subschemas.list, &mut violations);
        if violations.total() > 0 {
            return Err(violations.into_error(Code::InvalidArgument, "the schema cannot be used"));
        }
        if is_new_schema {
            data_subject::check_subject_marks(source, &subschemas.list)?;
        }
        Ok(Schema { source: source.clone(), nodes: nodes.nodes, root: nodes.root })
    }

    /// The original schema, including annotations.
    pub fn source(&self) -> &Object {
        &self.source
    }

    /// Fills in defaults and checks the document. Returns the same document if no default was
    /// needed.
    ///
    /// Returns `schema_violation` with the dotted path (items by their index), the keyword and the
    /// found value of each violation. At most a hundred are listed; the message contains the total
    /// number. Returns `too_large` if the defaults make the document exceed its limits.
    pub fn validate_and_fill_defaults(&self, document: Document) -> Result<Document> {
        let mut value = Value::Object(document.try_to_object()?);
        let document_bytes = document.len_bytes();
        let has_filled =
            defaults::fill_document(&self.nodes, self.root, &mut value, document_bytes)?;
        let mut violations = ViolationList::default();
        validate::validate_value(&self.nodes, self.root, &value, &ValuePath::Root, &mut violations);
        if violations.is_aborted() {
            return Err(Error::new(
                Code::TooLarge,
                "checking the document against anyOf, oneOf and not takes too many steps; nest them \
                 less, or let a const in each schema tell them apart",
            ));
        }
        if violations.total() > 0 {
            return Err(
                violations.into_error(Code::SchemaViolation, "the document breaks the schema")
            );
        }
        match value {
            Value::Object(object) if has_filled => Document::from_value(&object),
            _ => Ok(document),
        }
    }

    /// Lists the changes because of which `newer` may refuse a document that `older` accepts.
    /// Without an older schema, every document was accepted. An empty list is a guarantee that the
    /// schemas are compatible. The comparison is conservative, so a listed change may have no
    /// example. A schema that several `$ref`s use is listed only at the first one. Paths are
    /// dotted, with `*` for any item and any unnamed field; `found` describes the change.
    ///
    /// A new required field with a default is compatible, because defaults are filled in before the
    /// check. A changed default is compatible too.
    pub fn incompatibilities(older: Option<&Schema>, newer: &Schema) -> Vec<Violation> {
        if older.is_some_and(|older| older.source == newer.source) {
            return Vec::new();
        }
        let accept_all_nodes = SchemaNode::predefined();
        let older = match older {
            Some(schema) => schema.graph(),
            None => SchemaGraph { nodes: &accept_all_nodes, root: ACCEPT_ALL },
        };
        compatibility::compare(older, newer.graph())
    }

    fn graph(&self) -> SchemaGraph<'_> {
        SchemaGraph { nodes: &self.nodes, root: self.root }
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Document::from_value(&self.source) {
            Ok(source) => write!(f, "Schema({source})"),
            Err(_) => f.write_str("Schema"),
        }
    }
}

/// A schema is stored as a document, so the limits of documents also apply.
fn check_size(source: &Object) -> Result<()> {
    let bytes = Document::from_value(source)?.len_bytes();
    check_limit("the size of a schema in bytes", bytes, SCHEMA_BYTES_MAX)?;
    let levels = 1 + source.iter().map(|(_, value)| nesting_depth(value)).max().unwrap_or(0);
    check_limit("the nesting of a schema", levels, SCHEMA_DEPTH_MAX)
}

/// The levels of arrays and objects in a value. The value must be one that documents can contain,
/// so the recursion is limited.
fn nesting_depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(nesting_depth).max().unwrap_or(0),
        Value::Object(fields) => {
            1 + fields.iter().map(|(_, v)| nesting_depth(v)).max().unwrap_or(0)
        }
        _ => 0,
    }
}
