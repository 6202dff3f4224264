//! Converts the text of a PostgreSQL value into a value of a document, without loss.
//!
//! | PostgreSQL | document |
//! |---|---|
//! | `boolean`, `smallint`, `integer`, `bigint`, `oid` | boolean, integer |
//! | `real`, `double precision` | float. `NaN` and infinities are text |
//! | `numeric`, `money` | decimal text, which queries compare and sum exactly |
//! | `timestamptz` | timestamp. Infinities and times outside the years 1 to 9999 are text |
//! | `bytea` | binary |
//! | `json`, `jsonb` | the JSON value, with the exceptions that `json.rs` lists |
//! | arrays | nested arrays. An array whose first index is not 1 is text |
//! | domains | as their base type |
//! | all others, such as `date`, `timestamp`, `interval`, `uuid` and enums | text, with ISO 8601 dates |
//!
//! The text must come from a [`Connection`](crate::client::Connection), which fixes its format.

mod array;
mod json;
mod kind;
mod types;

pub use kind::ValueKind;
pub use types::TypeCatalog;
