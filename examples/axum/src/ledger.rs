//! The models, their collections, and the transaction that moves money.

use blockdb::{CollectionOptions, IndexOptions, Model, aio, doc};
use serde::{Deserialize, Serialize};

use crate::error::LedgerError;

/// The current state of an account. Its earlier balances are earlier revisions.
#[derive(Serialize, Deserialize)]
pub struct Account {
    pub name: String,
    pub email: String,
    pub cents: u64,
}

impl Model for Account {}

/// A payment from one account to another.
#[derive(Serialize, Deserialize)]
pub struct Transfer {
    pub payer: String,
    pub payee: String,
    pub cents: u64,
}

impl Model for Transfer {}

/// Creates the collections, or adds what they lack. Each worker calls this at its start.
pub async fn declare(db: &aio::Db) -> blockdb::Result<()> {
    let schema = doc! {
        "type": "object",
        "required": ["name", "email", "cents"],
        "properties": {
            "name": { "type": "string" },
            "email": { "type": "string" },
            "cents": { "type": "integer", "minimum": 0 },
        },
    };
    let accounts = CollectionOptions::new()
        .if_not_exists(true)
        .revisions(true)
        .key_field("name")
        .model::<Account>()
        .schema(schema.to_object())
        .index("by_email", &["email"], IndexOptions { unique: true, ..Default::default() });
    db.create_collection("accounts", accounts).await?;

    let schema = doc! {
        "type": "object",
        "required": ["payer", "payee", "cents"],
        "properties": {
            "payer": { "type": "string" },
            "payee": { "type": "string" },
            "cents": { "type": "integer", "minimum": 1 },
        },
    };
    let transfers = CollectionOptions::new()
        .if_not_exists(true)
        .model::<Transfer>()
        .schema(schema.to_object())
        .index("by_payer", &["payer"], IndexOptions::default());
    db.create_collection("transfers", transfers).await?;
    Ok(())
}

/// Changes both accounts and records the transfer. Returns its key.
pub async fn book(tx: aio::Transaction, transfer: &Transfer) -> Result<String, LedgerError> {
    let accounts = tx.collection("accounts");

    let mut payer = lock_account(&accounts, &transfer.payer).await?;
    payer.cents = payer.cents.checked_sub(transfer.cents).ok_or(LedgerError::MissingFunds)?;
    accounts.put(&payer.name, payer.to_document()?, None).await?;

    let mut payee = lock_account(&accounts, &transfer.payee).await?;
    payee.cents += transfer.cents;
    accounts.put(&payee.name, payee.to_document()?, None).await?;

    Ok(tx.collection("transfers").insert(transfer).await?)
}

async fn lock_account(
    accounts: &aio::TransactionCollection,
    name: &str,
) -> Result<Account, LedgerError> {
    let record = accounts.get_for_update(name).await?;
    let record = record.ok_or_else(|| LedgerError::UnknownAccount(name.to_owned()))?;
    Ok(record.document.deserialize()?)
}
