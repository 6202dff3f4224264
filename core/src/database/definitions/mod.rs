//! Changes what a collection defines for its records: its schema and its indexes.

pub mod indexes;
pub(super) mod schema;
