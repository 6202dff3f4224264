//! Locks of files. Windows does not let other processes read the locked bytes of a file. The lock of the standard library
//! covers the whole file. This one covers a single byte far behind its end, so that everybody can read the content. The two
//! exclude each other.

use std::fs::File;
use std::io;
use std::os::windows::io::AsRawHandle;

use windows_sys::Win32::Foundation::{ERROR_IO_PENDING, ERROR_LOCK_VIOLATION};
use windows_sys::Win32::Storage::FileSystem::{
    LOCKFILE_EXCLUSIVE_LOCK, LOCKFILE_FAIL_IMMEDIATELY, LockFileEx, UnlockFileEx,
};
use windows_sys::Win32::System::IO::{OVERLAPPED, OVERLAPPED_0, OVERLAPPED_0_0};

/// The upper half of the position of the locked byte, 2^62. No file is that long.
const LOCK_OFFSET_HIGH: u32 = 1 << 30;

/// Who else can have the lock at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Nobody.
    Exclusive,
    /// Others that share it.
    Shared,
}

/// Locks a file. Returns false if another handle has the lock. The lock ends with [`unlock`], and some time after the handle
/// was closed or its process has ended.
#[allow(unsafe_code, reason = "a call of the system")]
pub fn try_lock(file: &File, mode: LockMode) -> io::Result<bool> {
    let exclusive_flag = if mode == LockMode::Exclusive { LOCKFILE_EXCLUSIVE_LOCK } else { 0 };
    let flags = exclusive_flag | LOCKFILE_FAIL_IMMEDIATELY;
    let mut overlapped = lock_byte_overlapped();
    // SAFETY: the handle is open, and `overlapped` is valid during the call. The call does not continue later, because files of the
    // standard library are opened for synchronous use.
    let status = unsafe { LockFileEx(file.as_raw_handle(), flags, 0, 1, 0, &mut overlapped) };
    if status != 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    let is_held =
        |code: i32| [ERROR_LOCK_VIOLATION, ERROR_IO_PENDING].contains(&code.cast_unsigned());
    if error.raw_os_error().is_some_and(is_held) { Ok(false) } else { Err(error) }
}

/// Releases a lock of [`try_lock`].
#[allow(unsafe_code, reason = "a call of the system")]
pub fn unlock(file: &File) -> io::Result<()> {
    let mut overlapped = lock_byte_overlapped();
    // SAFETY: as in `try_lock`.
    let status = unsafe { UnlockFileEx(file.as_raw_handle(), 0, 1, 0, &mut overlapped) };
    if status == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn lock_byte_overlapped() -> OVERLAPPED {
    let position = OVERLAPPED_0_0 { Offset: 0, OffsetHigh: LOCK_OFFSET_HIGH };
    OVERLAPPED { Anonymous: OVERLAPPED_0 { Anonymous: position }, ..OVERLAPPED::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_file_can_be_read_but_not_locked_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("LOCK");
        std::fs::write(&path, "owner").unwrap();
        let [first, second] = [File::open(&path).unwrap(), File::open(&path).unwrap()];
        assert!(try_lock(&first, LockMode::Exclusive).unwrap());
        assert!(!try_lock(&second, LockMode::Exclusive).unwrap());
        assert!(!try_lock(&second, LockMode::Shared).unwrap());
        assert!(second.try_lock_shared().is_err(), "the lock of the standard library");
        assert_eq!(std::fs::read(&path).unwrap(), b"owner");
        unlock(&first).unwrap();
        assert!(try_lock(&first, LockMode::Shared).unwrap());
        assert!(try_lock(&second, LockMode::Shared).unwrap());
    }
}
