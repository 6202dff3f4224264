//! Disks.

use std::io;
use std::path::Path;

use windows_sys::Win32::Storage::FileSystem::GetDiskFreeSpaceExW;

use crate::path::to_extended_length_path;

/// The bytes that this user can still write to the disk of the folder `dir`.
pub fn free_bytes(dir: &Path) -> io::Result<u64> {
    free_and_total_bytes(dir).map(|(free, _)| free)
}

/// The size of the disk of the folder `dir`, or the quota of this user if that is smaller.
pub fn volume_bytes(dir: &Path) -> io::Result<u64> {
    free_and_total_bytes(dir).map(|(_, total)| total)
}

#[allow(unsafe_code, reason = "a call of the system")]
fn free_and_total_bytes(dir: &Path) -> io::Result<(u64, u64)> {
    // For a network drive, the system needs the separator at the end.
    let path = to_extended_length_path(&dir.join(""))?;
    let mut free = 0;
    let mut total = 0;
    // SAFETY: the path ends with a zero, `free` and `total` are valid for writes, and the last result may be null.
    let status =
        unsafe { GetDiskFreeSpaceExW(path.as_ptr(), &mut free, &mut total, std::ptr::null_mut()) };
    if status == 0 { Err(io::Error::last_os_error()) } else { Ok((free, total)) }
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
