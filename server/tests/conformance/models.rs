//! The model `order` of the scenarios.

use blockdb::{Document, ModelChange, Result};
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
struct Order {
    status: String,
    customer: Customer,
    lines: Vec<Line>,
}

#[derive(Deserialize, Serialize)]
struct Customer {
    name: String,
}

#[derive(Deserialize, Serialize)]
struct Line {
    sku: String,
    count: i64,
}

/// Lets `change` work on what the model shows of `stored`, and returns the document to store.
pub fn change_as_order(
    stored: Document,
    change: impl FnOnce(Document) -> Result<Document>,
) -> Result<Document> {
    let before = Document::from_serialize(&stored.deserialize::<Order>()?)?;
    let after = change(before.clone())?;
    ModelChange { stored, before, after }.merge()
}
