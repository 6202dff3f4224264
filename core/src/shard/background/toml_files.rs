//! Writes `metadata.toml` and `collections.toml` after changes of the system collection, about a second later. These
//! files are only for people to read. A crash may leave an older version, which the next opening replaces.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::collection::CollectionId;
use crate::collection::metadata_toml::{collections_toml, metadata_toml};
use crate::disk::atomic_replace::replace_file;
use crate::error::Result;
use crate::host::BackgroundMode;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::shard::context::ShardContext;
use crate::shard::environment::ShardEnv;
use crate::shard::state::ShardState;

/// How long changes are collected before the files are written. Creating a thousand collections must not write the
/// registry a thousand times.
const DEBOUNCE_US: u64 = 500_000;

/// Number of files that are written at once. Each needs two syncs, for which opening, closing and the other work of
/// the sealer wait.
const FILES_PER_STEP: usize = 8;
/// Name of the file that describes a collection.
pub(in crate::shard) const METADATA_FILE_NAME: &str = "metadata.toml";

/// Rendered files that are out of date.
#[derive(Default)]
pub(crate) struct TomlRenderer {
    /// The collections whose files are out of date.
    stale: Mutex<BTreeSet<CollectionId>>,
    /// Time of the first change, in monotonic microseconds. 0 if no file is out of date.
    stale_since_us: AtomicU64,
}

impl TomlRenderer {
    /// Returns the number of collections whose files are out of date.
    pub fn stale_count(&self) -> usize {
        self.stale.lock().len()
    }

    /// Writes the files if the first change is old enough. Otherwise returns when to call this again, in monotonic
    /// microseconds.
    pub fn render_if_due(&self, cx: ShardContext<'_>) -> Result<Option<u64>> {
        let since_us = self.stale_since_us.load(Ordering::Acquire);
        if since_us == 0 {
            return Ok(None);
        }
        if cx.env.host.clock.monotonic_us() < since_us + DEBOUNCE_US {
            return Ok(Some(since_us + DEBOUNCE_US));
        }
        self.render(cx, FILES_PER_STEP)?;
        if self.stale_since_us.load(Ordering::Acquire) == 0 { Ok(None) } else { Ok(Some(since_us)) }
    }

    /// Writes the files that are out of date when the database is opened. If there are many, the sealer's thread
    /// writes most of them later. After a clean shutdown, all files are up to date.
    pub fn render_at_opening(&self, cx: ShardContext<'_>) -> Result<()> {
        self.render(
            cx,
            match cx.env.host.background_mode {
                BackgroundMode::Threads => FILES_PER_STEP,
                BackgroundMode::Manual => usize::MAX,
            },
        )?;
        if cx.env.was_closed_cleanly {
            self.stale.lock().clear();
        }
        Ok(())
    }

    /// Writes the files that are out of date, until `deadline_us`. The next opening writes the others.
    pub fn render_at_close(&self, cx: ShardContext<'_>, deadline_us: u64) -> Result<()> {
        while self.stale_count() > 0 && cx.env.host.clock.monotonic_us() < deadline_us {
            self.render(cx, FILES_PER_STEP)?;
        }
        Ok(())
    }

    /// Writes the files of up to `count_max` collections that are out of date.
    fn render(&self, cx: ShardContext<'_>, count_max: usize) -> Result<()> {
        let since_us = self.stale_since_us.swap(0, Ordering::AcqRel);
        let (batch_ids, has_more) = {
            let mut all_stale = self.stale.lock();
            let batch: Vec<CollectionId> = all_stale.iter().take(count_max).copied().collect();
            all_stale.retain(|id| !batch.contains(id));
            (batch, !all_stale.is_empty())
        };
        if batch_ids.is_empty() {
            return Ok(());
        }
        // The registry follows after the last of them.
        let result = Self::write_files(cx, &batch_ids, !has_more);
        // After a full disk, a later step writes them.
        result.inspect_err(|_| batch_ids.iter().for_each(|id| self.mark_stale(cx.env, *id)))?;
        if has_more {
            self.stale_since_us.store(since_us.max(1), Ordering::Release);
        }
        Ok(())
    }

    fn write_files(cx: ShardContext<'_>, ids: &[CollectionId], with_registry: bool) -> Result<()> {
        let state = cx.snapshot();
        for view in ids.iter().filter_map(|id| state.collections.get(id)) {
            if view.collection.id != state.system_collection_id {
                view.collection.ensure_folder(cx.env)?;
                let text = metadata_toml(&view.descriptor);
                write_if_changed(cx.env, &view.collection.dir.join(METADATA_FILE_NAME), &text)?;
            }
        }
        if !with_registry {
            return Ok(());
        }
        let (path, text) = render_collections_toml(cx.env, &state);
        write_if_changed(cx.env, &path, &text)
    }

    /// Records that the descriptor of `id` has changed.
    pub(in crate::shard) fn mark_stale(&self, env: &ShardEnv, id: CollectionId) {
        self.stale.lock().insert(id);
        let now_us = env.host.clock.monotonic_us().max(1);
        let _ =
            self.stale_since_us.compare_exchange(0, now_us, Ordering::AcqRel, Ordering::Relaxed);
        env.work_signal.notify();
    }
}

/// Returns path and text of `collections.toml`.
pub fn render_collections_toml(env: &ShardEnv, state: &ShardState) -> (PathBuf, String) {
    let user_collections =
        state.collections.iter().filter(|(id, _)| **id != state.system_collection_id);
    let text = collections_toml(
        state.system_collection_id,
        user_collections.map(|(_, view)| &*view.descriptor),
    );
    (env.dir.join("global_metadata").join("collections.toml"), text)
}

/// Replaces a rendered file if its text has changed.
fn write_if_changed(env: &ShardEnv, path: &Path, text: &str) -> Result<()> {
    if env.read_file(path)?.as_deref() != Some(text.as_bytes()) {
        replace_file(&*env.host.vfs, path, text.as_bytes())?;
        env.file_pool.damage_registry().mark_repaired(|file| file == path);
    }
    Ok(())
}
