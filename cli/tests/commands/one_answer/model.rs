//! Payments as plain numbers, the documents that spell them, and questions with their plain evaluation.

use std::collections::BTreeMap;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Document, Timestamp, Value, doc};

/// 2026-03-01T00:00:00Z. All times are within three days of it.
const MARCH_SECONDS: i64 = 1_772_323_200;
const DAY_SECONDS: i64 = 86_400;
/// Zones without summer time, and their offsets in hours.
pub const ZONES: [(&str, i64); 3] = [("UTC", 0), ("Asia/Tokyo", 9), ("America/Bogota", -5)];
/// The default of the field `fee`, which the schema gains after the first records.
pub const DEFAULT_FEE: i64 = 5;

/// The newest revision of a payment that is neither deleted nor erased.
#[derive(Clone, Debug)]
pub struct Payment {
    pub cents: i64,
    pub paid_seconds: i64,
    /// The day of the field `due`, counted from 1 March.
    pub due_day: i64,
    pub id: String,
    pub fee: Option<i64>,
}

pub type Payments = BTreeMap<String, Payment>;

/// A filter, with the keys that it must find.
#[derive(Debug)]
pub struct Question {
    pub filter: Document,
    pub zone: Option<&'static str>,
    pub keys: Vec<String>,
}

pub fn signed_below(rng: &mut SeededRng, bound: i64) -> i64 {
    rng.next_below(2 * bound as u64) as i64 - bound
}

pub fn amount_text(cents: i64) -> String {
    let sign = if cents < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", cents.abs() / 100, cents.abs() % 100)
}

/// A time like `2026-03-01T09:00:00`.
fn clock_text(seconds: i64) -> String {
    Timestamp::from_micros(seconds * 1_000_000).to_string()[..19].to_owned()
}

fn day_text(day: i64) -> String {
    clock_text(MARCH_SECONDS + day * DAY_SECONDS)[..10].to_owned()
}

fn time_text(seconds: i64, offset_hours: i64) -> String {
    format!("{}{offset_hours:+03}:00", clock_text(seconds + offset_hours * 3600))
}

impl Payment {
    pub fn random(rng: &mut SeededRng) -> Payment {
        let digits = 1 + rng.next_below(6) as u32;
        Payment {
            cents: signed_below(rng, 10_i64.pow(digits)),
            paid_seconds: MARCH_SECONDS + signed_below(rng, 72) * 3600,
            due_day: signed_below(rng, 3),
            id: format!("{:04x}", rng.next_below(1 << 16)),
            fee: None,
        }
    }

    /// The document. With `is_mixed`, its amount and its time have one of several notations.
    pub fn to_document(&self, rng: &mut SeededRng, is_mixed: bool) -> Document {
        let text = amount_text(self.cents);
        let amount: Value = match is_mixed && rng.chance(1, 2) {
            true => text.parse::<f64>().unwrap().into(),
            false => text.into(),
        };
        let paid: Value = match rng.next_below(3) {
            0 if is_mixed => Timestamp::from_micros(self.paid_seconds * 1_000_000).into(),
            1 if is_mixed => time_text(self.paid_seconds, signed_below(rng, 12)).into(),
            _ => format!("{}Z", clock_text(self.paid_seconds)).into(),
        };
        let (due, id) = (day_text(self.due_day), self.id.clone());
        let mut document =
            doc! { "amount": amount, "paid": paid, "due": due, "id": id }.to_object();
        document.extend(self.fee.map(|fee| ("fee", fee)));
        Document::from_value(&document).unwrap()
    }
}

/// One condition, and its plain evaluation in a zone with this offset.
type Condition = (Document, Box<dyn Fn(&Payment) -> bool>);

fn random_condition(rng: &mut SeededRng, offset_hours: i64) -> Condition {
    let sample = Payment::random(rng);
    let (operator, accepts): (&str, fn(i64, i64) -> bool) = match rng.next_below(4) {
        0 => ("$gt", |value, bound| value > bound),
        1 => ("$gte", |value, bound| value >= bound),
        2 => ("$lt", |value, bound| value < bound),
        _ => ("$lte", |value, bound| value <= bound),
    };
    let range = |field: &str, bound: Value| {
        let range = Value::Object([(operator, bound)].into_iter().collect());
        Document::from_value(&[(field, range)].into_iter().collect()).unwrap()
    };
    let day_of = move |it: &Payment| {
        (it.paid_seconds + offset_hours * 3600 - MARCH_SECONDS).div_euclid(DAY_SECONDS)
    };
    let Payment { cents, paid_seconds, due_day: day, id, .. } = sample;
    match rng.next_below(8) {
        0 => (
            range("amount", amount_text(cents).into()),
            Box::new(move |it| accepts(it.cents, cents)),
        ),
        1 => (
            range("amount", (cents / 100).into()),
            Box::new(move |it| accepts(it.cents, cents / 100 * 100)),
        ),
        2 => (
            range("paid", time_text(paid_seconds, signed_below(rng, 12)).into()),
            Box::new(move |it| accepts(it.paid_seconds, paid_seconds)),
        ),
        3 => (range("paid", day_text(day).into()), Box::new(move |it| accepts(day_of(it), day))),
        4 => (
            doc! { "paid": { "$gte": "2026-03", "$lte": "2026-03" } },
            Box::new(move |it| day_of(it) >= 0),
        ),
        5 => (range("due", day_text(day).into()), Box::new(move |it| accepts(it.due_day, day))),
        6 => {
            let number = |id: &str| i64::from_str_radix(id, 16).unwrap();
            let bound = number(&id);
            (range("$text(id)", id.into()), Box::new(move |it| accepts(number(&it.id), bound)))
        }
        _ => (
            doc! { "fee": DEFAULT_FEE },
            Box::new(|it| it.fee.unwrap_or(DEFAULT_FEE) == DEFAULT_FEE),
        ),
    }
}

impl Question {
    /// One or two conditions. Days begin in a chosen zone, or else in the zone with `default_offset_hours`.
    pub fn random(rng: &mut SeededRng, payments: &Payments, default_offset_hours: i64) -> Question {
        let zone = rng.chance(1, 2).then(|| ZONES[rng.next_below(3) as usize]);
        let offset_hours = zone.map_or(default_offset_hours, |(_, hours)| hours);
        let (first, is_first) = random_condition(rng, offset_hours);
        let (second, is_second) = random_condition(rng, offset_hours);
        let both = Value::Array(vec![first.to_object().into(), second.to_object().into()]);
        let (filter, accepts): (Document, fn(bool, bool) -> bool) = match rng.next_below(4) {
            0 => (doc! { "$and": both }, |first, second| first && second),
            1 => (doc! { "$or": both }, |first, second| first || second),
            _ => (first, |first, _| first),
        };
        let matches = payments.iter().filter(|(_, it)| accepts(is_first(it), is_second(it)));
        let keys = matches.map(|(key, _)| key.clone()).collect();
        Question { filter, zone: zone.map(|(name, _)| name), keys }
    }

    /// The filter for a call that has no option for the zone.
    pub fn filter_with_zone(&self) -> Document {
        let mut filter = self.filter.to_object();
        filter.extend(self.zone.map(|zone| ("$zone", zone)));
        Document::from_value(&filter).unwrap()
    }
}
