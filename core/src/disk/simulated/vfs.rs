//! The file system trait for the simulated disk. Every call is counted, reported to the observer,
//! and checked for faults before it changes the folders and files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::directory_tree::{DirectoryTree, NodeId};
use super::fault::{DiskOp, DiskOpKind, FaultAction};
use super::file::FileChange;
use super::{SimDisk, SimDiskState};
use crate::disk::paged_content::check_len;
use crate::disk::{DirEntry, FileAccess, LockHolder, Vfs, VfsFile, VfsLock};

impl SimDisk {
    /// Runs an operation that changes something.
    fn mutate<T>(
        &self,
        mut op: DiskOp,
        node: Option<NodeId>,
        run: impl FnOnce(&mut DirectoryTree, FaultAction) -> io::Result<T>,
    ) -> io::Result<T> {
        let observer = self.shared.observer.lock().clone();
        let is_powered = self.shared.state.lock().injector.check_powered().is_ok();
        if let Some(observer) = observer.filter(|_| is_powered) {
            op.index = self.ops();
            observer(self, &op);
        }
        let mut state = self.shared.state.lock();
        let SimDiskState { tree, injector, .. } = &mut *state;
        let grows = match (op.kind, node.and_then(|node| tree.files.get(&node))) {
            (DiskOpKind::Create | DiskOpKind::CreateDir, _) => true,
            (DiskOpKind::Write | DiskOpKind::SetLen, Some(file)) => {
                op.offset + op.len > file.page_cache.len()
            }
            _ => false,
        };
        op.index = injector.op_count;
        let action = injector.admit(op.kind, grows)?;
        let result = run(tree, action)?;
        if let Some(trace) = &mut injector.trace {
            trace.push(op);
        }
        Ok(result)
    }

    /// Runs an operation that changes nothing. It is counted only if `count_reads` is set.
    fn inspect<T>(
        &self,
        kind: DiskOpKind,
        path: &Path,
        range: (u64, u64),
        run: impl FnOnce(&mut SimDiskState) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.shared.state.lock();
        state.injector.check_powered()?;
        if !state.injector.count_reads {
            return run(&mut state);
        }
        let index = state.injector.op_count;
        state.injector.admit(kind, false)?;
        let result = run(&mut state)?;
        if let Some(trace) = &mut state.injector.trace {
            trace.push(DiskOp { index, ..operation(kind, path, range.0, range.1) });
        }
        Ok(result)
    }

    fn handle(&self, path: &Path, node: NodeId, access: FileAccess) -> Arc<dyn VfsFile> {
        Arc::new(SimFile { disk: self.clone(), path: path.to_owned(), node, access })
    }

    fn lock_held_error(&self, node: NodeId) -> io::Error {
        let state = self.shared.state.lock();
        let text =
            state.tree.files.get(&node).map(|file| file.page_cache.to_bytes()).unwrap_or_default();
        LockHolder::error(&text)
    }
}

fn operation(kind: DiskOpKind, path: &Path, offset: u64, len: u64) -> DiskOp {
    DiskOp { index: 0, kind, path: path.to_owned(), to: None, offset, len }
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
        let op = operation(DiskOpKind::CreateDir, path, 0, 0);
        self.mutate(op, None, |tree, _| tree.create_dir(path))
    }

    fn open(&self, path: &Path, access: FileAccess) -> io::Result<Arc<dyn VfsFile>> {
        let node = self.inspect(DiskOpKind::Open, path, (0, 0), |state| {
            let node = state.tree.find_file(path)?;
            state.tree.file(node)?.handles += 1;
            Ok(node)
        })?;
        Ok(self.handle(path, node, access))
    }

    fn create(&self, path: &Path, _private: bool) -> io::Result<Arc<dyn VfsFile>> {
        let op = operation(DiskOpKind::Create, path, 0, 0);
        let node = self.mutate(op, None, |tree, _| {
            let node = tree.create_file(path)?;
            tree.file(node)?.handles += 1;
            Ok(node)
        })?;
        Ok(self.handle(path, node, FileAccess::ReadWrite))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.mutate(operation(DiskOpKind::SyncDir, path, 0, 0), None, |tree, action| {
            let dir = tree.find_dir(path)?;
            if action == FaultAction::LosePending {
                tree.lose_pending(dir);
                return Err(input_output_error());
            }
            tree.sync_dir(dir);
            Ok(())
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let op = DiskOp { to: Some(to.to_owned()), ..operation(DiskOpKind::Rename, from, 0, 0) };
        self.mutate(op, None, |tree, _| tree.rename(from, to))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        let op = operation(DiskOpKind::Unlink, path, 0, 0);
        self.mutate(op, None, |tree, _| tree.unlink(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let op = operation(DiskOpKind::RemoveDir, path, 0, 0);
        self.mutate(op, None, |tree, _| tree.remove_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.inspect(DiskOpKind::List, path, (0, 0), |state| state.tree.list(path))
    }

    fn lock(&self, path: &Path, owner: &str) -> io::Result<Box<dyn VfsLock>> {
        let file = match self.create(path, false) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.open(path, FileAccess::ReadWrite)?
            }
            created => created?,
        };
        let node = self.shared.state.lock().tree.find_file(path)?;
        if !self.shared.state.lock().locks.insert(node) {
            return Err(self.lock_held_error(node));
        }
        let lock = SimLock { disk: self.clone(), file, node };
        lock.file.set_len(0)?;
        lock.file.write_all_at(owner.as_bytes(), 0)?;
        Ok(Box::new(lock))
    }

    fn is_locked(&self, path: &Path) -> io::Result<bool> {
        let state = self.shared.state.lock();
        state.injector.check_powered()?;
        match state.tree.find_file(path) {
            Ok(node) => Ok(state.locks.contains(&node)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn free_bytes(&self, _path: &Path) -> io::Result<Option<u64>> {
        let state = self.shared.state.lock();
        state.injector.check_powered()?;
        Ok(if state.injector.is_full { Some(0) } else { state.free_bytes })
    }
}

struct SimFile {
    disk: SimDisk,
    path: PathBuf,
    node: NodeId,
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
        range: (u64, u64),
        run: impl FnOnce(&mut DirectoryTree, FaultAction) -> io::Result<()>,
    ) -> io::Result<()> {
        let op = operation(kind, &self.path, range.0, range.1);
        self.disk.mutate(op, Some(self.node), run)
    }
}

impl VfsFile for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let range = (offset, buf.len() as u64);
        self.disk.inspect(DiskOpKind::Read, &self.path, range, |state| {
            Ok(state.tree.file(self.node)?.page_cache.read(offset, buf))
        })
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        check_len(offset.checked_add(buf.len() as u64))?;
        self.mutate(DiskOpKind::Write, (offset, buf.len() as u64), |tree, action| {
            let seq = tree.allocate_seq();
            let written =
                if action == FaultAction::WriteHalf { &buf[..buf.len() / 2] } else { buf };
            tree.file(self.node)?.change(seq, FileChange::Write { offset, bytes: written.into() });
            match action {
                FaultAction::WriteHalf => Err(io::Error::other("simulated short write")),
                _ => Ok(()),
            }
        })
    }

    fn size(&self) -> io::Result<u64> {
        let mut state = self.disk.shared.state.lock();
        state.injector.check_powered()?;
        Ok(state.tree.file(self.node)?.page_cache.len())
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.check_writable()?;
        check_len(Some(size))?;
        self.mutate(DiskOpKind::SetLen, (0, size), |tree, _| {
            let seq = tree.allocate_seq();
            tree.file(self.node)?.change(seq, FileChange::Resize { len: size });
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.mutate(DiskOpKind::SyncData, (0, 0), |tree, action| {
            let file = tree.file(self.node)?;
            if action == FaultAction::LosePending {
                file.lose_pending();
                return Err(input_output_error());
            }
            file.sync();
            Ok(())
        })
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Ok(file) = self.disk.shared.state.lock().tree.file(self.node) {
            file.handles = file.handles.saturating_sub(1);
        }
    }
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    file: Arc<dyn VfsFile>,
    node: NodeId,
}

impl VfsLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        // Ignore the error: after a power loss, the file cannot be changed.
        let _ = self.file.set_len(0);
        self.disk.shared.state.lock().locks.remove(&self.node);
    }
}
