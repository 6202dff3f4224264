//! Collections as tables.
//!
//! | file | purpose |
//! |---|---|
//! | `catalog` | the schemas `public`, `pg_catalog` and `information_schema` of one connection |
//! | `snapshot` | the collections as one statement sees them |
//! | `columns` | names and types of columns, from the schema and a sample of the records |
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

pub use catalog::{Catalog, DATABASE, is_system_table};
pub use snapshot::{Collections, Snapshot};
