//! Names the destinations of forwarding after an erasure or a drop, because these keep their copies.

use blockdb::api::operation::erasure::EraseRecords;
use blockdb::api::operation::{
    Operation, OperationContext, OperationControl, OperationRegistration, OperationResponse,
    OperationSpec,
};
use blockdb::{Code, Db, Document, Erased, Error, Result};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::args::Cli;
use crate::output::print_note;

/// [`EraseRecords`] with the field that a server adds to its response. The type of the engine would drop this field.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
struct EraseForwarded(EraseRecords);

#[derive(Serialize, Deserialize, JsonSchema)]
struct ErasedForwarded {
    #[serde(flatten)]
    erased: Erased,
    #[serde(default)]
    forwarded_to: Vec<String>,
}

impl OperationResponse for ErasedForwarded {}

impl Operation for EraseForwarded {
    type Answer = ErasedForwarded;

    const FACTS: OperationSpec = EraseRecords::FACTS;

    fn collection(&self) -> Option<&str> {
        self.0.collection()
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<ErasedForwarded> {
        Ok(ErasedForwarded { erased: self.0.run(context)?, forwarded_to: Vec::new() })
    }
}

/// Erases records, and names the destinations that have copies of their collection.
pub fn erase_and_warn(db: &Db, request: &EraseRecords, cli: &Cli) -> Result<Erased> {
    let operation = OperationRegistration::dispatched_by_name::<EraseForwarded>();
    let arguments = Document::from_serialize(request)?;
    let text = operation.perform(db, &arguments, &OperationControl::default())?;
    let response: ErasedForwarded = serde_json::from_str(&text)
        .map_err(|error| Error::new(Code::Internal, format!("invalid report: {error}")))?;
    let name = &request.collection;
    // Only a server adds the field.
    if db.is_embedded() {
        warn_if_forwarded(db, &[name], cli);
    }
    response.forwarded_to.iter().for_each(|address| print_copies_note(name, address, cli));
    Ok(response.erased)
}

/// Names the destinations that have copies of the collections `names`, as far as the caller may read this.
#[cfg(feature = "server")]
pub fn warn_if_forwarded(db: &Db, names: &[&str], cli: &Cli) {
    // The list has only what the caller may see, so a token of a tenant causes no refusal in the audit log.
    let recipients = db.collections(blockdb_forward::STATE_COLLECTION).and_then(|visible| {
        if visible.is_empty() { Ok(Vec::new()) } else { blockdb_forward::recipients(db) }
    });
    let recipients = recipients.unwrap_or_else(|error| {
        print_note(cli.output, &format!("cannot check for forwarded copies: {}", error.detail()));
        Vec::new()
    });
    for recipient in &recipients {
        for name in names.iter().filter(|name| recipient.may_have_received(name)) {
            print_copies_note(name, &recipient.address, cli);
        }
    }
}

/// A build without the server cannot read the state of forwarding.
#[cfg(not(feature = "server"))]
pub fn warn_if_forwarded(_: &Db, _: &[&str], _: &Cli) {}

fn print_copies_note(name: &str, address: &str, cli: &Cli) {
    print_note(
        cli.output,
        &format!("{name} was forwarded to {address}; erase the copies there too"),
    );
}
