//! Encodes the state of an [`ActivityMonitor`]: a magic text with the version, the series of an unused token, the
//! subjects with their series, and the CRC-32C of all before it. A series is its detector and its last incident.

use blockdb::hosting::system::Field;
use blockdb::{Code, Error, Result};

use super::{Incident, LastIncident, Measure, SUBJECTS_MAX, Subject, Watch, Watched};
use crate::detector::{Detector, Finding};

const MAGIC: &[u8] = b"BlockDB activity 1\n";

impl Watch {
    /// No saved state is longer.
    pub const BYTES_MAX: usize = (2 * SUBJECTS_MAX + 2) * (32 << 10);

    /// Returns all that was learned.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        self.unused.save(&mut out);
        for (subject, watched) in &self.subjects {
            let (kind, name) = match subject {
                Subject::Collection(name) => (0_u8, name.as_str()),
                Subject::Token(name) => (1, name.as_str()),
                Subject::Anonymous => (2, ""),
            };
            (kind, name.len() as u32).put(&mut out);
            out.extend_from_slice(name.as_bytes());
            watched.save(&mut out);
        }
        crc32c::crc32c(&out).put(&mut out);
        out
    }

    /// Reads the result of [`Watch::to_bytes`]. Fails with `corrupt` for other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Watch> {
        let invalid = |detail: &str| Error::new(Code::Corrupt, detail);
        let checked = bytes.split_last_chunk().filter(|(content, checksum)| {
            crc32c::crc32c(content) == u32::from_le_bytes(**checksum)
        });
        let (content, _) = checked.ok_or_else(|| invalid("the checksum does not match"))?;
        let watch = content.strip_prefix(MAGIC).and_then(take_watch);
        watch.ok_or_else(|| invalid("this version of BlockDB does not know the format"))
    }
}

fn take_watch(mut from: &[u8]) -> Option<Watch> {
    let unused = Watched::load(&Subject::Anonymous, &mut from)?;
    let mut watch = Watch { unused, ..Watch::default() };
    while !from.is_empty() {
        let (kind, length): (u8, u32) = Field::take(&mut from)?;
        let name = str::from_utf8(from.split_off(..length as usize)?).ok()?.to_owned();
        let subject = match kind {
            0 => Subject::Collection(name),
            1 => Subject::Token(name),
            2 => Subject::Anonymous,
            _ => return None,
        };
        let watched = Watched::load(&subject, &mut from)?;
        watch.subjects.insert(subject, watched);
    }
    Some(watch)
}

impl Watched {
    fn save(&self, out: &mut Vec<u8>) {
        self.active_s.put(out);
        for (detector, incident) in self.detectors.iter().zip(&self.incidents) {
            (detector.is_some(), incident.is_some()).put(out);
            detector.iter().for_each(|detector| detector.save(out));
            if let Some(LastIncident { incident: Incident { finding, .. }, until_s }) = incident {
                (finding.from_s, finding.to_s, *until_s).put(out);
                (finding.seen.to_bits(), finding.usual.to_bits()).put(out);
            }
        }
    }

    fn load(subject: &Subject, from: &mut &[u8]) -> Option<Watched> {
        let mut watched = Watched { active_s: Field::take(from)?, ..Watched::default() };
        let series = watched.detectors.iter_mut().zip(&mut watched.incidents);
        for (measure, (detector, incident)) in Measure::ALL.into_iter().zip(series) {
            let (has_detector, has_incident): (bool, bool) = Field::take(from)?;
            if has_detector {
                *detector = Some(Detector::load(measure.quantity(), from)?);
            }
            if has_incident {
                let (from_s, to_s, until_s) = Field::take(from)?;
                let (seen, usual) = Field::take(from)?;
                let seen = f64::from_bits(seen);
                let usual = f64::from_bits(usual);
                let finding = Finding { from_s, to_s, seen, usual, is_strong: true, is_new: false };
                *incident = Some(LastIncident {
                    incident: Incident { subject: subject.clone(), measure, finding },
                    until_s,
                });
            }
        }
        Some(watched)
    }
}
