//! Handles the audits of map commitments, which messages call statements. An invalid commitment raises an alarm, an
//! unchecked one is reported, and a valid one is signed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use blockdb::hosting::backups::Finding;
use blockdb::hosting::system::{
    Access, Host, Readers, Replacement, found, read_found, replace_file,
};
use blockdb::proof::answer::Audited;
use blockdb::proof::{Hash, KeyKind, SigningKey};
use blockdb::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Level, Monitor, MonitorOptions};

/// The files in the monitor's folder: the secret key, the public key, the signed notes, and the newest valid
/// commitments.
const SECRET: &str = "auditor.secret";
const PUBLIC: &str = "audits.key";
const NOTES: &str = "audits";
const NEWEST: &str = "audited.json";
/// Scripts can expect the public key under this name too. Auditors also give it to their own file, so it is never replaced.
const PUBLIC_ALIAS: &str = "auditor.key";

/// A key has about 400 bytes at most.
const KEY_BYTES_MAX: usize = 4 << 10;

/// The newest valid commitment of a collection. An idle collection makes no further one. So a monitor that gets a key
/// later, or has lost its signed notes, must still sign this one.
#[derive(Serialize, Deserialize)]
struct Newest {
    seq: u64,
    leaf_hash: Hash,
    end: u64,
    root: Hash,
    is_signed: bool,
}

/// Signs the commitments that the monitor has found valid, and stores the signatures in its folder.
pub struct Audits {
    key: Option<SigningKey>,
    folder: PathBuf,
    newest: BTreeMap<String, Newest>,
    /// The collections for which the monitor has already warned that it does not audit their commitments.
    unaudited: BTreeSet<String>,
}

impl Audits {
    /// Reads the key that the options name, or creates it. The caller has the lock of the folder.
    pub fn open(host: &Host, options: &MonitorOptions) -> Result<Audits> {
        let folder = options.folder.clone();
        let path = options.folder.join(NEWEST);
        let stored =
            read_found(&*host.vfs, &path, usize::MAX)?.map(|bytes| serde_json::from_slice(&bytes));
        let newest = stored.transpose().map_err(|error| {
            Error::corrupt(
                &path,
                0,
                format!(
                    "{error}; delete this file, which only lets a later key sign earlier statements"
                ),
            )
        })?;
        let mut audits = Audits {
            key: None,
            folder,
            newest: newest.unwrap_or_default(),
            unaudited: BTreeSet::new(),
        };
        if let Some(name) = &options.sign_as {
            if options.copy.is_none() {
                return Err(Error::invalid(
                    "a monitor signs only what it has audited, and an audit needs a copy",
                ));
            }
            let key = audits.key_of(host, name)?;
            audits.publish(host, &key)?;
            let has_notes = read_found(&*host.vfs, &audits.folder.join(NOTES), 1)?
                .is_some_and(|it| !it.is_empty());
            let due = audits.newest.values().filter(|it| !(it.is_signed && has_notes));
            let notes = due.map(|&Newest { seq, leaf_hash, end, root, .. }| {
                Audited { seq, leaf_hash, end, root, map: None }.sign(&key)
            });
            audits.append(host, &notes.collect::<Result<String>>()?)?;
            audits.newest.values_mut().for_each(|it| it.is_signed = true);
            audits.key = Some(key);
            audits.store(host)?;
        }
        Ok(audits)
    }

    /// Writes the public key, without replacing a file that has other content.
    fn publish(&self, host: &Host, key: &SigningKey) -> Result<()> {
        let line = format!("{}\n", key.verifier());
        for name in [PUBLIC, PUBLIC_ALIAS] {
            let path = self.folder.join(name);
            match read_found(&*host.vfs, &path, KEY_BYTES_MAX)? {
                None => replace_file(&*host.vfs, &path, line.as_bytes())?,
                Some(other) if name == PUBLIC && other != line.as_bytes() => {
                    return Err(Error::invalid(format!(
                        "{} is not the public key of this monitor, and is not overwritten; move it away",
                        path.display()
                    )));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn key_of(&self, host: &Host, name: &str) -> Result<SigningKey> {
        let path = self.folder.join(SECRET);
        let Some(bytes) = read_found(&*host.vfs, &path, KEY_BYTES_MAX)?.map(Zeroizing::new) else {
            let mut seed = Zeroizing::new([0_u8; 32]);
            host.random.fill_unique(seed.as_mut_slice());
            let key = SigningKey::from_seed(name, KeyKind::Log, &seed)?;
            let line = Zeroizing::new([key.to_text().as_bytes(), b"\n"].concat());
            return Replacement::of(&path)
                .readers(Readers::Owner)
                .write(&*host.vfs, &line)
                .map(|()| key);
        };
        // The error of the parser contains no part of the secret.
        let key = SigningKey::parse(&String::from_utf8_lossy(&bytes));
        match key.map_err(|error| Error::corrupt(&path, 0, error.detail().to_owned()))? {
            key if key.name() == name => Ok(key),
            key => Err(Error::invalid(format!(
                "this monitor signs as {:?}; for another name, use a new folder",
                key.name()
            ))),
        }
    }

    /// Signs the commitments, if the monitor has a key. Stores the last one that was audited for all its maps.
    fn sign(&mut self, host: &Host, collection: &str, right: &[Audited]) -> Result<()> {
        if let Some(key) = self.key.as_ref().filter(|_| !right.is_empty()) {
            self.append(host, &right.iter().map(|it| it.sign(key)).collect::<Result<String>>()?)?;
        }
        let whole = right.iter().rfind(|it| it.map.is_none());
        let Some(&Audited { seq, leaf_hash, end, root, .. }) = whole else { return Ok(()) };
        self.newest.insert(
            collection.to_owned(),
            Newest { seq, leaf_hash, end, root, is_signed: self.key.is_some() },
        );
        self.store(host)
    }

    fn store(&self, host: &Host) -> Result<()> {
        let json = serde_json::to_vec(&self.newest).expect("texts and numbers always serialize");
        replace_file(&*host.vfs, &self.folder.join(NEWEST), &json)
    }

    fn append(&self, host: &Host, text: &str) -> Result<()> {
        let path = self.folder.join(NOTES);
        let append = || {
            let file = found(host.vfs.open(&path, Access::ReadWrite))?;
            let file = file.map_or_else(|| host.vfs.create(&path, false), Ok)?;
            file.write_all_at(text.as_bytes(), file.size()?)?;
            file.sync_data()
        };
        append().map_err(|error| Error::storage("write", &path, error))
    }
}

impl Monitor {
    /// Raises alarms, warns or signs, according to the `findings` about the new commitments of a collection.
    pub(super) fn note_audit(&mut self, collection: &str, findings: &[Finding]) -> Result<()> {
        let mut right = Vec::new();
        let mut wrong = Vec::new();
        let mut unchecked = Vec::new();
        for finding in findings {
            match finding {
                Finding::Right(audited) => right.push(*audited),
                Finding::Wrong(seq, why) => wrong.push((*seq, why)),
                Finding::Unchecked(seq, why) => unchecked.push((*seq, why)),
            }
        }
        let now_us = self.memory.now_us();
        let state = &mut self.memory.state;
        let describe = |found: &[(u64, &String)], what: &str| {
            let (seq, why) = found.first()?;
            let more = if found.len() > 1 {
                format!(", like {} later ones", found.len() - 1)
            } else {
                String::new()
            };
            Some(format!(
                "the statement at seq {seq} {what}{more}, so its proven results can be incomplete: {why}"
            ))
        };
        let false_one = describe(&wrong, "is false");
        let unchecked_one = describe(&unchecked, "was not checked");
        let error = false_one.map(|detail| Error::new(Code::IntegrityViolation, detail));
        let raised = error
            .as_ref()
            .and_then(|error| state.note_contradiction(collection, error, &[], now_us));
        if let Some(detail) = &unchecked_one {
            let seqs: Vec<u64> = unchecked.iter().map(|(seq, _)| *seq).collect();
            state.note_unchecked(collection, &seqs, detail.clone(), now_us);
        }
        self.announce(raised.as_slice())?;
        // A log that has an open alarm gets no second one.
        let unannounced = error.filter(|_| raised.is_none()).map(|error| error.detail().to_owned());
        for detail in unannounced.into_iter().chain(unchecked_one) {
            self.note_open("completeness", format!("{collection}: {detail}"), true);
        }
        self.audits.sign(&self.memory.host, collection, &right)?;
        right.retain(|it| it.map.is_none());
        if !right.is_empty() {
            self.log(
                Level::Info,
                &format!(
                    "{collection}: {} new statements are audited, and they are right",
                    right.len()
                ),
            );
        }
        Ok(())
    }

    /// Warns once that the commitments of a collection are not audited.
    pub(super) fn note_unaudited(&mut self, collection: String) {
        let text = format!(
            "{collection}: its statements are not audited, so its proven results can be incomplete; an audit needs --copy"
        );
        if self.audits.unaudited.insert(collection) {
            self.note_open("completeness", text, false);
        }
    }
}
