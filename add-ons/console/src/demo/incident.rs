//! The incident: at night, an attacker guesses the password of an accountant, replaces the account of a supplier,
//! pays, and restores the account. The newest state of the supplier shows nothing, and its history does.

use super::company::{Login, Supplier};
use super::{DAY_US, DemoWrite, HOUR_US, MINUTE_US, SECOND_US};

pub const DAYS_AGO: i64 = 9;
pub const TARGETED_SUPPLIER: Supplier = Supplier(6);

const ATTACKER: Login =
    Login { user: "jonas.weber", ip: "203.0.113.66", country: "unknown", device: "script" };
const PASSWORD_GUESSES: i64 = 240;
const ATTACKER_IBAN: &str = "XX00 9999 0000 6666 1234 5";

/// The writes of the incident on `day`, counted from 1970.
pub fn writes_on(day: i64) -> Vec<DemoWrite> {
    let begin_us = day * DAY_US + 2 * HOUR_US + 10 * MINUTE_US;
    let guess =
        // The flag says whether the action has succeeded, and the list has further fields.
        |count| ATTACKER.audit_event(begin_us + count * 5 * SECOND_US, "login_failed", false, &[]);
    let mut writes: Vec<DemoWrite> = (0..PASSWORD_GUESSES).map(guess).collect();
    let time_us_after_login = |seconds| begin_us + (PASSWORD_GUESSES * 5 + seconds) * SECOND_US;
    writes.extend([
        ATTACKER.audit_event(time_us_after_login(0), "login", true, &[]),
        // 30 is the number of days of the payment terms.
        TARGETED_SUPPLIER.revision_write(
            time_us_after_login(212),
            ATTACKER.user,
            ATTACKER_IBAN,
            30,
        ),
        ATTACKER.supplier_event(time_us_after_login(212), "supplier.update", TARGETED_SUPPLIER),
        ATTACKER.payment_event(
            time_us_after_login(395),
            TARGETED_SUPPLIER,
            ATTACKER_IBAN,
            4_870_000,
        ),
        TARGETED_SUPPLIER.revision_write(
            time_us_after_login(541),
            ATTACKER.user,
            &TARGETED_SUPPLIER.iban(),
            30,
        ),
        ATTACKER.supplier_event(time_us_after_login(541), "supplier.update", TARGETED_SUPPLIER),
        ATTACKER.audit_event(time_us_after_login(580), "logout", true, &[]),
    ]);
    writes
}
