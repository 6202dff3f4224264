//! The objects of a direct backup: values that are compressed, encrypted, and named by their hash.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Bucket, Head};
use crate::disk::compression::Compression;
use crate::disk::encryption::BackupKey;
use crate::disk::fields::{Field, fields};
use crate::error::{Code, Error, Result};
use crate::host::{Host, Random};
use crate::text::hex;

/// LZ4 cannot shorten anything by more than this factor.
const EXPANSION_MAX: u64 = 256;

/// An object in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    /// Its name, which ends with `/` and the SHA-256 of its content. For a copy from the archive, that of its name
    /// there.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

fields!(StoredObject { name, bytes });

/// Makes the objects of one attempt.
#[derive(Clone, Debug)]
pub struct Packer {
    /// The beginning of their names.
    pub prefix: String,
    pub key: Option<BackupKey>,
}

fields!(Packer { prefix, key });

/// The SHA-256 of `bytes` in hexadecimal digits.
pub fn digest(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes)[..])
}

impl Packer {
    /// Returns the object for `value`, and its content.
    pub fn pack(&self, random: &dyn Random, value: &impl Field) -> (StoredObject, Bytes) {
        let mut raw = Vec::new();
        let mut packed = vec![0];
        value.put(&mut raw);
        (raw.len() as u64).put(&mut packed);
        let codec = Compression::Lz4.compress(&raw, &mut packed);
        packed[0] = codec as u8;
        let content = match &self.key {
            Some(key) => key.encrypt(random, packed),
            None => packed,
        };
        let name = format!("{}/{}", self.prefix, digest(&content));
        (StoredObject { name, bytes: content.len() as u64 }, content.into())
    }
}

/// Reads the objects of one backup.
#[derive(Debug)]
pub struct Unpacker<'a> {
    bucket: &'a dyn Bucket,
    /// The newest backup when the reading began. `None` if its objects cannot be deleted meanwhile, or if this fails
    /// anyway.
    newest: Option<&'a Head>,
    pub key: Option<BackupKey>,
}

impl<'a> Unpacker<'a> {
    /// Opens the key of the backup `head`. If it `is_newest`, a missing object is only a fault while no other one has
    /// replaced it.
    pub fn new(
        host: &Host,
        bucket: &'a dyn Bucket,
        head: &'a Head,
        is_newest: bool,
    ) -> Result<Self> {
        let newest = is_newest.then_some(head);
        let Some(wrapped) = &head.key else { return Ok(Unpacker { bucket, newest, key: None }) };
        let opened = host.vfs.encryption().map(|it| it.open_backup_key(wrapped)).transpose()?;
        let key = opened.flatten().ok_or_else(|| {
            Error::invalid(format!(
                "the backup in {} is encrypted with the master key {}, which is missing here; set the environment variable \
                 BLOCKDB_MASTER_KEY to a file with this key, or add it before the current one in the file of keys",
                bucket.address(),
                wrapped.master
            ))
        })?;
        Ok(Unpacker { bucket, newest, key: Some(key) })
    }

    /// Reads objects with this key, which no other backup deletes meanwhile.
    pub fn with_key(bucket: &'a dyn Bucket, key: Option<BackupKey>) -> Self {
        Unpacker { bucket, newest: None, key }
    }

    /// Returns the value of one object.
    pub fn read<T: Field>(&self, object: &StoredObject) -> Result<T> {
        let content = self.bucket.get(&[&object.name])?.pop().flatten();
        self.unpack(object, content)
    }

    /// Returns the value of an object whose content was received.
    pub fn unpack<T: Field>(&self, object: &StoredObject, content: Option<Bytes>) -> Result<T> {
        let path = self.path(object);
        let damaged = |what: &str| Error::corrupt(&path, 0, what);
        let content =
            self.check(object, object.name.rsplit('/').next().unwrap_or_default(), content)?;
        let packed = match &self.key {
            Some(key) => key.decrypt(&content).ok_or_else(|| damaged("it has another key"))?,
            None => content.into(),
        };
        let malformed = || damaged("the content is malformed");
        let mut rest = &packed[..];
        let (codec, raw_bytes) = <(u8, u64)>::take(&mut rest).ok_or_else(malformed)?;
        let codec = Compression::from_number(codec);
        let codec = codec.filter(|_| raw_bytes <= EXPANSION_MAX * rest.len() as u64);
        let raw = codec.ok_or_else(malformed)?.decompress(rest, raw_bytes as usize, &path, 0)?;
        let mut rest = &raw[..];
        T::take(&mut rest).filter(|_| rest.is_empty()).ok_or_else(malformed)
    }

    /// Returns the received `content` of an object, if it has the hash `sha256`.
    pub fn check(
        &self,
        object: &StoredObject,
        sha256: &str,
        content: Option<Bytes>,
    ) -> Result<Bytes> {
        match content {
            Some(content) if digest(&content) == sha256 => Ok(content),
            Some(_) => {
                Err(Error::corrupt(&self.path(object), 0, "the content differs from its hash"))
            }
            None => Err(self.missing(&self.path(object))),
        }
    }

    /// The address of an object, for errors.
    pub fn path(&self, object: &StoredObject) -> PathBuf {
        format!("{}/{}", self.bucket.address(), object.name).into()
    }

    fn missing(&self, path: &Path) -> Error {
        // A backup deletes objects after its head is stored.
        match self.newest.map(|read| Ok(self.bucket.head()? != *read)) {
            None | Some(Ok(false)) => Error::corrupt(path, 0, "the object is missing"),
            Some(Ok(true)) => Error::new(
                Code::Unavailable,
                format!("{}: a new backup has replaced this one; try again", self.bucket.address()),
            ),
            Some(Err(error)) => error,
        }
    }
}
