//! The state of a [`Watch`] as bytes: a magic text with the version, the subjects with their detectors, and the CRC-32C of
//! all before it. Incidents are not saved. One that continues after a restart is found again.

use blockdb::disk::fields::Field;
use blockdb::{Code, Error, Result};

use super::{Measure, SUBJECTS_MAX, Subject, Watch, Watched};
use crate::detector::Detector;

const MAGIC: &[u8] = b"BlockDB activity 1\n";

impl Watch {
    /// No saved state is longer.
    pub const BYTES_MAX: usize = (2 * SUBJECTS_MAX + 1) * (32 << 10);

    /// Returns all that was learned.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        for (subject, watched) in &self.subjects {
            let (kind, name) = match subject {
                Subject::Collection(name) => (0_u8, name.as_str()),
                Subject::Token(name) => (1, name.as_str()),
                Subject::Anonymous => (2, ""),
            };
            (kind, watched.active_s, name.len() as u32).put(&mut out);
            out.extend_from_slice(name.as_bytes());
            for detector in &watched.detectors {
                u8::from(detector.is_some()).put(&mut out);
                detector.iter().for_each(|detector| detector.save(&mut out));
            }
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
    let mut watch = Watch::default();
    while !from.is_empty() {
        let (kind, active_s, length): (u8, i64, u32) = Field::take(&mut from)?;
        let name = str::from_utf8(from.split_off(..length as usize)?).ok()?.to_owned();
        let subject = match kind {
            0 => Subject::Collection(name),
            1 => Subject::Token(name),
            2 => Subject::Anonymous,
            _ => return None,
        };
        let mut watched = Watched { active_s, ..Watched::default() };
        for (measure, detector) in Measure::ALL.into_iter().zip(&mut watched.detectors) {
            if u8::take(&mut from)? != 0 {
                *detector = Some(Detector::load(measure.quantity(), &mut from)?);
            }
        }
        watch.subjects.insert(subject, watched);
    }
    Some(watch)
}
