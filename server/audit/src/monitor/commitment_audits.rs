//! Handles the audits of map commitments, which messages call statements. An invalid commitment raises an alarm, an
//! unchecked one is reported, and a valid one is signed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use blockdb::proof::answer::AuditedCommitment;
use blockdb::proof::{Hash, KeyKind, SigningKey};
use blockdb::unstable::backups::MapAuditResult;
use blockdb::unstable::system::{
    FileAccess, FileReadPermission, FileReplacement, Host, if_exists, read_if_exists, replace_file,
};
use blockdb::{Error, Result};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::journal::{Finding, FindingKind, Severity};
use super::{Monitor, MonitorLogLevel, MonitorOptions};

/// The files in the monitor's folder: the secret key, the public key, the signed notes, and the newest valid
/// commitments.
const SECRET_KEY_FILE: &str = "auditor.secret";
const PUBLIC_KEY_FILE: &str = "audits.key";
const SIGNATURES_FILE: &str = "audits";
const LAST_AUDITED_FILE: &str = "audited.json";

/// A key has about 400 bytes at most.
const KEY_BYTES_MAX: usize = 4 << 10;

/// The newest valid commitment of a collection. An idle collection makes no further one. So a monitor that gets a key
/// later, or has lost its signed notes, must still sign this one.
#[derive(Serialize, Deserialize)]
struct LastAudited {
    seq: u64,
    leaf_hash: Hash,
    /// The number of leaves that the commitment covers. `root` is their root.
    end: u64,
    root: Hash,
    is_signed: bool,
}

/// Signs the commitments that the monitor has found valid, and stores the signatures in its folder.
pub struct AuditSigner {
    key: Option<SigningKey>,
    folder: PathBuf,
    last_audited: BTreeMap<String, LastAudited>,
    /// The collections for which the monitor has already warned that it does not audit their commitments.
    warned_unaudited: BTreeSet<String>,
}

impl AuditSigner {
    /// Reads the key that the options name, or creates it. The caller has the lock of the folder.
    pub fn open(host: &Host, options: &MonitorOptions) -> Result<AuditSigner> {
        let folder = options.folder.clone();
        let path = options.folder.join(LAST_AUDITED_FILE);
        let stored = read_if_exists(&*host.vfs, &path, usize::MAX)?
            .map(|bytes| serde_json::from_slice(&bytes));
        let last_audited = stored.transpose().map_err(|error| {
            Error::corrupt(
                &path,
                0,
                format!(
                    "{error}; delete this file, which only lets a later key sign earlier statements"
                ),
            )
        })?;
        let mut signer = AuditSigner {
            key: None,
            folder,
            last_audited: last_audited.unwrap_or_default(),
            warned_unaudited: BTreeSet::new(),
        };
        if let Some(name) = &options.sign_as {
            if options.backup_folder.is_none() {
                return Err(Error::invalid(
                    "a monitor signs only what it has audited, and an audit needs a copy",
                ));
            }
            let key = signer.load_or_create_key(host, name)?;
            signer.write_public_key(host, &key)?;
            let has_notes = read_if_exists(&*host.vfs, &signer.folder.join(SIGNATURES_FILE), 1)?
                .is_some_and(|it| !it.is_empty());
            let unsigned = signer.last_audited.values().filter(|it| !(it.is_signed && has_notes));
            let notes = unsigned.map(|&LastAudited { seq, leaf_hash, end, root, .. }| {
                // `map: None` means that all maps of the commitment are valid, and not only one.
                AuditedCommitment { seq, leaf_hash, end, root, map: None }.sign(&key)
            });
            signer.append_signatures(host, &notes.collect::<Result<String>>()?)?;
            signer.last_audited.values_mut().for_each(|it| it.is_signed = true);
            signer.key = Some(key);
            signer.store(host)?;
        }
        Ok(signer)
    }

    /// Writes the public key, without replacing a file that has other content.
    fn write_public_key(&self, host: &Host, key: &SigningKey) -> Result<()> {
        let line = format!("{}\n", key.verifier());
        let path = self.folder.join(PUBLIC_KEY_FILE);
        match read_if_exists(&*host.vfs, &path, KEY_BYTES_MAX)? {
            None => replace_file(&*host.vfs, &path, line.as_bytes()),
            Some(existing) if existing == line.as_bytes() => Ok(()),
            Some(_) => Err(Error::invalid(format!(
                "{} is not the public key of this monitor, and is not overwritten; move it away",
                path.display()
            ))),
        }
    }

    fn load_or_create_key(&self, host: &Host, name: &str) -> Result<SigningKey> {
        let path = self.folder.join(SECRET_KEY_FILE);
        let Some(bytes) = read_if_exists(&*host.vfs, &path, KEY_BYTES_MAX)?.map(Zeroizing::new)
        else {
            let mut seed = Zeroizing::new([0_u8; 32]);
            host.random.fill_snapshot_safe(seed.as_mut_slice());
            let key = SigningKey::from_seed(name, KeyKind::Log, &seed)?;
            let line = Zeroizing::new([key.to_text().as_bytes(), b"\n"].concat());
            return FileReplacement::new(&path)
                .readable_by(FileReadPermission::Owner)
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
    fn sign(
        &mut self,
        host: &Host,
        collection: &str,
        valid_commitments: &[AuditedCommitment],
    ) -> Result<()> {
        if let Some(key) = self.key.as_ref().filter(|_| !valid_commitments.is_empty()) {
            self.append_signatures(
                host,
                &valid_commitments.iter().map(|it| it.sign(key)).collect::<Result<String>>()?,
            )?;
        }
        let last_of_all_maps = valid_commitments.iter().rfind(|it| it.map.is_none());
        let Some(&AuditedCommitment { seq, leaf_hash, end, root, .. }) = last_of_all_maps else {
            return Ok(());
        };
        self.last_audited.insert(
            collection.to_owned(),
            LastAudited { seq, leaf_hash, end, root, is_signed: self.key.is_some() },
        );
        self.store(host)
    }

    fn store(&self, host: &Host) -> Result<()> {
        let json =
            serde_json::to_vec(&self.last_audited).expect("texts and numbers always serialize");
        replace_file(&*host.vfs, &self.folder.join(LAST_AUDITED_FILE), &json)
    }

    fn append_signatures(&self, host: &Host, text: &str) -> Result<()> {
        let path = self.folder.join(SIGNATURES_FILE);
        let append = || {
            let file = if_exists(host.vfs.open(&path, FileAccess::ReadWrite))?;
            let file = file.map_or_else(|| host.vfs.create(&path, false), Ok)?;
            file.write_all_at(text.as_bytes(), file.size()?)?;
            file.sync_data()
        };
        append().map_err(|error| Error::storage("write", &path, error))
    }
}

impl Monitor {
    /// Raises alarms, warns or signs, according to the `findings` about the new commitments of a collection.
    pub(super) fn handle_audit_findings(
        &mut self,
        collection: &str,
        findings: &[MapAuditResult],
    ) -> Result<()> {
        let mut valid_commitments = Vec::new();
        let mut invalid = Vec::new();
        let mut unchecked = Vec::new();
        for finding in findings {
            match finding {
                MapAuditResult::Valid(audited) => valid_commitments.push(*audited),
                MapAuditResult::Invalid(seq, reason) => invalid.push((*seq, reason)),
                MapAuditResult::Unchecked(seq, reason) => unchecked.push((*seq, reason)),
            }
        }
        let now_us = self.state_store.now_us();
        let describe = |problems: &[(u64, &String)], problem: &str| {
            let (seq, reason) = problems.first()?;
            let more_suffix = if problems.len() > 1 {
                format!(", like {} later ones", problems.len() - 1)
            } else {
                String::new()
            };
            Some(format!(
                "the statement at seq {seq} {problem}{more_suffix}, so its proven results can be incomplete: {reason}"
            ))
        };
        let subject = self.state_store.state.failure_subject(collection);
        let finding = |kind, severity, problems: &[(u64, &String)], problem| {
            let id = format!("statement {subject} {}", problems.first()?.0);
            Some(Finding::new(kind, severity, &subject, id, &describe(problems, problem)?))
        };
        let invalid = finding(FindingKind::Contradiction, Severity::Failure, &invalid, "is false");
        // An erasure soon after a statement causes this, so it needs no acceptance.
        let skipped =
            finding(FindingKind::Unchecked, Severity::Note, &unchecked, "was not checked");
        if let Some(skipped) = &skipped {
            let seqs: Vec<u64> = unchecked.iter().map(|(seq, _)| *seq).collect();
            let detail = skipped.detail().to_owned();
            self.state_store.state.record_unchecked(collection, &seqs, detail, now_us);
            let is_required = true;
            self.report_unproven("completeness", skipped.text.clone(), is_required);
        }
        self.record(invalid.into_iter().chain(skipped).collect())?;
        self.audit_signer.sign(&self.state_store.host, collection, &valid_commitments)?;
        valid_commitments.retain(|it| it.map.is_none());
        if !valid_commitments.is_empty() {
            self.log(
                MonitorLogLevel::Info,
                &format!(
                    "{collection}: {} new statements are audited, and they are right",
                    valid_commitments.len()
                ),
            );
        }
        Ok(())
    }

    /// Warns once that the commitments of a collection are not audited.
    pub(super) fn warn_unaudited(&mut self, collection: String) {
        let text = format!(
            "{collection}: its statements are not audited, so its proven results can be incomplete; an audit needs --copy"
        );
        if self.audit_signer.warned_unaudited.insert(collection) {
            self.report_unproven("completeness", text, false);
        }
    }
}
