//! The generic methods that have a new name. Only a call can name most of them.

use std::sync::Arc;

use blockdb::api::operation::{Facts, Offer, Operation};
use blockdb::api::parts::Snapshot;
use blockdb::api::remote::lanes::Writes;
use blockdb::api::remote::pool::{Pool, Use};
use blockdb::proof::{Assessment, Standing};
use blockdb::{Document, Error, Options};

fn _options(options: &Options) {
    let _ = options.restore_given("backup", "restored", &[], None);
}

fn _operations<O: Operation>(facts: Facts, snapshot: &Snapshot) {
    let _ = Offer::generic::<O>();
    let _ = Offer::typed_all([facts]);
    let _ = snapshot.counted(|| Ok(()));
}

async fn _client(pool: &Pool<()>, class: Use, writes: &Arc<Writes>) {
    pool.limit(1);
    let _ = pool.take(class);
    let _ = writes.request(None, None, |_| async { Ok(()) }).await;
}

fn _verifier(assessment: &mut Assessment, document: &Document, error: &Error) {
    assessment.require("topic", Standing::Open, "text");
    assessment.mention("topic", Standing::Open, "text");
    assessment.limit("topic", Standing::Open, "text");
    assessment.dated([]);
    let _ = document.fields_named(|_| true);
    let _ = error.reworded("detail");
}
