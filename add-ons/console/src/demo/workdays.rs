//! The ordinary work of the company: mornings and afternoons from Monday to Friday, and little at weekends.

use super::company::{ACCOUNTANT_COUNT, Login, STAFF, SUPPLIER_COUNT, Supplier};
use super::{DAY_US, DemoWrite, HOUR_US, MINUTE_US, SECOND_US, incident};

/// The writes of the days from `first_day` to `last_day`, counted from 1970.
pub fn writes_between(first_day: i64, last_day: i64) -> Vec<DemoWrite> {
    let mut generator =
        WorkdayGenerator { rng_state: 53, last_invoice_number: 2_000, writes: Vec::new() };
    for supplier in (0..SUPPLIER_COUNT).map(Supplier) {
        let at_us = first_day * DAY_US + 6 * HOUR_US + supplier.0 as i64 * MINUTE_US;
        generator.writes.push(supplier.revision_write(at_us, STAFF[0].user, &supplier.iban(), 30));
    }
    for day in first_day..=last_day {
        // 1 January 1970 was a Thursday.
        let is_weekend = (day + 3).rem_euclid(7) >= 5;
        for (staff_index, login) in STAFF.into_iter().enumerate() {
            let shifts: &[(i64, i64)] = match (is_weekend, generator.random_below(12)) {
                (true, 0..=2) => &[(9, 1)],
                (true, _) | (false, 0) => &[],
                (false, _) => &[(7, 3), (12, 3)],
            };
            for (start_hour, duration_hours) in shifts {
                let begin_us = day * DAY_US
                    + start_hour * HOUR_US
                    + generator.random_offset_us(90 * MINUTE_US);
                generator.add_shift(
                    login,
                    staff_index < ACCOUNTANT_COUNT,
                    begin_us,
                    begin_us + duration_hours * HOUR_US,
                );
            }
        }
    }
    generator.writes
}

/// The writes so far, and the state of the generator.
struct WorkdayGenerator {
    rng_state: u64,
    /// The number of the newest invoice.
    last_invoice_number: u64,
    writes: Vec<DemoWrite>,
}

impl WorkdayGenerator {
    /// The next number of SplitMix64, reduced to less than `bound`.
    fn random_below(&mut self, bound: u64) -> u64 {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.rng_state ^ (self.rng_state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn random_offset_us(&mut self, span_us: i64) -> i64 {
        self.random_below(span_us.unsigned_abs()) as i64
    }

    fn add_shift(&mut self, login: Login, is_accountant: bool, begin_us: i64, end_us: i64) {
        if self.random_below(14) == 0 {
            // The flag says whether the action has succeeded.
            self.writes.push(login.audit_event(
                begin_us - 9 * SECOND_US,
                "login_failed",
                false,
                &[],
            ));
        }
        self.writes.push(login.audit_event(begin_us, "login", true, &[]));
        let mut at_us = begin_us;
        while at_us < end_us {
            at_us += 20 * SECOND_US + self.random_offset_us(26 * MINUTE_US);
            self.add_event(login, is_accountant, at_us);
        }
        self.writes.push(login.audit_event(at_us + MINUTE_US, "logout", true, &[]));
    }

    fn add_event(&mut self, login: Login, is_accountant: bool, at_us: i64) {
        let supplier = Supplier(self.random_below(SUPPLIER_COUNT));
        let cents = ((40 + self.random_below(900)) * (1 + self.random_below(6)) * 100
            + self.random_below(20) * 5) as i64;
        let invoice = |number: u64| ("object", format!("invoice/{number}").into());
        let recent_invoice = invoice(self.last_invoice_number - self.random_below(40));
        let write = match self.random_below(100) {
            0..15 => {
                self.last_invoice_number += 1;
                let extra_fields =
                    [invoice(self.last_invoice_number), ("amount_cents", cents.into())];
                login.audit_event(at_us, "invoice.create", true, &extra_fields)
            }
            // Only accountants may approve invoices.
            15 => login.audit_event(at_us, "invoice.approve", is_accountant, &[recent_invoice]),
            16..40 if is_accountant => {
                login.audit_event(at_us, "invoice.approve", true, &[recent_invoice])
            }
            40..58 if is_accountant => {
                login.payment_event(at_us, supplier, &supplier.iban(), cents)
            }
            58 if is_accountant && supplier != incident::TARGETED_SUPPLIER => {
                let terms_days = [10, 14, 20, 45, 60][self.random_below(5) as usize];
                self.writes.push(supplier.revision_write(
                    at_us,
                    login.user,
                    &supplier.iban(),
                    terms_days,
                ));
                login.supplier_event(at_us, "supplier.update", supplier)
            }
            59..74 => login.supplier_event(at_us, "supplier.view", supplier),
            74..78 => login.audit_event(
                at_us,
                "report.export",
                true,
                &[("object", "report/open-items".into())],
            ),
            _ => login.audit_event(at_us, "invoice.view", true, &[recent_invoice]),
        };
        self.writes.push(write);
    }
}
