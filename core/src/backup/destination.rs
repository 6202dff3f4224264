//! The folders that a backup refuses. Backups and exports must not be written into the folder of the database: its files would be taken for damage, and
//! the copy would be lost together with the original.

use std::io::ErrorKind;
use std::path::Path;

use crate::backup::BackupManager;
use crate::database::in_memory::IN_MEMORY_PATH;
use crate::disk::Vfs;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, IoResultExt, Result};

/// Refuses the folder of a direct backup, which only `blockdb_storage` reads and continues.
pub(super) fn check_has_no_pieces(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let entries = list_if_exists(vfs, dir)?;
    if !["backups", "parts"].iter().all(|name| entries.iter().any(|entry| entry.name == *name)) {
        return Ok(());
    }
    let detail = format!(
        "{} has the backup of a server, which this call cannot use. Use the commands `blockdb backup` and `blockdb restore`, or in \
         Rust the crate blockdb-storage. For a backup from a program, name another folder",
        dir.display()
    );
    Err(Error::new(Code::Unsupported, detail))
}

impl BackupManager<'_> {
    /// Refuses a folder within the database, and one that another copy of the database has taken.
    pub fn check_may_back_up_into(&self, dir: &Path) -> Result<()> {
        self.check_destination(dir)?;
        self.check_folder_not_taken_over(dir)
    }

    /// Fails with `invalid_argument` if `dir` is within the folder of this database, or in memory like its files.
    /// `dir` may be missing.
    pub(crate) fn check_destination(&self, dir: &Path) -> Result<()> {
        let env = &self.shard.env;
        if env.is_in_memory && dir.starts_with(IN_MEMORY_PATH) {
            let dir = dir.display();
            let detail = format!("{dir} is in memory and ends with the database; choose a folder");
            return Err(Error::invalid(detail));
        }
        let resolve = |path: &Path| match path.as_os_str().is_empty() {
            true => env.host.vfs.resolve_symlinks(Path::new(".")),
            false => env.host.vfs.resolve_symlinks(path),
        };
        let database_dir = resolve(&env.dir).during("find", &env.dir)?;
        for ancestor in dir.ancestors() {
            let resolved = match resolve(ancestor) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                resolved => resolved.during("find", ancestor)?,
            };
            return match resolved.starts_with(&database_dir) {
                true => Err(Error::invalid(format!(
                    "{} is within the folder of the database, {}; choose a folder outside, best on another disk",
                    dir.display(),
                    env.dir.display()
                ))),
                false => Ok(()),
            };
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use crate::{Code, Db, doc};

    #[test]
    fn a_backup_or_an_export_within_the_folder_of_the_database_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let db = Db::open(&data).unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert(doc! { "n": 1 }).unwrap();
        for inner_path in ["backup", "collections/backup", "missing/backup", "../data/backup"] {
            let inner_path = data.join(inner_path);
            let errors = [
                db.backup(&inner_path).unwrap_err(),
                events.export_tlog(&inner_path, &|_, _| {}).unwrap_err(),
            ];
            for error in errors {
                assert_eq!(error.code(), Code::InvalidArgument, "{inner_path:?}: {error}");
                assert!(error.detail().contains("within the folder"), "{error}");
            }
            assert!(!inner_path.exists(), "{inner_path:?}");
        }
        db.backup(dir.path().join("data-backup")).unwrap();
        events.export_tlog(dir.path().join("log"), &|_, _| {}).unwrap();
    }
}
