//! Lists the collections of one state. A description is created when the iterator reaches it, because a schema can
//! have a megabyte and a database thousands of collections.

use std::sync::Arc;

use crate::api::info::CollectionInfo;
use crate::embedded::change_feed::collections_with_prefix;
use crate::error::Result;
use crate::shard::state::ShardState;

/// Iterates over descriptions of collections, ordered by name.
pub struct CollectionInfoIter {
    state: Arc<ShardState>,
    prefix: String,
    /// The name of the last collection.
    last_name: Option<String>,
}

impl CollectionInfoIter {
    /// Lists the live collections whose names begin with `prefix`, starting after `after_name`.
    pub fn new(state: Arc<ShardState>, prefix: &str, after_name: Option<&str>) -> Self {
        CollectionInfoIter {
            state,
            prefix: prefix.to_owned(),
            last_name: after_name.map(str::to_owned),
        }
    }
}

impl Iterator for CollectionInfoIter {
    type Item = Result<CollectionInfo>;

    fn next(&mut self) -> Option<Self::Item> {
        let view =
            collections_with_prefix(&self.state, &self.prefix, self.last_name.as_deref()).next()?;
        let info = CollectionInfo::from_view(view);
        self.last_name = Some(info.name.clone());
        Some(Ok(info))
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use crate::Db;

    #[test]
    fn a_list_continues_after_any_name() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        for name in ["Acme", "acme", "acme.a", "acme.b", "other"] {
            db.create_collection(name, Default::default()).unwrap();
        }
        let names = |prefix: &str, last: Option<&str>| -> Vec<String> {
            let infos = db.collections_after(prefix, last).unwrap();
            infos.map(|info| info.unwrap().name).collect()
        };
        assert_eq!(names("", None), ["Acme", "acme", "acme.a", "acme.b", "other"]);
        assert_eq!(names("acme.", None), ["acme.a", "acme.b"]);
        assert_eq!(names("acme.", Some("acme.a")), ["acme.b"]);
        // The last collection may have been dropped, and its name need not match the prefix.
        assert_eq!(names("acme.", Some("acme.aa")), ["acme.b"]);
        assert_eq!(names("acme.", Some("Acme")), ["acme.a", "acme.b"]);
        assert!(names("acme.", Some("other")).is_empty());
        assert!(names("_", None).iter().all(|name| name.starts_with('_')));
    }
}
