//! The folders of a simulated disk. Creating, renaming and unlinking are pending changes of
//! directory entries. They become durable only when their folders are synced; syncing the file is
//! not enough.
//!
//! A rename is a single change, so after a crash it has happened completely or not at all. A rename
//! between two folders is durable when both are synced.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use super::file::SimFileNode;
use crate::disk::DirEntry;
use crate::disk::paged_content::PagedContent;

pub(super) type InodeId = u64;
pub(super) const ROOT: InodeId = 0;
type EntryName = Arc<str>;
type Entries = BTreeMap<EntryName, NodeRef>;
/// A folder and a name in it.
type EntryKey = (InodeId, EntryName);

/// The node that a directory entry refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeRef {
    File(InodeId),
    Dir(InodeId),
}

/// A pending change of directory entries.
#[derive(Clone)]
pub(super) struct DirOp {
    pub seq: u64,
    target: NodeRef,
    removed_entry: Option<EntryKey>,
    added_entry: Option<EntryKey>,
    /// Folders that must be synced before this change is durable.
    unsynced_dirs: Vec<InodeId>,
}

impl DirOp {
    /// Whether this change can be on the medium only if `earlier` is.
    pub fn depends_on(&self, earlier: &DirOp) -> bool {
        let shares_entry = |key: &Option<EntryKey>| {
            key.is_some() && (*key == earlier.removed_entry || *key == earlier.added_entry)
        };
        self.target == earlier.target
            || shares_entry(&self.removed_entry)
            || shares_entry(&self.added_entry)
    }

    fn removed_dir(&self) -> Option<InodeId> {
        match self.target {
            NodeRef::Dir(dir) if self.added_entry.is_none() => Some(dir),
            _ => None,
        }
    }
}

/// All folders of one state of the disk.
#[derive(Clone)]
pub(super) struct Folders(BTreeMap<InodeId, Arc<Entries>>);

impl Folders {
    fn new() -> Self {
        Folders(BTreeMap::from([(ROOT, Arc::default())]))
    }

    pub fn entries(&self, dir: InodeId) -> impl Iterator<Item = (&EntryName, NodeRef)> {
        self.0.get(&dir).into_iter().flat_map(|entries| entries.iter().map(|(name, t)| (name, *t)))
    }

    fn lookup(&self, dir: InodeId, name: &str) -> Option<NodeRef> {
        self.0.get(&dir)?.get(name).copied()
    }

    pub fn apply(&mut self, op: &DirOp) {
        if let Some((dir, name)) = &op.removed_entry
            && let Some(entries) = self.0.get_mut(dir)
        {
            Arc::make_mut(entries).remove(name);
        }
        if let Some((dir, name)) = &op.added_entry {
            Arc::make_mut(self.0.entry(*dir).or_default()).insert(name.clone(), op.target);
        }
    }

    /// Adds all folders and files below `start` to `reachable`.
    fn collect_reachable(&self, start: NodeRef, reachable: &mut BTreeSet<InodeId>) {
        let mut stack = vec![start];
        while let Some(target) = stack.pop() {
            let (NodeRef::File(node) | NodeRef::Dir(node)) = target;
            if reachable.insert(node) && matches!(target, NodeRef::Dir(_)) {
                stack.extend(self.entries(node).map(|(_, target)| target));
            }
        }
    }
}

/// Folders and files as processes see them and as the medium contains them, with the pending
/// changes between the two.
#[derive(Clone)]
pub(super) struct DirectoryTree {
    pub visible_folders: Folders,
    pub durable_folders: Folders,
    pub pending_ops: Vec<DirOp>,
    pub files: BTreeMap<InodeId, SimFileNode>,
    next_node: InodeId,
    next_seq: u64,
    gc_threshold: usize,
}

/// The space that a file of this length takes.
pub(super) fn allocated_bytes(file_bytes: u64) -> u64 {
    file_bytes.next_multiple_of(4096)
}

/// Minimum number of nodes before unreachable ones are removed.
const GC_NODES_MIN: usize = 64;

impl DirectoryTree {
    pub fn new() -> Self {
        DirectoryTree {
            visible_folders: Folders::new(),
            durable_folders: Folders::new(),
            pending_ops: Vec::new(),
            files: BTreeMap::new(),
            next_node: ROOT + 1,
            next_seq: 0,
            gc_threshold: GC_NODES_MIN,
        }
    }

    /// Creates the disk after a crash, with `folders` and their files, and no pending changes.
    pub fn after_crash(
        &self,
        folders: Folders,
        mut file_content: impl FnMut(InodeId) -> PagedContent,
    ) -> Self {
        let mut reached = BTreeSet::new();
        folders.collect_reachable(NodeRef::Dir(ROOT), &mut reached);
        let files = reached
            .iter()
            .filter(|node| self.files.contains_key(node))
            .map(|node| (*node, SimFileNode::from_durable(file_content(*node))))
            .collect();
        let reachable_folders =
            folders.0.into_iter().filter(|(dir, _)| reached.contains(dir)).collect();
        let folders = Folders(reachable_folders);
        DirectoryTree {
            visible_folders: folders.clone(),
            durable_folders: folders,
            pending_ops: Vec::new(),
            files,
            ..*self
        }
    }

    /// The files in `folders`, in the order in which `after_crash` visits them.
    pub fn reachable_files(&self, folders: &Folders) -> Vec<InodeId> {
        let mut reached = BTreeSet::new();
        folders.collect_reachable(NodeRef::Dir(ROOT), &mut reached);
        reached.retain(|node| self.files.contains_key(node));
        reached.into_iter().collect()
    }

    /// The space of all files that have a name or are open.
    pub fn used_bytes(&self) -> u64 {
        let mut named = BTreeSet::new();
        self.visible_folders.collect_reachable(NodeRef::Dir(ROOT), &mut named);
        let files = self.files.iter();
        let files = files.filter(|(node, file)| named.contains(node) || file.handle_count > 0);
        files.map(|(_, file)| allocated_bytes(file.page_cache.len())).sum()
    }

    pub fn allocate_change_seq(&mut self) -> u64 {
        self.next_seq += 1;
        self.next_seq
    }

    pub fn find(&self, path: &Path) -> io::Result<NodeRef> {
        let mut target = NodeRef::Dir(ROOT);
        for name in path_names(path)? {
            let NodeRef::Dir(dir) = target else { return Err(io::ErrorKind::NotADirectory.into()) };
            target = self.visible_folders.lookup(dir, name).ok_or_else(|| not_found_error(path))?;
        }
        Ok(target)
    }

    pub fn find_file(&self, path: &Path) -> io::Result<InodeId> {
        match self.find(path)? {
            NodeRef::File(file) => Ok(file),
            NodeRef::Dir(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    pub fn find_dir(&self, path: &Path) -> io::Result<InodeId> {
        match self.find(path)? {
            NodeRef::Dir(dir) => Ok(dir),
            NodeRef::File(_) => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    pub fn file_mut(&mut self, node: InodeId) -> io::Result<&mut SimFileNode> {
        self.files.get_mut(&node).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns the folder and the name of a path. The folder must exist.
    fn entry_key(&self, path: &Path) -> io::Result<EntryKey> {
        let mut names = path_names(path)?;
        let name = names.pop().ok_or(io::ErrorKind::InvalidInput)?;
        let dir = self.find_dir(&names.iter().collect::<PathBuf>())?;
        Ok((dir, name.into()))
    }

    pub fn create_file(&mut self, path: &Path) -> io::Result<InodeId> {
        let key = self.entry_key(path)?;
        if self.visible_folders.lookup(key.0, &key.1).is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let node = self.new_node();
        self.files.insert(node, SimFileNode::default());
        self.record_change(NodeRef::File(node), None, Some(key));
        Ok(node)
    }

    pub fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        match self.find(path) {
            Ok(NodeRef::Dir(_)) => return Ok(()),
            Ok(NodeRef::File(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            Err(_) => {}
        }
        let key = self.entry_key(path)?;
        let node = self.new_node();
        self.visible_folders.0.insert(node, Arc::default());
        self.durable_folders.0.insert(node, Arc::default());
        self.record_change(NodeRef::Dir(node), None, Some(key));
        Ok(())
    }

    pub fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let source = self.entry_key(from)?;
        let target = self
            .visible_folders
            .lookup(source.0, &source.1)
            .ok_or_else(|| not_found_error(from))?;
        let destination = self.entry_key(to)?;
        if source == destination {
            return Ok(());
        }
        match (target, self.visible_folders.lookup(destination.0, &destination.1)) {
            (NodeRef::File(_), Some(NodeRef::Dir(_))) => Err(io::ErrorKind::IsADirectory)?,
            (NodeRef::Dir(_), Some(NodeRef::File(_))) => Err(io::ErrorKind::NotADirectory)?,
            (_, Some(NodeRef::Dir(dir))) if self.visible_folders.entries(dir).next().is_some() => {
                Err(io::ErrorKind::DirectoryNotEmpty)?
            }
            (NodeRef::Dir(_), _) if path_names(to)?.starts_with(&path_names(from)?) => {
                Err(io::ErrorKind::InvalidInput)?
            }
            _ => {}
        }
        self.record_change(target, Some(source), Some(destination));
        self.collect_garbage();
        Ok(())
    }

    pub fn unlink(&mut self, path: &Path) -> io::Result<()> {
        let node = self.find_file(path)?;
        let key = self.entry_key(path)?;
        self.record_change(NodeRef::File(node), Some(key), None);
        self.collect_garbage();
        Ok(())
    }

    pub fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        let dir = self.find_dir(path)?;
        if self.visible_folders.entries(dir).next().is_some() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        let key = self.entry_key(path)?;
        self.record_change(NodeRef::Dir(dir), Some(key), None);
        Ok(())
    }

    pub fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let dir = self.find_dir(path)?;
        let entry = |(name, target): (&EntryName, NodeRef)| DirEntry {
            name: name.to_string(),
            is_dir: matches!(target, NodeRef::Dir(_)),
        };
        Ok(self.visible_folders.entries(dir).map(entry).collect())
    }

    fn new_node(&mut self) -> InodeId {
        self.next_node += 1;
        self.next_node - 1
    }

    fn record_change(
        &mut self,
        target: NodeRef,
        removed_entry: Option<EntryKey>,
        added_entry: Option<EntryKey>,
    ) {
        let mut unsynced_dirs: Vec<InodeId> =
            removed_entry.iter().chain(&added_entry).map(|(dir, _)| *dir).collect();
        unsynced_dirs.dedup();
        let op = DirOp {
            seq: self.allocate_change_seq(),
            target,
            removed_entry,
            added_entry,
            unsynced_dirs,
        };
        self.visible_folders.apply(&op);
        self.pending_ops.push(op);
    }

    /// Makes all changes durable that wait only for `dir`, and the earlier changes they depend on.
    pub fn sync_dir(&mut self, dir: InodeId) {
        let mut becomes_durable = vec![false; self.pending_ops.len()];
        for index in (0..self.pending_ops.len()).rev() {
            let op = &mut self.pending_ops[index];
            op.unsynced_dirs.retain(|unsynced_dir| *unsynced_dir != dir);
            let op = &self.pending_ops[index];
            let is_dependency = || {
                (index + 1..becomes_durable.len())
                    .any(|i| becomes_durable[i] && self.pending_ops[i].depends_on(op))
            };
            becomes_durable[index] = op.unsynced_dirs.is_empty() || is_dependency();
        }
        let mut becomes_durable = becomes_durable.into_iter();
        let durable = &mut self.durable_folders;
        let mut removed_dirs = Vec::new();
        self.pending_ops.retain(|op| {
            let is_durable = becomes_durable.next() == Some(true);
            if is_durable {
                durable.apply(op);
                removed_dirs.extend(op.removed_dir());
            }
            !is_durable
        });
        // A removed folder can no longer be synced, so changes that wait for it become durable
        // here.
        removed_dirs.into_iter().for_each(|dir| self.sync_dir(dir));
        self.collect_garbage();
    }

    /// Simulates a failed sync of `dir` after which the system treats it as clean.
    pub fn lose_unsynced_changes(&mut self, dir: InodeId) {
        self.pending_ops.retain(|op| !op.unsynced_dirs.contains(&dir));
    }

    /// Removes files and folders that no image can contain any more.
    fn collect_garbage(&mut self) {
        if self.files.len() + self.visible_folders.0.len() < self.gc_threshold {
            return;
        }
        let mut live = BTreeSet::new();
        for folders in [&self.visible_folders, &self.durable_folders] {
            // A folder seen in one image may have other entries in the other one.
            let mut reachable = BTreeSet::new();
            folders.collect_reachable(NodeRef::Dir(ROOT), &mut reachable);
            self.pending_ops
                .iter()
                .for_each(|op| folders.collect_reachable(op.target, &mut reachable));
            live.append(&mut reachable);
        }
        self.files.retain(|node, file| file.handle_count > 0 || live.contains(node));
        self.visible_folders.0.retain(|dir, _| live.contains(dir));
        self.durable_folders.0.retain(|dir, _| live.contains(dir));
        self.gc_threshold = GC_NODES_MIN + 2 * (self.files.len() + self.visible_folders.0.len());
    }

    /// Writes a file directly to the medium. The file and its folders are durable at once.
    pub fn write_durable(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let folder = path.parent().unwrap_or(Path::new(""));
        self.create_durable_dir(folder)?;
        let node = match self.find_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.create_file(path)?,
            result => result?,
        };
        let dir = self.find_dir(folder)?;
        self.sync_dir(dir);
        let file = self.file_mut(node)?;
        let mut new_file = SimFileNode::from_durable(PagedContent::from_bytes(bytes));
        new_file.handle_count = file.handle_count;
        *file = new_file;
        Ok(())
    }

    /// Creates a folder and its parents, durable at once.
    pub fn create_durable_dir(&mut self, path: &Path) -> io::Result<()> {
        let mut prefix = PathBuf::new();
        let mut parent = ROOT;
        for name in path_names(path)? {
            prefix.push(name);
            self.create_dir(&prefix)?;
            self.sync_dir(parent);
            parent = self.find_dir(&prefix)?;
        }
        Ok(())
    }
}

/// Splits a path into names. A relative path starts at the root.
fn path_names(path: &Path) -> io::Result<Vec<&str>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => {
                names.push(name.to_str().ok_or(io::ErrorKind::InvalidInput)?)
            }
            Component::ParentDir => drop(names.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    Ok(names)
}

fn not_found_error(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no such file: {}", path.display()))
}
