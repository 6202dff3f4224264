//! Paths for calls of the system.

use std::ffi::OsStr;
use std::io;
use std::os::windows::ffi::OsStrExt;
use std::path::Path;

/// Ends `text` with a zero, as the system expects it. A text that contains zeros is refused, because the system would use
/// only its beginning.
pub fn to_wide_nul_terminated(text: &OsStr) -> io::Result<Vec<u16>> {
    let mut units: Vec<u16> = text.encode_wide().collect();
    if units.contains(&0) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "a path cannot contain a zero"));
    }
    units.push(0);
    Ok(units)
}

/// The absolute path with the prefix `\\?\`. Without it, the system refuses paths of more than 260 characters.
pub fn to_extended_length_path(path: &Path) -> io::Result<Vec<u16>> {
    let path = std::path::absolute(path)?;
    let text = path.as_os_str();
    let units = to_wide_nul_terminated(text)?;
    let starts_with =
        |prefix: &str| prefix.encode_utf16().eq(units.iter().copied().take(prefix.len()));
    let (prefix, skipped_units) = match () {
        () if starts_with(r"\\?\") || starts_with(r"\\.\") => ("", 0),
        () if starts_with(r"\\") => (r"\\?\UNC\", 2),
        () => (r"\\?\", 0),
    };
    Ok(prefix.encode_utf16().chain(units.into_iter().skip(skipped_units)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_any_kind_gets_the_prefix_for_long_paths() {
        let extended_path = |path: &str| {
            String::from_utf16(&to_extended_length_path(Path::new(path)).unwrap()).unwrap()
        };
        assert_eq!(extended_path(r"C:\a/b"), "\\\\?\\C:\\a\\b\0");
        assert_eq!(extended_path(r"\\server\share\a"), "\\\\?\\UNC\\server\\share\\a\0");
        assert_eq!(extended_path(r"\\?\C:\a"), "\\\\?\\C:\\a\0");
        assert!(super::to_extended_length_path(Path::new("a\0b")).is_err());
    }
}
