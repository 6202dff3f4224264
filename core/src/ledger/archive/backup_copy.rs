//! Lets a backup in a bucket include archived objects by a server-side copy, so their blocks need not pass
//! through a node twice. A stub is the local file that replaces an archived segment and lists its objects.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::object::StubObject;
use super::prefix::ArchivePrefix;
use crate::archive::ArchiveStore;
use crate::disk::encryption::BackupKey;
use crate::error::Result;
use crate::ledger::{Ledger, StoredLeaf};

/// An object that a stub names.
#[derive(Clone, Debug)]
pub struct ArchivedObject {
    /// The object store that has the object.
    pub object_store: Arc<ArchiveStore>,
    /// Its name in the object store.
    pub name: String,
    /// Whether it may still contain documents whose erasure is committed.
    pub has_pending_erasure: bool,
    stub_entry: StubObject,
}

impl ArchivedObject {
    /// Its leaves.
    pub fn seqs(&self) -> Range<u64> {
        self.stub_entry.seqs()
    }

    /// The encryption key of its chunks. `None` if it is not encrypted.
    pub fn key(&self) -> Option<&BackupKey> {
        self.stub_entry.key.as_ref()
    }
}

impl Ledger {
    /// The object with leaf `seq`, if this is archived.
    pub fn object_at(&self, seq: u64) -> Result<Option<ArchivedObject>> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        files.with_view(|view| {
            let Some(segment) = archived.segment_at(view, seq)? else { return Ok(None) };
            let stub = archived.stub(segment.number)?;
            let prefix = ArchivePrefix::for_stub(archived.archive()?, &stub)?;
            Ok(stub.objects.into_iter().find(|it| it.seqs().contains(&seq)).map(|entry| {
                ArchivedObject {
                    object_store: prefix.object_store.clone(),
                    name: prefix.object_name(&entry.seqs(), entry.generation),
                    // Hidden records are erased records whose documents are still in the files.
                    has_pending_erasure: files
                        .hidden_records
                        .overlaps(entry.first_seq, entry.end_seq),
                    stub_entry: entry,
                }
            }))
        })
    }

    /// Whether `bytes` are those of `object`, and no earlier master key opens them.
    pub fn is_valid_copy(&self, object: &ArchivedObject, bytes: &[u8]) -> Result<bool> {
        let path = object.object_store.path(&object.name);
        Ok(object.stub_entry.matches_hashes(bytes)
            && self
                .files
                .archived_segments()
                .codec()
                .header_with_renewed_key(bytes, &path)?
                .is_none())
    }

    /// The leaves in `bytes`, which are an object of this log at `path`.
    pub fn leaves_of_object(
        &self,
        bytes: &Bytes,
        path: &Path,
        key: Option<&BackupKey>,
    ) -> Result<Vec<StoredLeaf>> {
        let mut leaves = Vec::new();
        for block in self.files.archived_segments().codec().unpack(bytes, path, key)?.blocks {
            leaves
                .extend(self.files.archived_segments().codec().inspect_block(&block, path)?.leaves);
            leaves.push(StoredLeaf::from_header(block.head.header()));
        }
        Ok(leaves)
    }
}
