//! The keys of an encrypted folder. The file `encryption` in the folder contains them, encrypted with the master key.
//!
//! ```text
//!   master key ──encrypts──▶ folder keys ──encrypt──▶ one data key per file ──encrypts──▶ its content
//!   (file, program, …)       (file `encryption`)      (preamble of the file)
//! ```
//!
//! So another master key replaces one small file, in one step, however large the database is. New files then use a new
//! folder key, and earlier ones are dropped when no file needs them. Without this file, the folder could not be read
//! any more, so there is a copy of it.
//!
//! The file is a text with one fact per line. The last lines are a tag and a checksum. The checksum distinguishes a
//! damaged file from one that another master key has encrypted.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::cipher::{
    Cipher, DataKey, NONCE_BYTES, SecretKeyBytes, TAG_BYTES, new_nonce, unwrap_key, wrap_key,
};
use super::master_key::{LoadedMasterKey, MasterKey, MasterKeyring};
use crate::disk::atomic_replace::replace_file;
use crate::disk::{FileAccess, Vfs};
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Random;
use crate::text::hex;

/// The name of the file with the keys, and that of its copy.
pub const ENCRYPTION_KEY_FILES: [&str; 2] = ["encryption", "encryption.copy"];
const HEADER_LINE: &str = "blockdb/encryption@1";
const KEY_FILE_BYTES_MAX: u64 = 1 << 20;
/// Length of the last line, `sum` and eight digits.
const CHECKSUM_LINE_BYTES: usize = 13;

/// A key of a folder.
#[derive(Clone, Debug)]
struct FolderKey {
    secret: SecretKeyBytes,
    key: DataKey,
}

impl FolderKey {
    fn new(secret: SecretKeyBytes) -> Self {
        FolderKey { key: DataKey::new(Cipher::Aes256Gcm, &secret), secret }
    }
}

/// The keys of an encrypted folder.
#[derive(Clone, Debug)]
pub struct FolderKeys {
    /// A random id, which the header of each encrypted file contains.
    pub id: [u8; 16],
    /// Whether the folder can contain files from before it was encrypted.
    pub has_plain_files: bool,
    /// The id of the master key.
    pub master_key_id: String,
    /// The ids of earlier master keys, and when they were replaced.
    retired_master_keys: Vec<(String, String)>,
    /// The keys by their numbers. New files use the last one.
    keys: BTreeMap<u32, FolderKey>,
}

impl FolderKeys {
    /// New keys.
    pub fn new(random: &dyn Random, has_plain_files: bool) -> Self {
        let id = random.random_bytes();
        let keys = BTreeMap::from([(1, FolderKey::new(SecretKeyBytes::random(random)))]);
        FolderKeys {
            id,
            has_plain_files,
            master_key_id: String::new(),
            retired_master_keys: Vec::new(),
            keys,
        }
    }

    /// The key of new files, and its number.
    pub fn newest_key(&self) -> (u32, &DataKey) {
        let (number, newest) = self.keys.last_key_value().expect("there is always a key");
        (*number, &newest.key)
    }

    /// The key with this number.
    pub fn key(&self, number: u32) -> Option<&DataKey> {
        self.keys.get(&number).map(|folder_key| &folder_key.key)
    }

    /// Whether the folder can contain files that are not encrypted with the newest key.
    pub fn has_outdated_files(&self) -> bool {
        self.has_plain_files || self.has_earlier_keys()
    }

    /// Whether the folder has had another master key.
    pub fn has_retired_master_keys(&self) -> bool {
        !self.retired_master_keys.is_empty()
    }

    /// Whether there are other keys than the newest one.
    pub fn has_earlier_keys(&self) -> bool {
        self.keys.len() > 1
    }

    /// Removes the keys with lower numbers than `first_number`, which must be the number of a key.
    pub fn drop_keys_before(&mut self, first_number: u32) {
        let first_number = first_number.min(self.newest_key().0);
        self.keys.retain(|number, _| *number >= first_number);
    }

    /// Adds the keys that an earlier state of these keys has, and that were dropped since.
    pub fn restore_earlier_keys(&mut self, earlier: &FolderKeys) {
        for (number, key) in earlier.keys.range(..self.newest_key().0) {
            self.keys.entry(*number).or_insert_with(|| key.clone());
        }
    }

    /// Adds a key for new files. Notes that the current master key was replaced at this time. The keys then get the
    /// newest master key when they are stored.
    pub fn rotate(&mut self, random: &dyn Random, now: Timestamp) {
        let (newest_number, _) = self.newest_key();
        self.keys.insert(newest_number + 1, FolderKey::new(SecretKeyBytes::random(random)));
        self.retired_master_keys.push((std::mem::take(&mut self.master_key_id), now.to_string()));
    }

    fn encode(&self, master: &LoadedMasterKey, random: &dyn Random) -> String {
        let mut text = format!("{HEADER_LINE}\nfolder {}\n", hex(&self.id));
        if self.has_plain_files {
            text += "has plain files\n";
        }
        for (id, replaced_at) in &self.retired_master_keys {
            text += &format!("former {id} {replaced_at}\n");
        }
        text += &format!("master {}\n", master.id);
        for (number, key) in &self.keys {
            let wrapped =
                wrap_key(&master.key, random, &associated_data(&self.id, *number), &key.secret);
            text += &format!("key {number} {}\n", STANDARD.encode(wrapped));
        }
        let nonce = new_nonce(random);
        let tag = master.key.encrypt(nonce, text.as_bytes(), &mut []);
        text += &format!("check {}\n", STANDARD.encode([&nonce[..], &tag].concat()));
        let checksum = crc32c::crc32c(text.as_bytes());
        text + &format!("sum {checksum:08x}\n")
    }

    /// Reads the keys from their file. Refuses master keys of which none has encrypted them.
    fn decode(text: &str, path: &Path, master_keys: &MasterKeyring) -> Result<Self> {
        let damaged_error =
            || Error::corrupt(path, 0, "the file with the keys of the database is damaged");
        let parsed = ParsedKeyFile::parse(text).ok_or_else(damaged_error)?;
        let Some(master_key) = master_keys.find(&parsed.master_id) else {
            return Err(wrong_master_error(&parsed, path, &master_keys.newest().id));
        };
        let (nonce, tag) = parsed.nonce_and_tag.split_at(NONCE_BYTES);
        let nonce = nonce.try_into().expect("the length of a nonce");
        if !master_key.key.decrypt(nonce, parsed.authenticated_text.as_bytes(), &mut [], tag) {
            return Err(damaged_error());
        }
        let mut keys = BTreeMap::new();
        for (number, wrapped) in &parsed.wrapped_keys {
            let secret =
                unwrap_key(&master_key.key, &associated_data(&parsed.folder_id, *number), wrapped);
            keys.insert(*number, FolderKey::new(secret.ok_or_else(damaged_error)?));
        }
        if keys.is_empty() {
            return Err(damaged_error());
        }
        let ParsedKeyFile {
            folder_id: id, has_plain_files, master_id, retired_master_keys, ..
        } = parsed;
        Ok(FolderKeys { id, has_plain_files, master_key_id: master_id, retired_master_keys, keys })
    }

    /// Refuses a master key that the folder `dir` had before. It may have been replaced because others know it.
    fn check_not_retired(&self, dir: &Path, newest_id: &str) -> Result<()> {
        let Some((_, replaced_at)) =
            self.retired_master_keys.iter().find(|(id, _)| id == newest_id)
        else {
            return Ok(());
        };
        let detail = format!(
            "the last master key in the source, {newest_id}, is not new: {} replaced it at {replaced_at}. Move it before the \
             current key. For a new key, run `blockdb key master >> FILE` and `blockdb key rotate --master`",
            dir.display()
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Refuses if the folder `dir` does not use the last key of `master_key_source`. Its owner would delete the key that it
    /// needs.
    pub fn check_uses_newest_master(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        master_key_source: &MasterKey,
    ) -> Result<()> {
        let master_keys = master_key_source.load(vfs)?;
        let newest_id = &master_keys.newest().id;
        if *newest_id == self.master_key_id {
            return Ok(());
        }
        self.check_not_retired(dir, newest_id)?;
        let detail = format!(
            "the newest master key, {newest_id}, is not in use: {} still needs {}, so do not delete that key. Run `blockdb key \
             rotate --master`, and then `blockdb encrypt`",
            dir.display(),
            self.master_key_id
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Stores the keys in the folder `dir`, encrypted with their master key, or with the newest one if they are new or
    /// rotated. They are replaced in one step.
    pub fn store(
        &mut self,
        vfs: &dyn Vfs,
        dir: &Path,
        master_key_source: &MasterKey,
        random: &dyn Random,
    ) -> Result<()> {
        let master_keys = master_key_source.load(vfs)?;
        let master = match &*self.master_key_id {
            "" => master_keys.newest(),
            current => master_keys.find(current).ok_or_else(|| {
                let dir = dir.display();
                Error::invalid(format!(
                    "{dir} is encrypted with the master key {current}, which was removed from its source; add it again"
                ))
            })?,
        };
        if self.master_key_id.is_empty()
            && self.retired_master_keys.last().is_some_and(|(id, _)| *id == master.id)
        {
            let detail = format!(
                "{} is already encrypted with the newest master key, {}; add a new one after it, for example with \
                 `blockdb key master >> FILE`",
                dir.display(),
                master.id
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        if self.master_key_id.is_empty() {
            self.check_not_retired(dir, &master.id)?;
        }
        let text = self.encode(master, random);
        self.master_key_id.clone_from(&master.id);
        ENCRYPTION_KEY_FILES
            .iter()
            .try_for_each(|name| replace_file(vfs, &dir.join(name), text.as_bytes()))
    }
}

/// The associated data that binds a wrapped key to its folder and its number.
fn associated_data(folder_id: &[u8; 16], number: u32) -> [u8; 20] {
    let mut bytes = [0; 20];
    bytes[..16].copy_from_slice(folder_id);
    bytes[16..].copy_from_slice(&number.to_le_bytes());
    bytes
}

/// The refusal of a master key that does not open the keys in `path`.
fn wrong_master_error(parsed: &ParsedKeyFile<'_>, path: &Path, given_id: &str) -> Error {
    let dir = path.parent().unwrap_or(path).display();
    let current = &parsed.master_id;
    Error::invalid(match parsed.retired_master_keys.iter().find(|(id, _)| id == given_id) {
        Some((_, replaced_at)) => format!(
            "the master key {given_id} of {dir} was replaced at {replaced_at}; open the database with its current \
             master key, {current}"
        ),
        None => format!(
            "wrong master key: {dir} is encrypted with {current}, and the given key is {given_id}"
        ),
    })
}

/// The fields of a key file. They are not authenticated yet.
struct ParsedKeyFile<'t> {
    folder_id: [u8; 16],
    has_plain_files: bool,
    retired_master_keys: Vec<(String, String)>,
    master_id: String,
    wrapped_keys: Vec<(u32, [u8; super::cipher::WRAPPED_KEY_BYTES])>,
    nonce_and_tag: [u8; NONCE_BYTES + TAG_BYTES],
    /// The text that the tag covers.
    authenticated_text: &'t str,
}

impl<'t> ParsedKeyFile<'t> {
    fn parse(text: &'t str) -> Option<Self> {
        let (text, checksum) =
            text.split_at_checked(text.len().checked_sub(CHECKSUM_LINE_BYTES)?)?;
        if checksum != format!("sum {:08x}\n", crc32c::crc32c(text.as_bytes())) {
            return None;
        }
        let (authenticated_text, nonce_and_tag) = text.strip_suffix('\n')?.rsplit_once('\n')?;
        let nonce_and_tag =
            STANDARD.decode(nonce_and_tag.strip_prefix("check ")?).ok()?.try_into().ok()?;
        let mut parsed = ParsedKeyFile {
            folder_id: [0; 16],
            has_plain_files: false,
            retired_master_keys: Vec::new(),
            master_id: String::new(),
            wrapped_keys: Vec::new(),
            nonce_and_tag,
            authenticated_text: &text[..authenticated_text.len() + 1],
        };
        let mut lines = authenticated_text.lines();
        if lines.next()? != HEADER_LINE {
            return None;
        }
        for line in lines {
            let (keyword, rest) = line.split_once(' ')?;
            match keyword {
                "folder" => parsed.folder_id = u128::from_str_radix(rest, 16).ok()?.to_be_bytes(),
                "has" => parsed.has_plain_files = true,
                "former" => {
                    let (id, replaced_at) = rest.split_once(' ')?;
                    parsed.retired_master_keys.push((id.to_owned(), replaced_at.to_owned()));
                }
                "master" => parsed.master_id = rest.to_owned(),
                "key" => {
                    let (number, wrapped) = rest.split_once(' ')?;
                    let wrapped = STANDARD.decode(wrapped).ok()?.try_into().ok()?;
                    parsed.wrapped_keys.push((number.parse().ok()?, wrapped));
                }
                _ => return None,
            }
        }
        Some(parsed)
    }
}

/// The id of the master key in the text of a file of keys. Returns `None` if the text is damaged.
pub(super) fn parse_master_key_id(text: &str) -> Option<String> {
    ParsedKeyFile::parse(text).map(|parsed| parsed.master_id)
}

/// The text of a file of keys. Returns `None` if the file does not exist.
pub(super) fn read_key_file(vfs: &dyn Vfs, path: &Path) -> Result<Option<String>> {
    let read = || {
        let file = vfs.open(path, FileAccess::Read)?;
        let mut bytes = vec![0; file.size()?.min(KEY_FILE_BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok::<_, std::io::Error>(bytes)
    };
    match read() {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(Error::storage("read", path, error)),
    }
}

/// The keys of the folder `dir`. Returns `None` if it is not encrypted. If their file is missing or damaged, its copy
/// is used. With `should_repair`, both files are then made equal.
pub fn load_folder_keys(
    vfs: &dyn Vfs,
    dir: &Path,
    master_key_source: &MasterKey,
    should_repair: bool,
) -> Result<Option<FolderKeys>> {
    let paths = ENCRYPTION_KEY_FILES.map(|name| dir.join(name));
    let [primary, copy] = [read_key_file(vfs, &paths[0])?, read_key_file(vfs, &paths[1])?];
    if primary.is_none() && copy.is_none() {
        return Ok(None);
    }
    let master_keys = master_key_source.load(vfs)?;
    let mut first_error = None;
    for (text, path) in [&primary, &copy].into_iter().zip(&paths) {
        let Some(text) = text else { continue };
        match FolderKeys::decode(text, path, &master_keys) {
            Err(error) if error.code() == Code::Corrupt => {
                first_error = first_error.or(Some(error))
            }
            Err(error) => return Err(error),
            Ok(keys) => {
                for (stored_text, path) in [&primary, &copy].into_iter().zip(&paths) {
                    if should_repair && stored_text.as_ref() != Some(text) {
                        replace_file(vfs, path, text.as_bytes())?;
                    }
                }
                return Ok(Some(keys));
            }
        }
    }
    first_error.map_or(Ok(None), Err)
}

/// The id of the keys in the folder `dir`, which is not verified. Returns `None` if it is not encrypted.
pub fn read_keys_id(vfs: &dyn Vfs, dir: &Path) -> Result<Option<[u8; 16]>> {
    Ok(read_keys_id_and_newest_number(vfs, dir)?.map(|(id, _)| id))
}

/// The id of the keys in the folder `dir`, and the number of the newest one. They are not verified.
pub fn read_keys_id_and_newest_number(
    vfs: &dyn Vfs,
    dir: &Path,
) -> Result<Option<([u8; 16], u32)>> {
    let text = read_key_file(vfs, &dir.join(ENCRYPTION_KEY_FILES[0]))?;
    let parsed = text.as_deref().and_then(ParsedKeyFile::parse);
    Ok(parsed.map(|parsed| {
        let numbers = parsed.wrapped_keys.iter().map(|(number, _)| *number);
        (parsed.folder_id, numbers.max().unwrap_or_default())
    }))
}

/// Whether the folder `dir` contains earlier keys that `keys` lacks. This is not verified.
pub fn file_has_dropped_keys(vfs: &dyn Vfs, dir: &Path, keys: &FolderKeys) -> Result<bool> {
    let text = read_key_file(vfs, &dir.join(ENCRYPTION_KEY_FILES[0]))?;
    let stored_keys = text
        .as_deref()
        .and_then(ParsedKeyFile::parse)
        .map_or(Vec::new(), |parsed| parsed.wrapped_keys);
    Ok(stored_keys
        .iter()
        .any(|(number, _)| *number < keys.newest_key().0 && keys.key(*number).is_none()))
}

/// Whether the folder `dir` contains all of `keys`, encrypted with the same master key. This is not verified.
pub fn file_has_all_keys(vfs: &dyn Vfs, dir: &Path, keys: &FolderKeys) -> Result<bool> {
    let text = read_key_file(vfs, &dir.join(ENCRYPTION_KEY_FILES[0]))?;
    let Some(parsed) = text.as_deref().and_then(ParsedKeyFile::parse) else { return Ok(false) };
    let is_stored =
        |number: &u32| parsed.wrapped_keys.iter().any(|(stored_number, _)| stored_number == number);
    Ok(parsed.folder_id == keys.id
        && parsed.master_id == keys.master_key_id
        && keys.keys.keys().all(is_stored))
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::disk::simulated::SimDisk;
    use crate::host::simulated::SimRandom;

    fn new_master_key() -> MasterKey {
        MasterKey::new(&MasterKey::generate())
    }

    fn store_new_keys(disk: &SimDisk, master: &MasterKey) -> FolderKeys {
        disk.write_file("db/x", b"");
        let random = SimRandom::new(1);
        let mut keys = FolderKeys::new(&random, false);
        keys.store(disk, "db".as_ref(), master, &random).unwrap();
        keys
    }

    #[test]
    fn only_the_current_master_key_opens_a_folder_and_others_are_refused_with_advice() {
        let disk = SimDisk::new();
        let [first, second, other] = [(); 3].map(|()| new_master_key());
        let open = |key: &MasterKey| load_folder_keys(&disk, "db".as_ref(), key, false);
        assert!(open(&first).unwrap().is_none());
        let mut keys = store_new_keys(&disk, &first);
        assert_eq!(open(&first).unwrap().unwrap().id, keys.id);
        keys.rotate(&SimRandom::new(2), Timestamp::from_micros(0));
        keys.store(&disk, "db".as_ref(), &second, &SimRandom::new(3)).unwrap();
        let loaded_keys = open(&second).unwrap().unwrap();
        assert_eq!((loaded_keys.newest_key().0, loaded_keys.key(1).is_some()), (2, true));
        let error = open(&first).unwrap_err();
        assert!(error.detail().contains("was replaced at 1970-01-01T00:00:00"), "{error}");
        assert!(error.detail().contains(&loaded_keys.master_key_id), "{error}");
        let error = open(&other).unwrap_err();
        assert!(error.detail().contains("wrong master key"), "{error}");
    }

    #[test]
    fn keys_stay_with_their_master_key_until_they_are_rotated() {
        let disk = SimDisk::new();
        let [first, second] = [(); 2].map(|()| MasterKey::generate());
        let mut keys = store_new_keys(&disk, &MasterKey::new(&first));
        let both = MasterKey::new(&format!("{} {}", *first, *second));
        let random = SimRandom::new(2);
        let initial_master_id = keys.master_key_id.clone();
        keys.store(&disk, "db".as_ref(), &both, &random).unwrap();
        assert_eq!(keys.master_key_id, initial_master_id);
        let mut rotated_keys = keys.clone();
        rotated_keys.rotate(&random, Timestamp::from_micros(0));
        let store_result =
            rotated_keys.store(&disk, "db".as_ref(), &MasterKey::new(&first), &random);
        assert_eq!(store_result.unwrap_err().code(), Code::PreconditionFailed);
        keys.rotate(&random, Timestamp::from_micros(0));
        keys.store(&disk, "db".as_ref(), &both, &random).unwrap();
        assert_ne!(keys.master_key_id, initial_master_id);
        for (key, should_open) in [(&first, false), (&second, true)] {
            let load_result = load_folder_keys(&disk, "db".as_ref(), &MasterKey::new(key), false);
            assert_eq!(load_result.is_ok(), should_open);
        }
        let store_result = keys.store(&disk, "db".as_ref(), &MasterKey::new(&first), &random);
        assert!(store_result.unwrap_err().detail().contains("removed from its source"));
    }

    #[test]
    fn any_changed_byte_of_the_keys_is_detected_and_the_copy_replaces_them() {
        let disk = SimDisk::new();
        let master = new_master_key();
        let keys = store_new_keys(&disk, &master);
        let [path, copy] = ENCRYPTION_KEY_FILES.map(|name| Path::new("db").join(name));
        let original = disk.read_file(&path);
        for offset in 0..original.len() {
            disk.flip_bits(&path, offset as u64, 1);
            let loaded_keys = load_folder_keys(&disk, "db".as_ref(), &master, true).unwrap();
            assert_eq!(loaded_keys.unwrap().id, keys.id);
            assert_eq!(disk.read_file(&path), original);
        }
        disk.flip_bits(&path, 0, 1);
        disk.flip_bits(&copy, 0, 1);
        let error = load_folder_keys(&disk, "db".as_ref(), &master, true).unwrap_err();
        assert_eq!(error.code(), Code::Corrupt);
    }
}
