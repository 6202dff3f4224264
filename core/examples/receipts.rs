//! Stores a payment, and proves it to an auditor who has no access to the database.
//!
//! Run it with `cargo run -p blockdb --example receipts`.

use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{Db, VerifyOptions, doc};

/// Plays both roles: the operator of the database, and the auditor.
pub fn main() -> blockdb::Result<()> {
    // With the path of a folder instead of `:memory:`, the records outlast the program.
    let db = Db::open(":memory:")?;
    let payments = db.create_collection("payments", Default::default())?;
    payments.insert(("p-1", doc! { "customer": "ada", "cents": 1200 }))?;

    // The auditor gets the verifier key once, over a trusted channel, and a receipt for each record in question.
    let keys = VerifierKeys::parse(&db.verifier_key()?)?;
    let receipt = payments.prove("p-1")?;

    // The check needs no database and no network. A receipt of another record is valid too, so name the expected one.
    let expected = CheckOptions { key: Some("p-1"), ..Default::default() };
    let checked = blockdb::check_with(&receipt, &keys, expected)?;
    assert_eq!(checked.collection, "payments");
    assert!(checked.body_matches, "the receipt contains the document");
    println!("proven: {}", checked.record.to_json());

    // A receipt with a changed document is refused.
    let mut forged = receipt.clone();
    let field_offset = forged.windows(8).position(|bytes| bytes == b"customer");
    forged[field_offset.expect("the receipt contains the document")] = b'C';
    let refusal = blockdb::check(&forged, &keys).expect_err("the document was changed");
    println!("refused: {refusal}");

    // An auditor who has kept a checkpoint can later see that the log has only grown.
    let checkpoint = payments.checkpoint()?;
    payments.insert(("p-2", doc! { "customer": "grace", "cents": 800 }))?;
    let options = VerifyOptions {
        verifier_keys: Some(keys),
        against: Some(checkpoint),
        ..Default::default()
    };
    let report = db.verify(&options, &|_done, _total| {})?;
    assert!(report.is_clean());
    println!("verified: the log continues the checkpoint");

    db.close()
}
