//! Adds the destinations of forwarding to the response of an erasure or a drop, which do not reach their copies.
//!
//! The report about a person also gets them in `not_searched`. Clients of all versions show that field, and drop the
//! fields that they do not know.

use blockdb::Document;
use blockdb::api::operation::Operation;
use blockdb::api::operation::collections::DropCollection;
use blockdb::api::operation::erasure::{EraseRecords, EraseSubject};
use blockdb_forward::Recipient;
use serde_json::{Value, json};

use super::ForwardJob;

impl ForwardJob {
    /// Returns the `response` of the operation with this name. If that is an erasure in forwarded collections, the result
    /// names their destinations. This reads nothing from the database.
    pub fn add_destinations(&self, name: &str, arguments: &Document, response: String) -> String {
        if ![EraseRecords::FACTS.name, EraseSubject::FACTS.name, DropCollection::FACTS.name]
            .contains(&name)
        {
            return response;
        }
        extended_report(&self.recipients.load(), arguments, &response).unwrap_or(response)
    }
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
        let received: Vec<&str> = names.filter(|name| recipient.has_received(name)).collect();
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
