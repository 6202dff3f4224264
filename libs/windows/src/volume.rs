//! Disks.

use std::io;
use std::path::Path;

use windows_sys::Win32::Storage::FileSystem::GetDiskFreeSpaceExW;

use crate::path::to_extended_length_path;

/// The bytes that this user can still write to the disk of the folder `dir`.
#[allow(unsafe_code, reason = "a call of the system")]
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    // For a network drive, the system needs the separator at the end.
    let path = to_extended_length_path(&dir.join(""))?;
    let mut free = 0;
    // SAFETY: the path ends with a zero, `free` is valid for writes, and the other results may be null.
    let status = unsafe {
        GetDiskFreeSpaceExW(path.as_ptr(), &mut free, std::ptr::null_mut(), std::ptr::null_mut())
    };
    if status == 0 { Err(io::Error::last_os_error()) } else { Ok(free) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_free_space_of_an_existing_folder_is_known() {
        let dir = tempfile::tempdir().unwrap();
        assert!(super::free_bytes(dir.path()).unwrap() > 0);
        assert!(super::free_bytes(&dir.path().join("missing")).is_err());
    }
}
