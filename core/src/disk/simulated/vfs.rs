//! The file system trait for the simulated disk. Every call is counted, reported to the observer,
//! and checked for faults before it changes the folders and files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::directory_tree::{DirectoryTree, InodeId, allocated_bytes};
use super::fault::{DiskOp, DiskOpKind, FaultAction};
use super::file::FileChange;
use super::{SimDisk, SimDiskState};
use crate::disk::paged_content::check_file_size_limit;
use crate::disk::{DirEntry, FileAccess, LockHolder, Vfs, VfsFile, VfsLock};

impl SimDisk {
    /// Runs an operation that changes something.
    fn mutate<T>(
        &self,
        mut op: DiskOp,
        inode: Option<InodeId>,
        run: impl FnOnce(&mut DirectoryTree, FaultAction) -> io::Result<T>,
    ) -> io::Result<T> {
        let observer = self.shared.observer.lock().clone();
        let is_powered = self.shared.state.lock().injector.check_powered().is_ok();
        if let Some(observer) = observer.filter(|_| is_powered) {
            op.index = self.op_count();
            observer(self, &op);
        }
        let mut state = self.shared.state.lock();
        let (needs_space, added_bytes) =
            match (op.kind, inode.and_then(|inode| state.tree.files.get(&inode))) {
                (DiskOpKind::Create | DiskOpKind::CreateDir, _) => (true, 0),
                (DiskOpKind::Write | DiskOpKind::SetLen, Some(file)) => {
                    let (end, len) = (op.offset + op.len, file.page_cache.len());
                    (end > len, allocated_bytes(end).saturating_sub(allocated_bytes(len)))
                }
                _ => (false, 0),
            };
        let exceeds_capacity =
            added_bytes > 0 && state.unused_bytes().is_some_and(|unused| unused < added_bytes);
        let SimDiskState { tree, injector, .. } = &mut *state;
        op.index = injector.op_count;
        let action = injector.begin_operation(op.kind, needs_space)?;
        if exceeds_capacity {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated full disk"));
        }
        let result = run(tree, action)?;
        if let Some(trace) = &mut injector.trace {
            trace.push(op);
        }
        Ok(result)
    }

    /// Runs an operation that changes nothing. It is counted only if `should_count_reads` is set.
    fn run_read_op<T>(
        &self,
        kind: DiskOpKind,
        path: &Path,
        offset_and_len: (u64, u64),
        run: impl FnOnce(&mut SimDiskState) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.shared.state.lock();
        state.injector.check_powered()?;
        if !state.injector.should_count_reads {
            return run(&mut state);
        }
        let index = state.injector.op_count;
        state.injector.begin_operation(kind, false)?;
        let result = run(&mut state)?;
        if let Some(trace) = &mut state.injector.trace {
            trace.push(DiskOp {
                index,
                ..new_disk_op(kind, path, offset_and_len.0, offset_and_len.1)
            });
        }
        Ok(result)
    }

    fn new_handle(&self, path: &Path, inode: InodeId, access: FileAccess) -> Arc<dyn VfsFile> {
        Arc::new(SimFile { disk: self.clone(), path: path.to_owned(), inode, access })
    }

    fn lock_held_error(&self, inode: InodeId) -> io::Error {
        let state = self.shared.state.lock();
        let text =
            state.tree.files.get(&inode).map(|file| file.page_cache.to_bytes()).unwrap_or_default();
        LockHolder::would_block_error(&text)
    }
}

fn new_disk_op(kind: DiskOpKind, path: &Path, offset: u64, len: u64) -> DiskOp {
    DiskOp { index: 0, kind, path: path.to_owned(), rename_target: None, offset, len }
}

fn input_output_error() -> io::Error {
    io::Error::other("simulated input/output error")
}

impl Vfs for SimDisk {
    fn folder_identity(&self, _: &Path) -> io::Result<crate::disk::FolderIdentity> {
        Ok(crate::disk::FolderIdentity {
            id: self.shared.state.lock().volume_id.to_string(),
            created_us: None,
        })
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let op = new_disk_op(DiskOpKind::CreateDir, path, 0, 0);
        self.mutate(op, None, |tree, _| tree.create_dir(path))
    }

    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        let inode = self.run_read_op(DiskOpKind::Open, path, (0, 0), |state| {
            let inode = state.tree.find_file(path)?;
            state.tree.file_mut(inode)?.handle_count += 1;
            Ok(inode)
        })?;
        Ok(self.new_handle(path, inode, access))
    }

    fn create(&self, path: &Path, _is_private: bool) -> io::Result<Arc<dyn VfsFile>> {
        let op = new_disk_op(DiskOpKind::Create, path, 0, 0);
        let inode = self.mutate(op, None, |tree, _| {
            let inode = tree.create_file(path)?;
            tree.file_mut(inode)?.handle_count += 1;
            Ok(inode)
        })?;
        Ok(self.new_handle(path, inode, FileAccess::ReadWrite))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.mutate(new_disk_op(DiskOpKind::SyncDir, path, 0, 0), None, |tree, action| {
            let dir = tree.find_dir(path)?;
            if action == FaultAction::LoseUnsyncedChanges {
                tree.lose_unsynced_changes(dir);
                return Err(input_output_error());
            }
            tree.sync_dir(dir);
            Ok(())
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let op = DiskOp {
            rename_target: Some(to.to_owned()),
            ..new_disk_op(DiskOpKind::Rename, from, 0, 0)
        };
        self.mutate(op, None, |tree, _| tree.rename(from, to))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let op = new_disk_op(DiskOpKind::Unlink, path, 0, 0);
        self.mutate(op, None, |tree, _| tree.unlink(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let op = new_disk_op(DiskOpKind::RemoveDir, path, 0, 0);
        self.mutate(op, None, |tree, _| tree.remove_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.run_read_op(DiskOpKind::List, path, (0, 0), |state| state.tree.list(path))
    }

    fn lock(&self, path: &Path, holder_text: &str) -> io::Result<Box<dyn VfsLock>> {
        let file = match self.create(path, false) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.open(path, FileAccess::ReadWrite)?
            }
            result => result?,
        };
        let inode = self.shared.state.lock().tree.find_file(path)?;
        if !self.shared.state.lock().locks.insert(inode) {
            return Err(self.lock_held_error(inode));
        }
        let lock = SimLock { disk: self.clone(), file, inode };
        lock.file.set_len(0)?;
        match lock.file.write_all_at(holder_text.as_bytes(), 0) {
            // As on a real disk, the lock holds without its text.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
            result => result?,
        }
        Ok(Box::new(lock))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        let state = self.shared.state.lock();
        state.injector.check_powered()?;
        match state.tree.find_file(path) {
            Ok(inode) => Ok(state.locks.contains(&inode)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn free_bytes(&self, _path: &Path) -> io::Result<Option<u64>> {
        let state = self.shared.state.lock();
        state.injector.check_powered()?;
        Ok(match state.injector.is_disk_full {
            true => Some(0),
            false => state.free_bytes.or_else(|| state.unused_bytes()),
        })
    }

    fn volume_bytes(&self, _path: &Path) -> io::Result<Option<u64>> {
        let state = self.shared.state.lock();
        Ok(state.capacity_bytes.filter(|_| state.free_bytes.is_none()))
    }
}

struct SimFile {
    disk: SimDisk,
    path: PathBuf,
    inode: InodeId,
    access: FileAccess,
}

impl std::fmt::Debug for SimFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimFile({}, {:?})", self.path.display(), self.access)
    }
}

impl SimFile {
    fn check_writable(&self) -> io::Result<()> {
        match self.access {
            FileAccess::ReadWrite => Ok(()),
            FileAccess::Read => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }

    fn mutate(
        &self,
        kind: DiskOpKind,
        offset_and_len: (u64, u64),
        run: impl FnOnce(&mut DirectoryTree, FaultAction) -> io::Result<()>,
    ) -> io::Result<()> {
        let op = new_disk_op(kind, &self.path, offset_and_len.0, offset_and_len.1);
        self.disk.mutate(op, Some(self.inode), run)
    }
}

impl VfsFile for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let offset_and_len = (offset, buf.len() as u64);
        self.disk.run_read_op(DiskOpKind::Read, &self.path, offset_and_len, |state| {
            Ok(state.tree.file_mut(self.inode)?.page_cache.read(offset, buf))
        })
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        check_file_size_limit(offset.checked_add(buf.len() as u64))?;
        self.mutate(DiskOpKind::Write, (offset, buf.len() as u64), |tree, action| {
            let seq = tree.allocate_change_seq();
            let written =
                if action == FaultAction::WriteHalf { &buf[..buf.len() / 2] } else { buf };
            tree.file_mut(self.inode)?
                .apply_change(seq, FileChange::Write { offset, bytes: written.into() });
            match action {
                FaultAction::WriteHalf => Err(io::Error::other("simulated short write")),
                _ => Ok(()),
            }
        })
    }

    fn size(&self) -> io::Result<u64> {
        let mut state = self.disk.shared.state.lock();
        state.injector.check_powered()?;
        Ok(state.tree.file_mut(self.inode)?.page_cache.len())
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.check_writable()?;
        check_file_size_limit(Some(size))?;
        self.mutate(DiskOpKind::SetLen, (0, size), |tree, _| {
            let seq = tree.allocate_change_seq();
            tree.file_mut(self.inode)?.apply_change(seq, FileChange::Resize { len: size });
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.mutate(DiskOpKind::SyncData, (0, 0), |tree, action| {
            let file = tree.file_mut(self.inode)?;
            if action == FaultAction::LoseUnsyncedChanges {
                file.lose_pending_ops();
                return Err(input_output_error());
            }
            file.sync();
            Ok(())
        })
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Ok(file) = self.disk.shared.state.lock().tree.file_mut(self.inode) {
            file.handle_count = file.handle_count.saturating_sub(1);
        }
    }
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    file: Arc<dyn VfsFile>,
    inode: InodeId,
}

impl VfsLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        // Ignore the error: after a power loss, the file cannot be changed.
        let _ = self.file.set_len(0);
        self.disk.shared.state.lock().locks.remove(&self.inode);
    }
}
