//! Writes of up to 256 KiB that go to the disk at once, past the page cache of the system (`O_DIRECT`).
//!
//! A commit writes a few hundred bytes and then waits until they are durable. The page cache adds only work to this:
//! the system copies the page, marks it as dirty, searches for dirty pages and locks them until the disk has them.
//! Without it, a durable write of one record takes 5 to 8 % less time. A batch that makes the file longer gains more.
//!
//! The disk accepts only whole pages. So the page that a write begins in is kept in memory, and is written again with
//! the new bytes after the old ones. The system does the same with a page of its cache.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use crate::host::sync::Mutex;

/// Disks need offsets, lengths and addresses in memory that are multiples of this, or of a smaller number.
const PAGE_BYTES: usize = 4096;
/// Longer writes use the page cache. They would gain less, and a replay after a kill would have to read them from the
/// disk.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// A second handle of a file, for direct writes. It must see every write to the file.
#[derive(Debug)]
pub(super) struct DirectWriter(Mutex<Option<WriterState>>);

/// The state of a `DirectWriter`, whose mutex is held for each whole write.
#[derive(Debug)]
struct WriterState {
    /// The handle that was opened with `O_DIRECT`.
    file: File,
    /// The write buffer. It has one spare page, so that a part of it is aligned.
    buffer: Vec<u8>,
    /// Where the part of `buffer` begins whose address is a multiple of `PAGE_BYTES`.
    aligned_start: usize,
    /// The offset of the page of the file that this part begins with. `None` if it begins with something else.
    buffered_page_offset: Option<u64>,
}

impl DirectWriter {
    /// Opens `file` again for direct writes. If the system or its file system does not support them, all writes use
    /// the page cache.
    pub fn new(file: &File) -> Self {
        let mut options = OpenOptions::new();
        options.write(true).custom_flags(rustix::fs::OFlags::DIRECT.bits() as i32);
        let open_result = options.open(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let state = open_result.ok().map(|file| WriterState {
            file,
            buffer: Vec::new(),
            aligned_start: 0,
            buffered_page_offset: None,
        });
        DirectWriter(Mutex::new(state))
    }

    /// Writes `bytes` at `offset` if they are few and end with a page. Otherwise returns false. The caller then has to
    /// write all of them to `cached_file`, which is the same file.
    pub fn write(&self, cached_file: &File, bytes: &[u8], offset: u64) -> io::Result<bool> {
        let mut state = self.0.lock();
        let Some(WriterState { file, buffer, aligned_start, buffered_page_offset }) = &mut *state
        else {
            return Ok(false);
        };
        let mut previous_page_offset = buffered_page_offset.take();
        let end = offset + bytes.len() as u64;
        let is_eligible = bytes.len() <= WRITE_BYTES_MAX && end.is_multiple_of(PAGE_BYTES as u64);
        if bytes.is_empty() || !is_eligible {
            return Ok(false);
        }
        // Fill the buffer with whole pages: the old bytes of the first page, and then the new bytes.
        let page_offset = offset / PAGE_BYTES as u64 * PAGE_BYTES as u64;
        let prefix_bytes = (offset - page_offset) as usize;
        let write_bytes = prefix_bytes + bytes.len();
        if buffer.len() < write_bytes + PAGE_BYTES {
            *buffer = vec![0; write_bytes.next_power_of_two() + PAGE_BYTES];
            *aligned_start = buffer.as_ptr().align_offset(PAGE_BYTES).min(PAGE_BYTES);
            previous_page_offset = None;
        }
        let buffer = &mut buffer[*aligned_start..];
        if prefix_bytes > 0 && previous_page_offset != Some(page_offset) {
            cached_file.read_exact_at(&mut buffer[..prefix_bytes], page_offset)?;
        }
        buffer[prefix_bytes..write_bytes].copy_from_slice(bytes);
        match file.write_at(&buffer[..write_bytes], page_offset) {
            Ok(written) if written == write_bytes => {
                // Keep the last page, in which the next write begins.
                let last_page_start = write_bytes - PAGE_BYTES;
                if last_page_start > 0 {
                    buffer.copy_within(last_page_start..write_bytes, 0);
                }
                *buffered_page_offset = Some(page_offset + last_page_start as u64);
                Ok(true)
            }
            // The disk is full, or a signal has interrupted the write. The caller repeats it, and gets the error.
            Ok(_) => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(false),
            // The file system supports direct writes only for some files, or needs larger units.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported
                ) =>
            {
                *state = None;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Must be called when the length of the file changes.
    pub fn invalidate_buffered_page(&self) {
        if let Some(state) = &mut *self.0.lock() {
            state.buffered_page_offset = None;
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn direct_and_cached_writes_give_the_same_file() {
        let folder = tempfile::tempdir().unwrap();
        let open = |name: &str| {
            let path = folder.path().join(name);
            OpenOptions::new().read(true).write(true).create_new(true).open(path).unwrap()
        };
        let file = open("direct");
        let expected = open("cached");
        for file in [&file, &expected] {
            file.write_all_at(&[0; 50 * PAGE_BYTES], 0).unwrap();
        }
        let direct = DirectWriter::new(&file);
        // Each write overwrites the padding of the previous one.
        let mut offset = 100_usize;
        let mut direct_write_count = 0;
        let lengths = [30, 5000, 4096, 1, 20_000, 300_000, 12, 200_000, 300];
        for (number, length) in lengths.into_iter().enumerate() {
            let end = (offset + length).next_multiple_of(PAGE_BYTES);
            let mut bytes = vec![0; end - offset];
            bytes[..length].fill(number as u8 + 1);
            expected.write_all_at(&bytes, offset as u64).unwrap();
            match direct.write(&file, &bytes, offset as u64).unwrap() {
                true => direct_write_count += 1,
                false => file.write_all_at(&bytes, offset as u64).unwrap(),
            }
            offset += length;
        }
        assert!(
            direct_write_count == 8 || direct.0.lock().is_none(),
            "{direct_write_count} of 8 small writes"
        );
        let read = |file: &File| {
            let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
            file.read_exact_at(&mut bytes, 0).unwrap();
            bytes
        };
        assert!(read(&file) == read(&expected));
    }
}
