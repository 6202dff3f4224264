//! Asks witnesses on request, for databases without a server.

use std::time::Duration;

use blockdb::api::witness::{Exchange, store};
use blockdb::proof::Note;
use blockdb::{Code, Collection, Cosigned, Error, Result};
use futures_util::future::join_all;

use super::sender::Sender;
use super::settings::{Address, addresses, parse_policy};
use super::{blocking, cosignature};

/// Time limit for each answer of a witness.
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

/// Signs the log of a collection, asks `witnesses` at the same time to cosign the checkpoint, and stores their
/// signatures. `needed` of them must sign.
pub fn ask_once(
    collection: &Collection,
    witnesses: &[Address],
    needed: usize,
    timeout: Duration,
) -> Result<Cosigned> {
    let unavailable = |what: &str, error: std::io::Error| {
        Error::new(Code::Unavailable, format!("cannot start a {what}: {error}"))
    };
    // The caller's thread may belong to another runtime.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| unavailable("runtime", error))?;
            runtime.block_on(ask(collection, witnesses, needed, Sender::new(timeout)?))
        });
        let asked = thread.map_err(|error| unavailable("thread", error))?.join();
        asked.unwrap_or_else(|_| Err(Error::new(Code::Internal, "asking witnesses panicked")))
    })
}

async fn ask(
    collection: &Collection,
    witnesses: &[Address],
    needed: usize,
    sender: Sender,
) -> Result<Cosigned> {
    let signing = collection.clone();
    let text = blocking(move || signing.checkpoint()).await?;
    let (text, sender) = (&*text, &sender);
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
        let (collection, text) = (collection.clone(), cosigned.note.clone());
        let keys: Vec<_> = witnesses.iter().map(|witness| witness.key.clone()).collect();
        blocking(move || store(&collection, &text, &keys, needed)).await?;
    }
    Ok(cosigned)
}
