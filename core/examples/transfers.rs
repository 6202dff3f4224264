//! Moves money between two accounts from several threads. Documents are types of the program, and each transfer is a
//! transaction, so no amount is lost and no account is overdrawn.
//!
//! Run it with `cargo run -p blockdb --example transfers`.

use blockdb::{Code, CollectionOptions, Db, Document, Error, Result, doc};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Account {
    cents: i64,
}

/// Changes both accounts and records the transfer, or does nothing. Returns `precondition_failed` if `from` has too little.
fn transfer(db: &Db, from: &str, to: &str, cents: i64) -> Result<()> {
    // After a conflict or a deadlock the function runs again, so it must have no other effects.
    db.transaction(|tx| {
        let accounts = tx.collection("accounts");
        for (name, change) in [(from, -cents), (to, cents)] {
            let Some(record) = accounts.get_for_update(name)? else {
                return Err(Error::new(Code::NotFound, format!("there is no account {name:?}")));
            };
            let mut account: Account = record.document.deserialize()?;
            account.cents += change;
            if account.cents < 0 {
                let detail = format!("{name} has less than {cents} cents");
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
            accounts.put(name, Document::from_serialize(&account)?, None)?;
        }
        tx.collection("transfers").insert(doc! { "from": from, "to": to, "cents": cents })?;
        Ok(())
    })
}

/// Starts four transfers of 300 cents from an account with 1,000.
pub fn main() -> Result<()> {
    let db = Db::open(":memory:")?;
    let accounts = db.create_collection("accounts", CollectionOptions::new().revisions(true))?;
    let transfers = db.create_collection("transfers", Default::default())?;
    accounts.insert(("ada", Document::from_serialize(&Account { cents: 1000 })?))?;
    accounts.insert(("grace", Document::from_serialize(&Account { cents: 0 })?))?;

    let results = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| scope.spawn(|| transfer(&db, "ada", "grace", 300)));
        threads.map(|thread| thread.join().expect("a transfer does not panic"))
    });
    for result in results {
        match result {
            Ok(()) => println!("transferred"),
            Err(error) if error.code() == Code::PreconditionFailed => println!("refused: {error}"),
            Err(error) => return Err(error),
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
