//! The service with the objects of an archive, as its administrator sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blockdb::internals::archive::memory::MemoryStores;
use blockdb::internals::archive::{OWNER_FOLDER, ObjectStoreFactory};
use blockdb::internals::disk::encryption::{EncryptedVfs, WrappedKey};
use blockdb::internals::disk::fields::Field;
use blockdb::internals::disk::simulated::SimDisk;
use bytes::Bytes;

use crate::outcome::{Failure, Outcome};

/// The places that settings can name.
pub const PLACES: [&str; 2] = ["s3://old/one", "s3://old/two"];
/// The folder of [`Bucket::own_files`].
pub const OBJECTS: &str = "/objects";

/// A bucket. Clones share its content.
#[derive(Clone, Default)]
pub struct Bucket {
    pub service: MemoryStores,
    /// The folders of the databases that were given up. Erasures do not reach them.
    given_up: BTreeSet<String>,
}

/// The content of a bucket at one moment, by addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    pub objects: BTreeMap<String, Bytes>,
    /// Versions of deleted objects, and files of interrupted writes.
    pub remains: BTreeMap<String, Bytes>,
}

/// The folder of the database in an address. It follows the place.
pub fn folder_of(address: &str) -> &str {
    address.split('/').nth(4).expect("each object is in the folder of a database")
}

impl Content {
    /// Keeps the entries whose addresses are `wanted`.
    pub fn retain(&mut self, wanted: impl Fn(&str) -> bool) {
        self.objects.retain(|address, _| wanted(address));
        self.remains.retain(|address, _| wanted(address));
    }

    /// The addresses of all entries.
    pub fn addresses(&self) -> Vec<&String> {
        self.objects.keys().chain(self.remains.keys()).collect()
    }

    /// The folders of all databases.
    pub fn folders(&self) -> BTreeSet<String> {
        self.addresses().into_iter().map(|address| folder_of(address).to_owned()).collect()
    }
}

impl Bucket {
    /// Another bucket with `content`, for a database that is about to be restored.
    pub fn inherited(content: Content) -> Bucket {
        let bucket = Bucket { given_up: content.folders(), ..Bucket::default() };
        bucket.replace(content);
        bucket
    }

    /// Another bucket with the same content.
    pub fn copied(&self) -> Bucket {
        Bucket { given_up: self.given_up.clone(), ..Bucket::inherited(self.content()) }
    }

    pub fn stores(&self) -> Arc<dyn ObjectStoreFactory> {
        Arc::new(self.service.clone())
    }

    pub fn content(&self) -> Content {
        let held = self.service.state();
        Content { objects: held.objects.clone(), remains: held.leftovers.clone() }
    }

    pub fn replace(&self, content: Content) {
        let mut held = self.service.state();
        held.objects = content.objects;
        held.leftovers = content.remains;
    }

    /// The content without markers, and without the folders that were given up.
    pub fn own(&self) -> Content {
        let mut content = self.content();
        let markers = format!("/{OWNER_FOLDER}/");
        content.retain(|it| !self.given_up.contains(folder_of(it)) && !it.contains(&markers));
        content
    }

    /// The folders that were given up, and still exist.
    pub fn given_up(&self) -> BTreeSet<String> {
        &self.given_up & &self.content().folders()
    }

    /// A disk with a file in [`OBJECTS`] for each entry of [`Bucket::own`]. With `encryption`, they are decrypted.
    pub fn own_files(&self, encryption: Option<&EncryptedVfs>) -> Outcome<SimDisk> {
        let Content { objects, remains } = self.own();
        let disk = SimDisk::new();
        for (kind, entries) in [("object", objects), ("remains", remains)] {
            for (address, bytes) in entries {
                let plain = match encryption {
                    Some(encryption) => decrypted(&address, &bytes, encryption)?,
                    None => bytes.to_vec(),
                };
                disk.write_file(
                    format!("{OBJECTS}/{kind}_{}", address.replace(['/', ':'], "_")),
                    plain,
                );
            }
        }
        Ok(disk)
    }
}

/// The chunks of an object, as docs/internals/format/archive.md describes them.
fn decrypted(address: &str, mut object: &[u8], encryption: &EncryptedVfs) -> Outcome<Vec<u8>> {
    let malformed = || Failure(format!("{address} is malformed"));
    let (_, wrapped) = <([u8; 8], Option<WrappedKey>)>::take(&mut object).ok_or_else(malformed)?;
    let Some(wrapped) = wrapped else { return Ok(object.to_vec()) };
    let Some(key) = encryption.open_backup_key(&wrapped)? else {
        // A purged object has no documents, so it keeps its key.
        return match address.ends_with(".purged") {
            true => Ok(Vec::new()),
            false => Err(Failure(format!("{address} needs a master key that was removed"))),
        };
    };
    let mut plain = Vec::new();
    while !object.is_empty() {
        let chunk = <Bytes as Field>::take(&mut object).and_then(|chunk| key.decrypt(&chunk));
        plain.extend(chunk.ok_or_else(malformed)?);
    }
    Ok(plain)
}
