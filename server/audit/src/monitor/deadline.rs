//! The deadline of a round, which only progress extends. So a server cannot delay alarms by responding ever more
//! slowly.

/// Time that a server may take without sending anything.
const IDLE_TIMEOUT_US: u64 = 180_000_000;
/// Time that a server may take to sign the checkpoint of a collection.
const CREDIT_PER_CHECKPOINT_US: u64 = 1_000_000;
/// Time for each byte of verified leaves: 50 kB in a second.
const CREDIT_PER_BYTE_US: u64 = 20;

/// The time until which the server must have sent more. Times are monotonic, in microseconds.
#[derive(Debug)]
pub struct ProgressDeadline {
    until_us: u64,
}

impl ProgressDeadline {
    pub fn new(now_us: u64) -> Self {
        ProgressDeadline { until_us: now_us + IDLE_TIMEOUT_US }
    }

    /// Extends the deadline after `bytes` of leaves were verified.
    pub fn extend_for_leaves(&mut self, bytes: u64, now_us: u64) {
        self.extend(bytes.saturating_mul(CREDIT_PER_BYTE_US), now_us);
    }

    /// Extends the deadline after a log was signed or verified.
    pub fn extend_for_log(&mut self, now_us: u64) {
        self.extend(CREDIT_PER_CHECKPOINT_US, now_us);
    }

    fn extend(&mut self, credit_us: u64, now_us: u64) {
        self.until_us = self.until_us.saturating_add(credit_us).min(now_us + IDLE_TIMEOUT_US);
    }

    /// Whether the server is too slow.
    pub fn is_expired(&self, now_us: u64) -> bool {
        now_us > self.until_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_time_for_much_data_but_not_for_single_leaves() {
        let time_until_expiry_us = |bytes: u64| {
            let mut deadline = ProgressDeadline::new(0);
            let mut now_us = 0;
            // It sends something every ten seconds, for an hour.
            while !deadline.is_expired(now_us) && now_us < 3_600_000_000 {
                now_us += 10_000_000;
                deadline.extend_for_leaves(bytes, now_us);
            }
            now_us
        };
        assert_eq!(time_until_expiry_us(1_000_000), 3_600_000_000);
        assert!(time_until_expiry_us(300) < 200_000_000);
        let mut deadline = ProgressDeadline::new(0);
        deadline.extend_for_leaves(u64::MAX, 5);
        assert!(
            !deadline.is_expired(5 + IDLE_TIMEOUT_US) && deadline.is_expired(6 + IDLE_TIMEOUT_US)
        );
    }
}
