//! A backup that another history has replaced gets no more runs. But the erased documents in it must still leave on time.

use super::catalog::{BackupCatalog, CatalogStateEntry};
use super::objects::{ObjectPacker, ObjectUnpacker};
use super::previous_pieces::PreviousPieces;
use super::tail::Tail;
use super::{BackupBucket, BackupHead, UploadedBackup};
use crate::backup::{BackupManager, BackupReport};
use crate::error::{Error, Result};

impl BackupManager<'_> {
    /// Stores the objects of a backup like `head`, but with its tail merged, and without the documents whose removal is due. Their
    /// names begin with `prefix`. This reads nothing from the database.
    pub fn remove_due_documents(
        &self,
        bucket: &dyn BackupBucket,
        head: &BackupHead,
        prefix: &str,
    ) -> Result<UploadedBackup> {
        let host = &self.shard.env.host;
        let unpacker = ObjectUnpacker::new(host, bucket, head, true)?;
        let mut catalog: BackupCatalog = unpacker.read(&head.catalog)?;
        let mut tail = Tail::read(&unpacker, head, &mut catalog)?;
        if let Some((_, error)) = tail.damage.take() {
            return Err(error);
        }
        let state = tail.state_until(catalog.read_newest_state(&unpacker)?, i64::MAX);
        let packer = ObjectPacker { prefix: prefix.to_owned(), key: unpacker.key.clone() };
        let removed_positions = catalog.removals.take_due(host.clock.wall_us());
        let previous = PreviousPieces { unpacker, logs: catalog.logs.clone(), removed_positions };
        for (id, log) in &mut catalog.logs {
            let removed = previous.removed_positions.get(id);
            log.pieces.retain(|first_seq, piece| {
                let has_removed = removed.is_some_and(|it| it.overlaps(*first_seq, piece.end_seq));
                piece.is_archive_reference() || !piece.is_in_tail() && !has_removed
            });
            previous.fill_gaps(host, &packer, log, &|_, _| true)?;
            if !log.gaps().is_empty() {
                let detail =
                    format!("a piece of collection {:?} is damaged", log.source.descriptor.name);
                return Err(Error::corrupt(bucket.address().as_ref(), 0, detail));
            }
        }

        let time_us = state.snapshot.time_us;
        if tail.len() > 0 {
            let object = packer.store(host, bucket, &state)?;
            catalog.add_state(time_us, CatalogStateEntry::new(&state.snapshot, object), None);
        }
        let head = BackupHead {
            catalog: packer.store(host, bucket, &catalog)?,
            key: head.key.clone(),
            tail: tail.end,
        };
        Ok(catalog.describe_upload(head, time_us, BackupReport::default()))
    }
}
