//! The incident: at night, an attacker guesses the password of an accountant, replaces the account of a supplier,
//! pays, and restores the account. The newest state of the supplier shows nothing, and its history does.

use super::company::{Login, Supplier};
use super::{DAY_US, DemoWrite, HOUR_US, MINUTE_US, SECOND_US};

pub const DAYS_AGO: i64 = 9;
pub const SUPPLIER: Supplier = Supplier(6);

const ATTACKER: Login =
    Login { user: "jonas.weber", ip: "203.0.113.66", country: "unknown", device: "script" };
const GUESSES: i64 = 240;
const IBAN: &str = "XX00 9999 0000 6666 1234 5";

/// The writes of the incident on `day`, counted from 1970.
pub fn writes_on(day: i64) -> Vec<DemoWrite> {
    let begin_us = day * DAY_US + 2 * HOUR_US + 10 * MINUTE_US;
    let guess =
        |count| ATTACKER.event(begin_us + count * 5 * SECOND_US, "login_failed", false, &[]);
    let mut entries: Vec<DemoWrite> = (0..GUESSES).map(guess).collect();
    let at = |seconds| begin_us + (GUESSES * 5 + seconds) * SECOND_US;
    entries.extend([
        ATTACKER.event(at(0), "login", true, &[]),
        SUPPLIER.revision(at(212), ATTACKER.user, IBAN, 30),
        ATTACKER.supplier_event(at(212), "supplier.update", SUPPLIER),
        ATTACKER.payment_event(at(395), SUPPLIER, IBAN, 4_870_000),
        SUPPLIER.revision(at(541), ATTACKER.user, &SUPPLIER.iban(), 30),
        ATTACKER.supplier_event(at(541), "supplier.update", SUPPLIER),
        ATTACKER.event(at(580), "logout", true, &[]),
    ]);
    entries
}
