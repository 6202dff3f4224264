//! The people and suppliers of the made-up company, and the form of its records.

use blockdb::{Document, Object, Value, doc};

use super::DemoWrite;

pub const COMPANY_NAME: &str = "Alder & Finch";

/// A user on a device.
#[derive(Clone, Copy)]
pub struct Login {
    pub user: &'static str,
    pub ip: &'static str,
    pub country: &'static str,
    pub device: &'static str,
}

const fn office_login(user: &'static str, ip: &'static str) -> Login {
    Login { user, ip, country: "CH", device: "laptop" }
}

/// The first three work in accounting.
pub const STAFF: [Login; 9] = [
    office_login("mara.keller", "192.0.2.14"),
    office_login("jonas.weber", "192.0.2.15"),
    office_login("priya.nair", "192.0.2.16"),
    office_login("luca.bianchi", "192.0.2.21"),
    office_login("sofia.lind", "192.0.2.22"),
    office_login("tomas.novak", "192.0.2.23"),
    Login { user: "amira.haddad", ip: "198.51.100.7", country: "FR", device: "laptop" },
    Login { user: "felix.brandt", ip: "198.51.100.42", country: "DE", device: "tablet" },
    Login { user: "elena.rossi", ip: "198.51.100.88", country: "IT", device: "phone" },
];
pub const ACCOUNTANT_COUNT: usize = 3;

const SUPPLIER_SURNAMES: [&str; 6] =
    ["Birchwood", "Larkspur", "Juniper", "Heron", "Millbrook", "Quillon"];
const TRADES: [&str; 4] = ["Paper", "Freight", "Timber", "Tools"];
pub const SUPPLIER_COUNT: u64 = (SUPPLIER_SURNAMES.len() * TRADES.len()) as u64;

/// A supplier by its number, from 0.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Supplier(pub u64);

impl Supplier {
    pub fn key(self) -> String {
        format!("S-{}", 101 + self.0)
    }

    /// The check digits 00 are never valid, so this is not a real account.
    pub fn iban(self) -> String {
        format!(
            "CH00 0000 {:04} {:04} {:04} 0",
            1100 + self.0 * 37,
            9000 - self.0 * 211,
            4242 + self.0
        )
    }

    /// A revision of its record.
    pub fn revision_write(
        self,
        at_us: i64,
        user: &str,
        iban: &str,
        payment_terms_days: i64,
    ) -> DemoWrite {
        let number = self.0 as usize;
        let surname = SUPPLIER_SURNAMES[number % SUPPLIER_SURNAMES.len()];
        let trade = TRADES[number / SUPPLIER_SURNAMES.len()];
        let document = doc! {
            "name": format!("{surname} {trade}"),
            "iban": iban,
            "email": format!("billing@{surname}-{trade}.example").to_lowercase(),
            "terms_days": payment_terms_days,
            "changed_by": user,
        };
        DemoWrite { at_us, supplier_key: Some(self.key()), document }
    }
}

impl Login {
    /// An event of this user.
    pub fn audit_event(
        self,
        at_us: i64,
        action: &str,
        is_ok: bool,
        extra_fields: &[(&str, Value)],
    ) -> DemoWrite {
        let client = [("ip", self.ip), ("country", self.country), ("device", self.device)];
        let client: Object = client.into_iter().map(|(name, it)| (name, Value::from(it))).collect();
        let fields = [
            ("user", self.user.into()),
            ("action", action.into()),
            ("outcome", if is_ok { "ok" } else { "denied" }.into()),
            ("client", Value::Object(client)),
        ];
        let fields: Object = fields.into_iter().chain(extra_fields.iter().cloned()).collect();
        let document = Document::try_from(fields).expect("an event is far below all limits");
        DemoWrite { at_us, supplier_key: None, document }
    }

    /// An event that concerns a supplier.
    pub fn supplier_event(self, at_us: i64, action: &str, supplier: Supplier) -> DemoWrite {
        self.audit_event(
            at_us,
            action,
            true,
            &[("object", format!("supplier/{}", supplier.key()).into())],
        )
    }

    /// A payment to a supplier.
    pub fn payment_event(
        self,
        at_us: i64,
        supplier: Supplier,
        iban: &str,
        cents: i64,
    ) -> DemoWrite {
        let object = ("object", format!("supplier/{}", supplier.key()).into());
        let extra_fields = [object, ("amount_cents", cents.into()), ("iban", iban.into())];
        self.audit_event(at_us, "payment.send", true, &extra_fields)
    }
}
