//! Asks witnesses to cosign checkpoints (C2SP tlog-witness). A server repeats [`request_cosignature`] for each new
//! checkpoint. A database without a server calls [`ask_now`] or [`request_cosignatures`].

mod address;

use std::time::Duration;

use blockdb::api::witness::{Exchange, store};
use blockdb::hosting::limits::NOTE_BYTES_MAX;
use blockdb::proof::{Note, NoteSignature};
use blockdb::{Code, Collection, Cosigned, Error, Result, WitnessReply};
use blockdb_storage::https::{Sender, Uri};
use blockdb_storage::runtime::{block_on, blocking};
use futures_util::future::join_all;

pub use address::{Address, addresses, parse_policy};

/// Time limit for each response of a witness.
pub const ANSWER: Duration = Duration::from_secs(10);

/// [`ask_once`] for other languages. `witnesses` and `policy` have the form of the settings in `[witness]`. Fails with
/// `unavailable` if fewer witnesses have signed than the policy demands, and with `integrity_violation` if one has
/// signed another history of the log.
pub fn ask_now(collection: &Collection, witnesses: &[String], policy: &str) -> Result<Cosigned> {
    let witnesses = addresses(witnesses)?;
    if witnesses.is_empty() {
        return Err(Error::invalid(
            "no witness given: write its URL, a space and its verifier key",
        ));
    }
    let needed = parse_policy(policy, witnesses.len())?;
    let cosigned = ask_once(collection, &witnesses, needed, ANSWER)?;
    cosigned.check(needed)?;
    Ok(cosigned)
}

/// Signs the log of a collection, asks `witnesses` concurrently to cosign the checkpoint, and stores their signatures.
/// `quorum` of them must sign.
pub fn ask_once(
    collection: &Collection,
    witnesses: &[Address],
    needed: usize,
    timeout: Duration,
) -> Result<Cosigned> {
    block_on(|| async move { ask(collection, witnesses, needed, Sender::new(timeout)?).await })
}

async fn ask(
    collection: &Collection,
    witnesses: &[Address],
    needed: usize,
    sender: Sender,
) -> Result<Cosigned> {
    let signing = collection.clone();
    let text = blocking(move || signing.checkpoint()).await?;
    let text = &*text;
    let sender = &sender;
    let answers = witnesses.iter().map(|witness| async move {
        let exchange = Exchange::begin(collection, text, &witness.key, 0)?;
        cosignature(sender, witness, exchange).await
    });
    let answers = join_all(answers).await;
    let mut note = Note::parse(text)?;
    let mut cosigned =
        Cosigned { note: String::new(), witnesses: Vec::new(), failures: Vec::new() };
    for (witness, answer) in witnesses.iter().zip(answers) {
        let name = witness.key.name().to_owned();
        match answer.and_then(|line| note.put(line)) {
            Ok(()) => cosigned.witnesses.push(name),
            Err(error) => cosigned.failures.push((name, error)),
        }
    }
    cosigned.note = note.to_string();
    if !cosigned.witnesses.is_empty() {
        let collection = collection.clone();
        let text = cosigned.note.clone();
        let keys: Vec<_> = witnesses.iter().map(|witness| witness.key.clone()).collect();
        blocking(move || store(&collection, &text, &keys, needed)).await?;
    }
    Ok(cosigned)
}

/// Asks one witness. The steps that read the database run on threads for blocking work.
pub async fn cosignature(
    sender: &Sender,
    address: &Address,
    mut exchange: Exchange,
) -> Result<NoteSignature> {
    loop {
        let (body, mut asked) = blocking(move || Ok((exchange.request()?, exchange))).await?;
        let reply = post(sender, &address.url, body).await?;
        let (taken, next) = blocking(move || Ok((asked.take(&reply)?, asked))).await?;
        match taken {
            Some(signature) => return Ok(signature),
            None => exchange = next,
        }
    }
}

/// Sends a request to a witness. Fails with `unavailable` if there is no response in time.
async fn post(sender: &Sender, url: &Uri, body: String) -> Result<WitnessReply> {
    let answer = sender.exchange(url, "text/plain; charset=utf-8", body.into(), NOTE_BYTES_MAX);
    let failed = |why: String| Error::new(Code::Unavailable, format!("{url}: {why}"));
    let (status, body) = answer.await.map_err(failed)?;
    Ok(WitnessReply { status, body: String::from_utf8_lossy(&body).into_owned() })
}
