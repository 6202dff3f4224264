//! Adds the destinations of forwarding to the response of an erasure or a drop, which do not reach their copies.
//!
//! The report about a person also gets them in `not_searched`. Clients of all versions show that field, and drop the
//! fields that they do not know.

use blockdb::Document;
use blockdb::api::operation::Operation;
use blockdb::api::operation::collections::DropCollection;
use blockdb::api::operation::erasure::{EraseRecords, EraseSubject};
use blockdb::unstable::access::{AUDIT_COLLECTION_NAME, CollectionPattern};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;

/// The collection in which the forwarder stores its cursors.
pub const STATE_COLLECTION: &str = "blockdb-forward";

/// A destination that may have copies of records.
#[derive(Clone, Debug, Deserialize)]
pub struct Recipient {
    /// Its scheme, host and port.
    pub address: String,
    /// The names and prefixes of all collections that were selected for it.
    pub collections: Vec<String>,
}

impl Recipient {
    /// Whether it may have records of the collection `name`.
    fn may_have_received(&self, name: &str) -> bool {
        let mut patterns = self.collections.iter();
        match name {
            // No prefix selects these.
            AUDIT_COLLECTION_NAME | STATE_COLLECTION => patterns.any(|text| text == name),
            _ => patterns
                .any(|text| CollectionPattern::parse(text).is_ok_and(|it| it.matches_name(name))),
        }
    }
}

/// Returns the `response` of the operation with this name. If that is an erasure in forwarded collections, the result
/// names their destinations. This reads nothing from the database.
pub(crate) fn add_destinations(
    app: &App,
    name: &str,
    arguments: &Document,
    response: String,
) -> String {
    if ![EraseRecords::FACTS.name, EraseSubject::FACTS.name, DropCollection::FACTS.name]
        .contains(&name)
    {
        return response;
    }
    let recipients = app.add_ons.iter().find_map(|add_on| add_on.recipients());
    let recipients =
        recipients.unwrap_or_else(|| app.stored_add_on_state.recipients.load().to_vec());
    extended_report(&recipients, arguments, &response).unwrap_or(response)
}

/// Returns `None` if the report concerns no destination.
fn extended_report(recipients: &[Recipient], arguments: &Document, text: &str) -> Option<String> {
    let mut report: Value = serde_json::from_str(text).ok()?;
    let collections: Vec<String> = match report["collections"].as_array() {
        Some(parts) => {
            parts.iter().filter_map(|part| part["collection"].as_str()).map(Into::into).collect()
        }
        None => vec![arguments.text("collection").ok()??.to_owned()],
    };
    let mut addresses = Vec::new();
    for recipient in recipients {
        let names = collections.iter().map(String::as_str);
        let received: Vec<&str> = names.filter(|name| recipient.may_have_received(name)).collect();
        if received.is_empty() {
            continue;
        }
        let address = &recipient.address;
        addresses.push(address);
        if let Some(Value::Array(not_searched)) = report.get_mut("not_searched") {
            let names = received.join(" and ");
            not_searched
                .push(format!("{address} (erase the forwarded copies of {names} there)").into());
        }
    }
    if addresses.is_empty() {
        return None;
    }
    report.as_object_mut()?.insert("forwarded_to".to_owned(), json!(addresses));
    Some(report.to_string())
}
