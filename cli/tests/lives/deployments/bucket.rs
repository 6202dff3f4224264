//! The service with the objects of an archive, as its administrator sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blockdb::internals::archive::memory::MemoryStores;
use blockdb::internals::archive::{OWNER_FOLDER, ObjectStoreFactory};
use blockdb::internals::disk::encryption::{EncryptedVfs, WrappedKey};
use blockdb::internals::disk::fields::BinaryField;
use blockdb::internals::disk::simulated::SimDisk;
use bytes::Bytes;

use crate::check_result::{CheckResult, Failure};

/// The object stores that settings can name.
pub const STORE_URLS: [&str; 2] = ["s3://old/one", "s3://old/two"];
/// The folder of [`Bucket::active_files`].
pub const OBJECTS_FOLDER: &str = "/objects";

/// A bucket. Clones share its content.
#[derive(Clone, Default)]
pub struct Bucket {
    pub object_stores: MemoryStores,
    /// The folders of the databases that were given up. Erasures do not reach them.
    abandoned_folders: BTreeSet<String>,
}

/// The content of a bucket at one moment, by addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketContent {
    pub objects: BTreeMap<String, Bytes>,
    /// Versions of deleted objects, and files of interrupted writes.
    pub leftovers: BTreeMap<String, Bytes>,
}

/// The folder of the database in an address. It follows the URL of the object store.
pub fn database_folder_of(address: &str) -> &str {
    address.split('/').nth(4).expect("each object is in the folder of a database")
}

impl BucketContent {
    /// Keeps the entries whose addresses satisfy `predicate`.
    pub fn retain(&mut self, predicate: impl Fn(&str) -> bool) {
        self.objects.retain(|address, _| predicate(address));
        self.leftovers.retain(|address, _| predicate(address));
    }

    /// The addresses of all entries.
    pub fn addresses(&self) -> Vec<&String> {
        self.objects.keys().chain(self.leftovers.keys()).collect()
    }

    /// The folders of all databases.
    pub fn folders(&self) -> BTreeSet<String> {
        self.addresses().into_iter().map(|address| database_folder_of(address).to_owned()).collect()
    }
}

impl Bucket {
    /// Another bucket with `content`, for a database that is about to be restored.
    pub fn with_content_for_restore(content: BucketContent) -> Bucket {
        let bucket = Bucket { abandoned_folders: content.folders(), ..Bucket::default() };
        bucket.set_content(content);
        bucket
    }

    /// Another bucket with the same content.
    pub fn deep_copy(&self) -> Bucket {
        Bucket {
            abandoned_folders: self.abandoned_folders.clone(),
            ..Bucket::with_content_for_restore(self.content())
        }
    }

    pub fn store_factory(&self) -> Arc<dyn ObjectStoreFactory> {
        Arc::new(self.object_stores.clone())
    }

    pub fn content(&self) -> BucketContent {
        let state = self.object_stores.state();
        BucketContent { objects: state.objects.clone(), leftovers: state.leftover_data.clone() }
    }

    pub fn set_content(&self, content: BucketContent) {
        let mut state = self.object_stores.state();
        state.objects = content.objects;
        state.leftover_data = content.leftovers;
    }

    /// The content without the marker objects that name an archive's owner, and without the folders that were
    /// given up.
    pub fn active_content(&self) -> BucketContent {
        let mut content = self.content();
        let marker_path_part = format!("/{OWNER_FOLDER}/");
        content.retain(|it| {
            !self.abandoned_folders.contains(database_folder_of(it))
                && !it.contains(&marker_path_part)
        });
        content
    }

    /// The folders that were given up, and still exist.
    pub fn existing_abandoned_folders(&self) -> BTreeSet<String> {
        &self.abandoned_folders & &self.content().folders()
    }

    /// A disk with a file in [`OBJECTS_FOLDER`] for each entry of [`Bucket::active_content`]. With `encryption`, they are decrypted.
    pub fn active_files(&self, encryption: Option<&EncryptedVfs>) -> CheckResult<SimDisk> {
        let BucketContent { objects, leftovers } = self.active_content();
        let disk = SimDisk::new();
        for (kind, entries) in [("object", objects), ("remains", leftovers)] {
            for (address, bytes) in entries {
                let plaintext = match encryption {
                    Some(encryption) => decrypt_object(&address, &bytes, encryption)?,
                    None => bytes.to_vec(),
                };
                disk.write_file(
                    format!("{OBJECTS_FOLDER}/{kind}_{}", address.replace(['/', ':'], "_")),
                    plaintext,
                );
            }
        }
        Ok(disk)
    }
}

/// The chunks of an object, as docs/internals/format/archive.md describes them.
fn decrypt_object(
    address: &str,
    mut object: &[u8],
    encryption: &EncryptedVfs,
) -> CheckResult<Vec<u8>> {
    let malformed = || Failure(format!("{address} is malformed"));
    let (_, wrapped_key) =
        <([u8; 8], Option<WrappedKey>)>::decode_from(&mut object).ok_or_else(malformed)?;
    let Some(wrapped_key) = wrapped_key else { return Ok(object.to_vec()) };
    let Some(key) = encryption.open_backup_key(&wrapped_key)? else {
        // A purged object has no documents, so it keeps its key.
        return match address.ends_with(".purged") {
            true => Ok(Vec::new()),
            false => Err(Failure(format!("{address} needs a master key that was removed"))),
        };
    };
    let mut plaintext = Vec::new();
    while !object.is_empty() {
        let chunk =
            <Bytes as BinaryField>::decode_from(&mut object).and_then(|chunk| key.decrypt(&chunk));
        plaintext.extend(chunk.ok_or_else(malformed)?);
    }
    Ok(plaintext)
}
