//! What the threads of a database do for a shard after a commit: blocks, tables, indexes, restart points, and the files
//! with statistics and rendered texts. `database/background.rs` runs these threads.

pub mod builder;
pub mod flusher;
pub mod paced;
pub mod rendering;
pub mod restart;
pub mod sealer;
pub mod statistics;
pub(super) mod table_workers;
pub mod workers;
