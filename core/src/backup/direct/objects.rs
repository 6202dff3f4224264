//! The objects of a direct backup: values that are compressed, encrypted, and named by their hash. The head
//! of a backup is its beginning, from which a reader finds all objects.

use std::path::PathBuf;

use bytes::Bytes;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::{BackupBucket, BackupHead};
use crate::disk::compression::Compression;
use crate::disk::encryption::BackupKey;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::error::{Code, Error, Result};
use crate::host::{Host, Random};
use crate::text::hex;

/// LZ4 cannot shorten anything by more than this factor.
const DECOMPRESSION_RATIO_MAX: u64 = 256;

/// An object in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    /// Its name, which ends with `/` and the SHA-256 of its content. For a copy from the archive, that of its name
    /// there.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

impl_binary_field!(StoredObject { name, bytes });

/// Makes the objects of one attempt.
#[derive(Clone, Debug)]
pub struct ObjectPacker {
    /// The beginning of their names.
    pub prefix: String,
    pub key: Option<BackupKey>,
}

impl_binary_field!(ObjectPacker { prefix, key });

/// The SHA-256 of `bytes` in hexadecimal digits.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(digest(&SHA256, bytes).as_ref())
}

impl ObjectPacker {
    /// Returns the object for `value`, and its content.
    pub fn pack(&self, random: &dyn Random, value: &impl BinaryField) -> (StoredObject, Bytes) {
        let content = self.encode(random, value);
        let name = format!("{}/{}", self.prefix, sha256_hex(&content));
        (StoredObject { name, bytes: content.len() as u64 }, content.into())
    }

    /// Stores the object for `value`.
    pub fn store(
        &self,
        host: &Host,
        bucket: &dyn BackupBucket,
        value: &impl BinaryField,
    ) -> Result<StoredObject> {
        let (object, content) = self.pack(&*host.random, value);
        bucket.put(vec![(object.name.clone(), content)]).map(|()| object)
    }

    /// Compresses and encrypts `value`.
    pub fn encode(&self, random: &dyn Random, value: &impl BinaryField) -> Vec<u8> {
        let mut raw = Vec::new();
        let mut packed = vec![0];
        value.encode_to(&mut raw);
        (raw.len() as u64).encode_to(&mut packed);
        let codec = Compression::Lz4.compress(&raw, &mut packed);
        packed[0] = codec as u8;
        match &self.key {
            Some(key) => key.encrypt(random, packed),
            None => packed,
        }
    }
}

/// Reads the objects of one backup.
#[derive(Debug)]
pub struct ObjectUnpacker<'a> {
    pub bucket: &'a dyn BackupBucket,
    /// The newest backup when the reading began. `None` if its objects cannot be deleted meanwhile, or if this fails
    /// anyway.
    newest_head: Option<&'a BackupHead>,
    pub key: Option<BackupKey>,
}

impl<'a> ObjectUnpacker<'a> {
    /// Opens the key of the backup `head`. If it `is_newest`, a missing object is only a fault while no other one has
    /// replaced it.
    pub fn new(
        host: &Host,
        bucket: &'a dyn BackupBucket,
        head: &'a BackupHead,
        is_newest: bool,
    ) -> Result<Self> {
        let newest_head = is_newest.then_some(head);
        let Some(wrapped_key) = &head.key else {
            return Ok(ObjectUnpacker { bucket, newest_head, key: None });
        };
        let unwrapped_key =
            host.vfs.encryption().map(|it| it.open_backup_key(wrapped_key)).transpose()?;
        let key = unwrapped_key.flatten().ok_or_else(|| {
            Error::invalid(format!(
                "the backup in {} is encrypted with the master key {}, which is missing here; set the environment variable \
                 BLOCKDB_MASTER_KEY to a file with this key, or add it before the current one in the file of keys",
                bucket.address(),
                wrapped_key.master_key_id
            ))
        })?;
        Ok(ObjectUnpacker { bucket, newest_head, key: Some(key) })
    }

    /// Reads objects with this key, which no other backup deletes meanwhile.
    pub fn with_key(bucket: &'a dyn BackupBucket, key: Option<BackupKey>) -> Self {
        ObjectUnpacker { bucket, newest_head: None, key }
    }

    /// Returns the value of one object.
    pub fn read<T: BinaryField>(&self, object: &StoredObject) -> Result<T> {
        let content = self.bucket.get(&[&object.name])?.pop().flatten();
        self.unpack(object, content)
    }

    /// Returns the value of an object whose content was received.
    pub fn unpack<T: BinaryField>(
        &self,
        object: &StoredObject,
        content: Option<Bytes>,
    ) -> Result<T> {
        let sha256 = object.name.rsplit('/').next().unwrap_or_default();
        self.decode(object, self.check_hash(object, sha256, content)?)
    }

    /// Reverses [`ObjectPacker::encode`].
    pub fn decode<T: BinaryField>(&self, object: &StoredObject, content: Bytes) -> Result<T> {
        let path = self.path(object);
        let corruption_error = |detail: &str| Error::corrupt(&path, 0, detail);
        let packed = match &self.key {
            Some(key) => {
                key.decrypt(&content).ok_or_else(|| corruption_error("it has another key"))?
            }
            None => content.into(),
        };
        let malformed_error = || corruption_error("the content is malformed");
        let mut rest = &packed[..];
        let (codec, uncompressed_len) =
            <(u8, u64)>::decode_from(&mut rest).ok_or_else(malformed_error)?;
        let codec = Compression::from_number(codec);
        let codec =
            codec.filter(|_| uncompressed_len <= DECOMPRESSION_RATIO_MAX * rest.len() as u64);
        let raw = codec.ok_or_else(malformed_error)?.decompress(
            rest,
            uncompressed_len as usize,
            &path,
            0,
        )?;
        let mut rest = &raw[..];
        T::decode_from(&mut rest).filter(|_| rest.is_empty()).ok_or_else(malformed_error)
    }

    /// Returns the received `content` of an object, if it has the hash `sha256`.
    pub fn check_hash(
        &self,
        object: &StoredObject,
        sha256: &str,
        content: Option<Bytes>,
    ) -> Result<Bytes> {
        match content {
            Some(content) if sha256_hex(&content) == sha256 => Ok(content),
            Some(_) => {
                Err(Error::corrupt(&self.path(object), 0, "the content differs from its hash"))
            }
            None => {
                self.check_not_replaced()?;
                Err(Error::corrupt(&self.path(object), 0, "the object is missing"))
            }
        }
    }

    /// The address of an object, for errors.
    pub fn path(&self, object: &StoredObject) -> PathBuf {
        format!("{}/{}", self.bucket.address(), object.name).into()
    }

    /// Fails with `unavailable` if this has read the newest backup, and there is a later one now. A backup deletes objects only
    /// after its head is stored.
    pub fn check_not_replaced(&self) -> Result<()> {
        match self.newest_head {
            Some(known_head) if self.bucket.head()? != *known_head => Err(Error::new(
                Code::Unavailable,
                format!("{}: a new backup has replaced this one; try again", self.bucket.address()),
            )),
            _ => Ok(()),
        }
    }
}
