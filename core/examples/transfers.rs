//! Moves money between two accounts from several threads. Documents are types of the program, and each transfer is a
//! transaction, so no amount is lost and no account is overdrawn.
//!
//! Run it with `cargo run -p blockdb --example transfers`.

use blockdb::{CollectionOptions, Db, Error, Model, Result, doc};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Account {
    name: String,
    cents: i64,
}

impl Model for Account {}

enum TransferError {
    UnknownAccount,
    MissingFunds,
    Database(Error),
}

impl From<Error> for TransferError {
    fn from(error: Error) -> Self {
        TransferError::Database(error)
    }
}

/// Changes both accounts and records the transfer, or does nothing.
fn transfer(db: &Db, from: &str, to: &str, cents: i64) -> Result<(), TransferError> {
    // After a conflict or a deadlock the function runs again, so it must have no other effects.
    db.try_transaction(|tx| {
        let accounts = tx.collection("accounts");
        for (name, change) in [(from, -cents), (to, cents)] {
            let record = accounts.get_for_update(name)?.ok_or(TransferError::UnknownAccount)?;
            let mut account: Account = record.document.deserialize()?;
            account.cents += change;
            if account.cents < 0 {
                return Err(TransferError::MissingFunds);
            }
            accounts.put(name, account.to_document()?, None)?;
        }
        tx.collection("transfers").insert(doc! { "from": from, "to": to, "cents": cents })?;
        Ok(())
    })
}

/// Starts four transfers of 300 cents from an account with 1,000.
pub fn main() -> Result<()> {
    let db = Db::open(":memory:")?;
    let options = CollectionOptions::new().revisions(true).key_field("name").model::<Account>();
    let accounts = db.create_collection("accounts", options)?;
    let transfers = db.create_collection("transfers", Default::default())?;
    accounts.insert(Account { name: "ada".to_owned(), cents: 1000 })?;
    accounts.insert(Account { name: "grace".to_owned(), cents: 0 })?;

    let results = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(|| transfer(&db, "ada", "grace", 300)));
        threads.map(|thread| thread.join().expect("a transfer does not panic"))
    });
    for result in results {
        match result {
            Ok(()) => println!("transferred"),
            Err(TransferError::UnknownAccount) => println!("refused: there is no such account"),
            Err(TransferError::MissingFunds) => println!("refused: the payer has too little"),
            Err(TransferError::Database(error)) => return Err(error),
        }
    }
    assert_eq!(transfers.count()?, 3);

    // Each `put` has appended a revision, so all earlier balances are still there.
    let mut balances = Vec::new();
    for record in accounts.history("ada")? {
        balances.push(record.document.deserialize::<Account>()?.cents);
    }
    println!("balances of ada: {balances:?}");
    assert_eq!(balances, [1000, 700, 400, 100]);

    db.close()
}
