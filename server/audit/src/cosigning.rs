//! Asks witnesses to cosign checkpoints (C2SP tlog-witness). A server repeats [`request_cosignature`] for each new
//! checkpoint. A database without a server calls [`ask_now`] or [`request_cosignatures`].

mod address;

use std::time::Duration;

use blockdb::api::witness::{CosignExchange, store_cosignatures};
use blockdb::proof::{Note, NoteSignature};
use blockdb::unstable::limits::NOTE_BYTES_MAX;
use blockdb::{Code, Collection, Cosigned, Error, Result, WitnessReply};
use blockdb_storage::https::{PostClient, Uri};
use blockdb_storage::runtime::{block_on, run_blocking};
use futures_util::future::join_all;

pub use address::{WitnessAddress, parse_addresses, parse_policy};

/// Time limit for each response of a witness.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// [`request_cosignatures`] for other languages. `witnesses` and `policy` have the form of the settings in `[witness]`. Fails with
/// `unavailable` if fewer witnesses have signed than the policy demands, and with `integrity_violation` if one has
/// signed another history of the log.
pub fn ask_now(collection: &Collection, witnesses: &[String], policy: &str) -> Result<Cosigned> {
    let witnesses = parse_addresses(witnesses)?;
    if witnesses.is_empty() {
        return Err(Error::invalid(
            "no witness given: write its URL, a space and its verifier key",
        ));
    }
    let quorum = parse_policy(policy, witnesses.len())?;
    let cosigned = request_cosignatures(collection, &witnesses, quorum, RESPONSE_TIMEOUT)?;
    cosigned.check(quorum)?;
    Ok(cosigned)
}

/// Signs the log of a collection, asks `witnesses` concurrently to cosign the checkpoint, and stores their signatures.
/// `quorum` of them must sign.
pub fn request_cosignatures(
    collection: &Collection,
    witnesses: &[WitnessAddress],
    quorum: usize,
    timeout: Duration,
) -> Result<Cosigned> {
    block_on(|| async move {
        cosign_all(collection, witnesses, quorum, PostClient::new(timeout)?).await
    })
}

async fn cosign_all(
    collection: &Collection,
    witnesses: &[WitnessAddress],
    quorum: usize,
    client: PostClient,
) -> Result<Cosigned> {
    let task_collection = collection.clone();
    let checkpoint_text = run_blocking(move || task_collection.checkpoint()).await?;
    let checkpoint_text = &*checkpoint_text;
    let client = &client;
    let responses = witnesses.iter().map(|witness| async move {
        let exchange = CosignExchange::begin(collection, checkpoint_text, &witness.key, 0)?;
        request_cosignature(client, witness, exchange).await
    });
    let responses = join_all(responses).await;
    let mut note = Note::parse(checkpoint_text)?;
    let mut cosigned =
        Cosigned { note: String::new(), witnesses: Vec::new(), failures: Vec::new() };
    for (witness, response) in witnesses.iter().zip(responses) {
        let name = witness.key.name().to_owned();
        match response.and_then(|signature| note.add_or_replace_signature(signature)) {
            Ok(()) => cosigned.witnesses.push(name),
            Err(error) => cosigned.failures.push((name, error)),
        }
    }
    cosigned.note = note.to_string();
    if !cosigned.witnesses.is_empty() {
        let collection = collection.clone();
        let checkpoint_text = cosigned.note.clone();
        let keys: Vec<_> = witnesses.iter().map(|witness| witness.key.clone()).collect();
        run_blocking(move || store_cosignatures(&collection, &checkpoint_text, &keys, quorum))
            .await?;
    }
    Ok(cosigned)
}

/// Asks one witness. The steps that read the database run on threads for blocking work.
pub async fn request_cosignature(
    client: &PostClient,
    address: &WitnessAddress,
    mut exchange: CosignExchange,
) -> Result<NoteSignature> {
    loop {
        let (body, mut pending_exchange) =
            run_blocking(move || Ok((exchange.next_request_body()?, exchange))).await?;
        let reply = post(client, &address.url, body).await?;
        let (cosignature, next_exchange) =
            run_blocking(move || Ok((pending_exchange.handle_reply(&reply)?, pending_exchange)))
                .await?;
        match cosignature {
            Some(signature) => return Ok(signature),
            None => exchange = next_exchange,
        }
    }
}

/// Sends a request to a witness. Fails with `unavailable` if there is no response in time.
async fn post(client: &PostClient, url: &Uri, body: String) -> Result<WitnessReply> {
    let response = client.post(url, "text/plain; charset=utf-8", body.into(), NOTE_BYTES_MAX);
    let to_error = |reason: String| Error::new(Code::Unavailable, format!("{url}: {reason}"));
    let (status, body) = response.await.map_err(to_error)?;
    Ok(WitnessReply { status, body: String::from_utf8_lossy(&body).into_owned() })
}
