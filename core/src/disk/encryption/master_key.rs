//! The master key of a database. It encrypts only the file `encryption`, which contains the keys of the folder. It
//! comes from a file, the environment, the caller or a program, and is requested whenever it is needed.
//!
//! This source can contain several master keys, the newest last. A folder is encrypted with one of them. So the
//! operator adds a new key to the source before it replaces the one in use, and the earlier ones still open earlier
//! backups.

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::cipher::{Cipher, DataKey, KEY_BYTES, SecretKeyBytes};
use crate::disk::{FileAccess, Vfs};
use crate::error::{Error, Result};
use crate::host::signing_command::SigningCommand;
use crate::text::hex;

/// The first bytes of the message whose hash is the id of a master key.
const ID_DOMAIN: &[u8] = b"blockdb/master-key/v1\n";
/// Enough for more than 300 keys.
const FILE_BYTES_MAX: u64 = 16 << 10;

/// Where the master key of a database comes from.
#[derive(Clone)]
pub struct MasterKey(MasterKeySource);

#[derive(Clone)]
enum MasterKeySource {
    Secrets(Vec<SecretKeyBytes>),
    File(PathBuf),
    Command(SigningCommand),
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The name of a missing file can be a mistyped key.
        f.write_str("MasterKey")
    }
}

/// A master key, and the name by which messages identify it.
pub(super) struct LoadedMasterKey {
    pub key: DataKey,
    pub id: String,
}

impl LoadedMasterKey {
    fn new(secret: &SecretKeyBytes) -> Self {
        let hash = Sha256::new().chain_update(ID_DOMAIN).chain_update(secret.bytes()).finalize();
        let id = hex(&hash[..8]);
        LoadedMasterKey { key: DataKey::new(Cipher::Aes256Gcm, secret), id }
    }
}

/// The master keys of one source. There is always one.
pub(super) struct MasterKeyring(Vec<LoadedMasterKey>);

impl MasterKeyring {
    /// The key for new folders, and for folders that get another master key.
    pub fn newest(&self) -> &LoadedMasterKey {
        self.0.last().expect("a source without keys is refused")
    }

    /// The key with this id.
    pub fn find(&self, id: &str) -> Option<&LoadedMasterKey> {
        self.0.iter().find(|master| master.id == id)
    }

    /// The index of the key with this id. Newer keys have higher ones.
    pub fn position(&self, id: &str) -> Option<usize> {
        self.0.iter().position(|master| master.id == id)
    }
}

impl MasterKey {
    /// A master key: the base64 of 32 random bytes, or the name of a file that contains it. After a change of the
    /// master key, the text or the file contains the earlier keys too, separated by white space, and the newest one
    /// last.
    ///
    /// ```
    /// use blockdb::MasterKey;
    /// let key = MasterKey::new(&MasterKey::generate());
    /// assert_eq!(format!("{key:?}"), "MasterKey");
    /// ```
    pub fn new(text: &str) -> MasterKey {
        match parse_keys(text) {
            Some(secrets) => MasterKey(MasterKeySource::Secrets(secrets)),
            None => MasterKey::file(text),
        }
    }

    /// The master key of the environment. `BLOCKDB_MASTER_KEY` contains it or names its file, and
    /// `BLOCKDB_MASTER_KEY_COMMAND` is a program that prints it. Returns `None` if neither is set.
    pub fn of_environment() -> Option<MasterKey> {
        let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.trim().is_empty());
        let from_variable = variable("BLOCKDB_MASTER_KEY").map(|key| MasterKey::new(&key));
        // Only an empty line is refused.
        let command = || MasterKey::command(&variable("BLOCKDB_MASTER_KEY_COMMAND")?).ok();
        from_variable.or_else(command)
    }

    /// A master key in a file, as the base64 of 32 random bytes.
    pub fn file(path: impl Into<PathBuf>) -> MasterKey {
        MasterKey(MasterKeySource::File(path.into()))
    }

    /// A master key from a program. `line` is split at white space, and run without a shell and with the additional
    /// argument `master`. It must print the key within ten seconds.
    pub fn command(line: &str) -> Result<MasterKey> {
        Ok(MasterKey(MasterKeySource::Command(SigningCommand::parse(line)?)))
    }

    /// A new master key as text.
    pub fn generate() -> Zeroizing<String> {
        let secret = SecretKeyBytes::random(&crate::host::real::RealRandom::new());
        Zeroizing::new(STANDARD.encode(secret.bytes()))
    }

    /// Requests the keys, and returns the id and the text of each, the newest one last.
    #[doc(hidden)]
    pub fn export(&self, vfs: &dyn Vfs) -> Result<Vec<(String, Zeroizing<String>)>> {
        let id_and_text = |secret: &SecretKeyBytes| {
            (LoadedMasterKey::new(secret).id, Zeroizing::new(STANDARD.encode(secret.bytes())))
        };
        Ok(self.secrets(vfs)?.iter().map(id_and_text).collect())
    }

    /// Requests the keys.
    pub(super) fn load(&self, vfs: &dyn Vfs) -> Result<MasterKeyring> {
        Ok(MasterKeyring(self.secrets(vfs)?.iter().map(LoadedMasterKey::new).collect()))
    }

    /// Errors never contain the keys, nor a text that may be a mistyped key.
    fn secrets(&self, vfs: &dyn Vfs) -> Result<Vec<SecretKeyBytes>> {
        match &self.0 {
            MasterKeySource::Secrets(secrets) => Ok(secrets.clone()),
            MasterKeySource::File(path) => read_keys(vfs, path),
            MasterKeySource::Command(command) => {
                let command_output = Zeroizing::new(command.run_subcommand("master")?);
                let text = std::str::from_utf8(&command_output).unwrap_or_default();
                parse_keys(text).ok_or_else(|| {
                    let detail = "the output is not the base64 of 32 bytes";
                    Error::invalid(format!("{command} master: {detail}"))
                })
            }
        }
    }
}

/// Reads keys that are separated by white space. Returns `None` if there is none, or if one is invalid.
fn parse_keys(text: &str) -> Option<Vec<SecretKeyBytes>> {
    let parse_secret = |word: &str| {
        let bytes = Zeroizing::new(STANDARD.decode(word).ok()?);
        let mut secret = SecretKeyBytes::default();
        *secret.bytes_mut() = <[u8; KEY_BYTES]>::try_from(&bytes[..]).ok()?;
        Some(secret)
    };
    let secrets =
        text.split_whitespace().map(parse_secret).collect::<Option<Vec<SecretKeyBytes>>>()?;
    (!secrets.is_empty()).then_some(secrets)
}

fn read_keys(vfs: &dyn Vfs, path: &Path) -> Result<Vec<SecretKeyBytes>> {
    let read = || {
        let file = vfs.open(path, FileAccess::Read)?;
        let mut bytes = Zeroizing::new(vec![0; file.size()?.min(FILE_BYTES_MAX) as usize]);
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    };
    let bytes = read().map_err(|error: std::io::Error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => {
            Error::invalid(
                "the master key is neither the base64 of 32 bytes nor the name of an existing file",
            )
        }
        // The database itself is not affected. An error of its own files would disable all writes.
        _ => {
            let path = path.display();
            Error::invalid(format!("the master key in {path} cannot be read: {error}"))
        }
    })?;
    let text = crate::text::decode_text(&bytes).unwrap_or_default();
    parse_keys(&text).ok_or_else(|| {
        // Each key ends with the only `=` in it.
        let has_keys_on_one_line = parse_keys(&Zeroizing::new(text.replace('=', "= "))).is_some();
        let path = path.display();
        let detail = match has_keys_on_one_line {
            true => format!(
                "{path} has two master keys on one line, because a key was added to a file without a final line break; \
                 insert a line break after each `=`"
            ),
            false => format!("{path} does not contain the base64 of 32 bytes"),
        };
        Error::invalid(detail)
    })
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::disk::simulated::SimDisk;
    use crate::error::Code;

    #[test]
    fn a_master_key_comes_from_its_text_or_from_a_file() {
        let disk = SimDisk::new();
        let text = MasterKey::generate();
        disk.write_file("key", format!("{}\n", *text));
        let newest_id = |key: MasterKey| key.load(&disk).map(|keys| keys.newest().id.clone());
        assert_eq!(
            newest_id(MasterKey::new(&text)).unwrap(),
            newest_id(MasterKey::new("key")).unwrap()
        );
        assert_ne!(
            newest_id(MasterKey::new(&text)).unwrap(),
            newest_id(MasterKey::new(&MasterKey::generate())).unwrap()
        );
        disk.write_file("short", &text[..40]);
        let error = newest_id(MasterKey::new("short")).unwrap_err();
        assert!(error.detail().contains("short does not contain"), "{error}");
    }

    #[test]
    fn a_source_can_contain_several_keys_and_the_last_one_is_the_newest() {
        let disk = SimDisk::new();
        let texts = [(); 3].map(|()| MasterKey::generate());
        let newest_id = |text: &str| MasterKey::new(text).load(&disk).unwrap().newest().id.clone();
        disk.write_file("keys", format!("{}\n{}\n", *texts[0], *texts[1]));
        for source in ["keys".to_owned(), format!("{} {}", *texts[0], *texts[1])] {
            let keyring = MasterKey::new(&source).load(&disk).unwrap();
            assert_eq!(keyring.newest().id, newest_id(&texts[1]));
            assert!(keyring.find(&newest_id(&texts[0])).is_some());
            assert!(keyring.find(&newest_id(&texts[2])).is_none());
        }
        disk.write_file("keys", format!("{}\n{}", *texts[0], &texts[1][1..]));
        assert!(MasterKey::new("keys").load(&disk).is_err(), "one of them is incomplete");
    }

    #[test]
    fn a_file_that_cannot_be_read_is_named() {
        let disk = SimDisk::new();
        disk.write_file("keys/key", "");
        let error = MasterKey::file("keys").load(&disk).map(|_| ()).unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.detail().contains("in keys cannot be read"), "{error}");
    }

    #[test]
    fn a_mistyped_key_is_not_repeated_in_the_error() {
        let text = MasterKey::generate();
        let mistyped = MasterKey::new(&text[1..]);
        let error = mistyped.load(&SimDisk::new()).map(|_| ()).unwrap_err();
        assert!(!error.to_string().contains(&text[1..]), "{error}");
    }
}
