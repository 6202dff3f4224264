//! Sends random messages to every gRPC method. Each call must get a response, none may end in an internal error, and
//! the server must keep running.

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Db, doc};
use blockdb_test_support::wait;
use bytes::{Buf, BufMut, Bytes};
use tokio_stream::StreamExt;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};

use crate::serving::Served;

/// A codec that passes message bytes through unchanged.
#[derive(Clone, Copy, Debug, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// The names of all methods, read from the `rpc` lines of the protocol file.
fn methods() -> Vec<String> {
    let protocol = include_str!("../../../../proto/blockdb/v1/blockdb.proto");
    let named = protocol.lines().filter_map(|line| line.trim().strip_prefix("rpc "));
    named.map(|rest| rest.split('(').next().unwrap().to_owned()).collect()
}

/// Builds a message that is almost valid: random field numbers, with strings and numbers that have a meaning in this
/// test.
fn message(dice: &mut SeededRng) -> Bytes {
    let words = ["events", "e-1", "", "ä", "_system", "x/../y", "1", "{\"n\":1}", "[]", "\u{0}"];
    let mut bytes = Vec::new();
    for _ in 0..dice.below(6) {
        let field = (1 + dice.below(9)) << 3;
        match dice.below(4) {
            0 => {
                bytes.push(field as u8);
                bytes.extend_from_slice(&[0xff, (dice.below(127)) as u8]);
            }
            1 | 2 => {
                let word = words[dice.below(words.len() as u64) as usize];
                bytes.push(field as u8 | 2);
                // A string, or a nested message that looks like a JSON document.
                if dice.chance(1, 3) {
                    bytes.extend_from_slice(&[word.len() as u8 + 2, 0x12]);
                }
                bytes.push(word.len() as u8);
                bytes.extend_from_slice(word.as_bytes());
            }
            _ => bytes.extend((0..dice.below(20)).map(|_| dice.below(256) as u8)),
        }
    }
    bytes.into()
}

#[test]
fn arbitrary_messages_get_a_response() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let served = Served::grpc(db);
    let rounds = std::env::var("BLOCKDB_ROUNDS").ok().and_then(|text| text.parse().ok());
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    let mut dice = SeededRng::new(seed);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let found = runtime.block_on(async {
        let channel = Endpoint::from_shared(served.url.clone()).unwrap().connect().await.unwrap();
        let mut found = std::collections::BTreeMap::<String, u32>::new();
        for round in 0..rounds.unwrap_or(40) {
            for method in methods() {
                let path = format!("/blockdb.v1.BlockDB/{method}");
                let path = PathAndQuery::try_from(path).unwrap();
                let mut client = Grpc::new(channel.clone());
                client.ready().await.unwrap();
                let sent = tokio_stream::iter([message(&mut dice)]);
                // A feed has no end, so only the first message of a response is read.
                let asked = client.streaming(Request::new(sent), path, Raw);
                let answer = async {
                    match asked.await {
                        Ok(answer) => match answer.into_inner().next().await {
                            Some(Err(status)) => status.code(),
                            _ => Code::Ok,
                        },
                        Err(status) => status.code(),
                    }
                };
                let code = tokio::time::timeout(wait::TIMEOUT, answer).await;
                let code = code.unwrap_or_else(|_| panic!("{method} hangs, seed {seed}"));
                let is_defect =
                    code == Code::Unknown || (code == Code::Internal && served.panics() > 0);
                assert!(!is_defect, "{method}: {code:?} in round {round}, seed {seed}");
                *found.entry(format!("{code:?}")).or_default() += 1;
            }
        }
        found
    });
    println!("{found:?}");
    assert!(found.len() > 3, "hardly anything was reached: {found:?}");
    assert_eq!(served.panics(), 0);
    // Random messages may have dropped the collection, so create a new one to check that the server still works.
    Db::connect(&served.url).unwrap().create_collection("after", Default::default()).unwrap();
}
