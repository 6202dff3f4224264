//! Collections as tables.
//!
//! | file | purpose |
//! |---|---|
//! | `catalog` | the schemas `public`, `pg_catalog` and `information_schema` of one connection |
//! | `snapshot` | the collections as one statement sees them |
//! | `collection_view` | the records of a table: the newest, all revisions, or those of an earlier time |
//! | `columns` | names and types of columns, from the schema and a sample of the records |
//! | `text_comparisons` | refuses to compare numbers, JSON and values of several types as texts |
//! | `filter` | conditions of SQL as filters of `find` |
//! | `scan` | the plan node that calls `find`, with filter, order, fields and limit |
//! | `batch` | records as Arrow arrays |

mod batch;
mod catalog;
mod collection_view;
mod columns;
mod filter;
mod information_schema;
mod scan;
mod snapshot;
mod text_comparisons;

pub use catalog::{ConnectionCatalog, DATABASE_NAME, EMPTY_CATALOG_TABLES, is_system_table};
pub use scan::FLOAT_KEY_FUNCTION_NAME;
pub use snapshot::{ConnectionCollections, StatementSnapshot};
pub use text_comparisons::reject_misleading_text_comparisons;
