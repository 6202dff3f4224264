//! Collections as tables.
//!
//! | file | purpose |
//! |---|---|
//! | `catalog` | the schemas `public`, `pg_catalog` and `information_schema` of one connection |
//! | `snapshot` | the collections as one statement sees them |
//! | `state` | the records of a table: the newest ones, all revisions, or those of an earlier moment |
//! | `columns` | names and types of columns, from the schema and a sample of the records |
//! | `texts` | refuses to compare numbers, JSON and values of several types as texts |
//! | `filter` | conditions of SQL as filters of `find` |
//! | `scan` | the plan node that calls `find`, with filter, order, fields and limit |
//! | `batch` | records as Arrow arrays |

mod batch;
mod catalog;
mod columns;
mod filter;
mod information;
mod scan;
mod snapshot;
mod state;
mod texts;

pub use catalog::{Catalog, DATABASE, VACANT_TABLES, is_system_table};
pub use scan::FLOAT_KEY;
pub use snapshot::{Collections, Snapshot};
pub use texts::check_text_columns;
