//! The calls that erase records or protect them: by key, by person and by age, legal holds, and the file that repeats
//! erasures after a restore. `shard/erasure/` removes the documents from the files.

pub mod expire;
pub mod file;
pub(super) mod holds;
pub mod records;
pub mod subjects;
