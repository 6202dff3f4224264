//! Encodes the state of an [`ActivityMonitor`]: a magic text with the version, the series of an unused token, the
//! subjects with their series, and the CRC-32C of all before it. A series is its detector and its last incident.

use blockdb::unstable::system::BinaryField;
use blockdb::{Code, Error, Result};

use super::{
    ActivityMetric, ActivityMonitor, ActivitySubject, Incident, LastIncident, SUBJECTS_MAX,
    SubjectState,
};
use crate::detector::{Detector, SeriesAnomaly};

const MAGIC: &[u8] = b"BlockDB activity 1\n";

impl ActivityMonitor {
    /// No saved state is longer.
    pub const BYTES_MAX: usize = (2 * SUBJECTS_MAX + 2) * (32 << 10);

    /// Returns all that was learned.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        self.idle_token_baseline.save(&mut out);
        for (subject, state) in &self.subjects {
            let (kind, name) = match subject {
                ActivitySubject::Collection(name) => (0_u8, name.as_str()),
                ActivitySubject::Token(name) => (1, name.as_str()),
                ActivitySubject::Anonymous => (2, ""),
            };
            (kind, name.len() as u32).encode_to(&mut out);
            out.extend_from_slice(name.as_bytes());
            state.save(&mut out);
        }
        crc32c::crc32c(&out).encode_to(&mut out);
        out
    }

    /// Reads the result of [`ActivityMonitor::to_bytes`]. Fails with `corrupt` for other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<ActivityMonitor> {
        let corrupt_error = |detail: &str| Error::new(Code::Corrupt, detail);
        let verified_parts = bytes.split_last_chunk().filter(|(content, checksum)| {
            crc32c::crc32c(content) == u32::from_le_bytes(**checksum)
        });
        let (content, _) =
            verified_parts.ok_or_else(|| corrupt_error("the checksum does not match"))?;
        let monitor = content.strip_prefix(MAGIC).and_then(decode_monitor);
        monitor.ok_or_else(|| corrupt_error("this version of BlockDB does not know the format"))
    }
}

fn decode_monitor(mut input: &[u8]) -> Option<ActivityMonitor> {
    let idle_token_baseline = SubjectState::load(&ActivitySubject::Anonymous, &mut input)?;
    let mut monitor = ActivityMonitor { idle_token_baseline, ..ActivityMonitor::default() };
    while !input.is_empty() {
        let (kind, length): (u8, u32) = BinaryField::decode_from(&mut input)?;
        let name = str::from_utf8(input.split_off(..length as usize)?).ok()?.to_owned();
        let subject = match kind {
            0 => ActivitySubject::Collection(name),
            1 => ActivitySubject::Token(name),
            2 => ActivitySubject::Anonymous,
            _ => return None,
        };
        let state = SubjectState::load(&subject, &mut input)?;
        monitor.subjects.insert(subject, state);
    }
    Some(monitor)
}

impl SubjectState {
    fn save(&self, out: &mut Vec<u8>) {
        self.last_active_s.encode_to(out);
        for (detector, incident) in self.detectors.iter().zip(&self.incidents) {
            (detector.is_some(), incident.is_some()).encode_to(out);
            detector.iter().for_each(|detector| detector.save(out));
            if let Some(LastIncident { incident: Incident { anomaly, .. }, last_anomaly_end_s }) =
                incident
            {
                (anomaly.from_s, anomaly.to_s, *last_anomaly_end_s).encode_to(out);
                (anomaly.observed.to_bits(), anomaly.baseline.to_bits()).encode_to(out);
            }
        }
    }

    fn load(subject: &ActivitySubject, input: &mut &[u8]) -> Option<SubjectState> {
        let mut state = SubjectState {
            last_active_s: BinaryField::decode_from(input)?,
            ..SubjectState::default()
        };
        let series = state.detectors.iter_mut().zip(&mut state.incidents);
        for (metric, (detector, incident)) in ActivityMetric::ALL.into_iter().zip(series) {
            let (has_detector, has_incident): (bool, bool) = BinaryField::decode_from(input)?;
            if has_detector {
                *detector = Some(Detector::load(metric.series_kind(), input)?);
            }
            if has_incident {
                let (from_s, to_s, last_anomaly_end_s) = BinaryField::decode_from(input)?;
                let (observed, baseline) = BinaryField::decode_from(input)?;
                let observed = f64::from_bits(observed);
                let baseline = f64::from_bits(baseline);
                // Only anomalies that are strong enough for an alert become incidents, so the flag is not stored.
                let anomaly = SeriesAnomaly {
                    from_s,
                    to_s,
                    observed,
                    baseline,
                    is_strong: true,
                    starts_episode: false,
                };
                *incident = Some(LastIncident {
                    incident: Incident { subject: subject.clone(), metric, anomaly },
                    last_anomaly_end_s,
                });
            }
        }
        Some(state)
    }
}
