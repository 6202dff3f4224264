//! Parses the addresses of folders and buckets, and checks the names of objects.

use std::path::PathBuf;

use blockdb::{Error, Result};
use percent_encoding::percent_decode_str;
use url::Url;

/// Names of unfinished files begin with this.
pub const TEMP_FILE_PREFIX: &str = ".blockdb-put-";
/// S3 allows 1024 bytes for the prefix and the name.
const NAME_BYTES_MAX: usize = 900;

/// The location of an object storage.
#[derive(Debug, PartialEq, Eq)]
pub enum StorageAddress {
    Folder(PathBuf),
    Bucket { bucket: String, prefix: String },
}

impl StorageAddress {
    /// Parses an address. Errors do not repeat one that may contain a password.
    pub fn parse(text: &str) -> Result<StorageAddress> {
        if let Some(rest) = text.strip_prefix("s3://") {
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
            if bucket.is_empty() || !bucket.chars().all(is_allowed) {
                let advice = "use s3://bucket/prefix, and set credentials in the environment";
                return Err(Error::invalid(format!("invalid address of a bucket; {advice}")));
            }
            let prefix = prefix.trim_end_matches('/');
            if !prefix.is_empty() {
                check_name(prefix)?;
            }
            return Ok(StorageAddress::Bucket {
                bucket: bucket.to_owned(),
                prefix: prefix.to_owned(),
            });
        }
        if text.starts_with("file:") {
            let path = Url::parse(text).ok().and_then(|url| url.to_file_path().ok());
            let invalid_address_error =
                || Error::invalid(format!("invalid address {text:?}; use file:///path"));
            return path.map(StorageAddress::Folder).ok_or_else(invalid_address_error);
        }
        if let Some((scheme, _)) = text.split_once("://") {
            let advice = "use the path of a folder, file:///path or s3://bucket/prefix";
            return Err(Error::invalid(format!("unknown kind of storage {scheme:?}; {advice}")));
        }
        match text.is_empty() {
            true => Err(Error::invalid("the address of a storage is empty")),
            false => Ok(StorageAddress::Folder(PathBuf::from(text))),
        }
    }
}

/// The folder with an address like `file:///path`. `None` for other addresses.
pub fn folder_from_file_url(address: &str) -> Option<PathBuf> {
    let path = percent_decode_str(address.strip_prefix("file://")?).decode_utf8().ok()?;
    // On Windows, the path of `file:///C:/backups` begins with the drive.
    let has_drive = cfg!(windows) && matches!(path.as_bytes(), [b'/', _, b':', ..]);
    Some(PathBuf::from(&path[usize::from(has_drive)..]))
}

/// Refuses names that a folder or a bucket cannot have, or that lead out of the storage.
pub fn check_name(name: &str) -> Result<()> {
    let is_bad = |c: char| c.is_control() || c == '\\';
    let is_valid_part =
        |part: &str| !matches!(part, "" | "." | "..") && !part.starts_with(TEMP_FILE_PREFIX);
    if cfg!(windows)
        && let Some(part) = name.split('/').find(|part| is_refused_by_windows(part))
    {
        let detail = format!("Windows cannot have a file or folder {part:?}; use another name");
        return Err(Error::invalid(detail));
    }
    if name.len() <= NAME_BYTES_MAX && !name.contains(is_bad) && name.split('/').all(is_valid_part)
    {
        return Ok(());
    }
    let advice = format!("use parts like a/b, without . and .., at most {NAME_BYTES_MAX} bytes");
    Err(Error::invalid(format!("invalid name of an object {name:?}; {advice}")))
}

/// Like [`check_name`], but also accepts the name of an unfinished file.
pub fn check_name_allowing_temp(name: &str) -> Result<()> {
    let (folder, file) = name.split_at(name.rfind('/').map_or(0, |index| index + 1));
    match file.strip_prefix(TEMP_FILE_PREFIX) {
        Some(rest) => check_name(&format!("{folder}_{rest}")),
        None => check_name(name),
    }
}

/// Checks the name of a folder, and removes its trailing slash. It is empty for the whole storage.
pub fn normalize_folder_name(prefix: &str) -> Result<&str> {
    match prefix.trim_end_matches('/') {
        "" => Ok(""),
        name => check_name(name).map(|()| name),
    }
}

/// The beginning of all names in a folder.
pub fn folder_prefix(folder: &str) -> String {
    if folder.is_empty() { String::new() } else { format!("{folder}/") }
}

/// Whether Windows refuses a name or changes it: devices, which exist in every folder and with every ending, names
/// that end with a dot or a space, and names with special characters.
fn is_refused_by_windows(part: &str) -> bool {
    let stem = part.split('.').next().unwrap_or_default().trim_end().to_ascii_lowercase();
    let port = stem.strip_prefix("com").or_else(|| stem.strip_prefix("lpt"));
    let is_port = port.is_some_and(|number| matches!(number.as_bytes(), [b'1'..=b'9']));
    let is_device = matches!(&*stem, "con" | "prn" | "aux" | "nul" | "conin$" | "conout$");
    let is_dot_component = matches!(part, "." | "..");
    is_port
        || is_device
        || (part.ends_with(['.', ' ']) && !is_dot_component)
        || part.contains(['<', '>', ':', '"', '|', '?', '*'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_folder_or_a_bucket() {
        let bucket = |bucket: &str, prefix: &str| StorageAddress::Bucket {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        };
        assert_eq!(StorageAddress::parse("s3://audit").unwrap(), bucket("audit", ""));
        assert_eq!(StorageAddress::parse("s3://audit/a/b/").unwrap(), bucket("audit", "a/b"));
        assert_eq!(StorageAddress::parse("a/b").unwrap(), StorageAddress::Folder("a/b".into()));
        #[cfg(unix)]
        assert_eq!(
            StorageAddress::parse("file:///a%20b/c").unwrap(),
            StorageAddress::Folder("/a b/c".into())
        );
        for wrong in ["", "s3://", "s3:///a", "s3://a/../b", "ftp://a/b", "file://host/a"] {
            assert!(StorageAddress::parse(wrong).is_err(), "{wrong}");
        }
        let error = StorageAddress::parse("s3://key:secret@bucket/a").unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    #[test]
    fn names_of_devices_and_names_that_windows_changes_are_recognised() {
        for refused in ["aux", "NUL.txt", "Com1", "lpt9.a.b", "con .x", "a.", "a ", "a:b", "what?"]
        {
            assert!(is_refused_by_windows(refused), "{refused:?}");
        }
        for accepted in
            ["auxiliary", "com", "com10", "console", "a.b", ".a", "%3A", "00012.checkpoint"]
        {
            assert!(!is_refused_by_windows(accepted), "{accepted:?}");
        }
    }

    #[test]
    fn a_name_cannot_lead_out_of_its_place() {
        for name in ["a", "a/b.c", "a b/ü", ".a"] {
            check_name(name).unwrap();
        }
        for name in ["", "/a", "a/", "a//b", "../a", "a/./b", "a\\b", "a\nb", ".blockdb-put-1"] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
        assert!(check_name(&"a".repeat(NAME_BYTES_MAX + 1)).is_err());
    }
}
