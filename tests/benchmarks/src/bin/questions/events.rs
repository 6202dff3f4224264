//! The audit events of the benchmark: nine fields in about 260 bytes of JSON, from 45 days.

use blockdb::{Document, Timestamp, doc};

/// The first day, 2026-01-01, in milliseconds since 1970.
const START_MS: u64 = 1_767_225_600_000;
const TIME_SPAN_MS: u64 = 45 * 86_400_000;
/// So many messages have this word.
const RARE_WORD_AND_COUNT: (&str, u64) = ("Quokka", 20);

const USERS: u64 = 10_000;
const ACTIONS: [&str; 12] = [
    "login", "logout", "read", "list", "create", "update", "delete", "export", "approve", "pay",
    "refund", "grant",
];
const RESOURCE_KINDS: [&str; 8] =
    ["invoice", "order", "report", "contract", "account", "shipment", "ticket", "document"];
const CLIENTS: [&str; 6] = ["browser", "phone", "terminal", "scheduler", "importer", "gateway"];
const REGIONS: [&str; 5] = ["eu-west", "eu-central", "us-east", "us-west", "ap-south"];

/// One event.
pub struct Event {
    /// In the format of JavaScript: `2026-01-01T00:00:00.000Z`.
    pub at: String,
    pub user: String,
    pub action: &'static str,
    pub outcome: &'static str,
    pub cents: i64,
    pub ip: String,
    pub resource: String,
    pub region: &'static str,
    pub message: String,
}

impl Event {
    /// The event `number` of `total`.
    pub fn new(number: u64, total: u64) -> Self {
        // SplitMix64.
        let mut state = number << 8;
        let mut random_below = |end: u64| {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            (mixed ^ mixed >> 31) % end
        };
        let mut pick =
            |choices: &[&'static str]| choices[random_below(choices.len() as u64) as usize];
        let (action, resource_kind) = (pick(&ACTIONS), pick(&RESOURCE_KINDS));
        let (client, region) = (pick(&CLIENTS), pick(&REGIONS));
        // Events arrive up to two seconds late.
        let at_ms = START_MS + (number * TIME_SPAN_MS / total).saturating_sub(random_below(2000));
        let whole_second_text =
            Timestamp::from_micros((at_ms / 1000 * 1_000_000) as i64).to_string();
        let (id, rare_word_interval) =
            (random_below(1_000_000), (total / RARE_WORD_AND_COUNT.1).max(1));
        let client = if number % rare_word_interval == rare_word_interval / 2 {
            RARE_WORD_AND_COUNT.0
        } else {
            client
        };
        Event {
            at: format!("{}.{:03}Z", &whole_second_text[..19], at_ms % 1000),
            user: format!("user-{:05}", random_below(USERS)),
            action,
            outcome: ["denied", "failed", "allowed"][random_below(20).min(2) as usize],
            cents: random_below(1_000_000) as i64,
            ip: format!("10.{}.{}.{}", random_below(16), random_below(256), random_below(256)),
            resource: format!("/{resource_kind}s/{id}"),
            region,
            message: format!("Request to {action} the {resource_kind} {id} came from {client}"),
        }
    }

    pub fn into_document(self) -> Document {
        let Event { at, user, action, outcome, cents, ip, resource, region, message } = self;
        doc! {
            "at": at, "user": user, "action": action, "outcome": outcome, "cents": cents, "ip": ip,
            "resource": resource, "region": region, "message": message,
        }
    }
}
