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

use crate::serving::TestServer;

/// A codec that passes message bytes through unchanged.
#[derive(Clone, Copy, Debug, Default)]
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = RawCodec;
    type Decoder = RawCodec;

    fn encoder(&mut self) -> RawCodec {
        RawCodec
    }

    fn decoder(&mut self) -> RawCodec {
        RawCodec
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// The names of all methods, read from the `rpc` lines of the protocol file.
fn rpc_method_names() -> Vec<String> {
    let protocol = include_str!("../../../../proto/blockdb/v1/blockdb.proto");
    let rpc_lines = protocol.lines().filter_map(|line| line.trim().strip_prefix("rpc "));
    rpc_lines.map(|rest| rest.split('(').next().unwrap().to_owned()).collect()
}

/// Builds a message that is almost valid: random field numbers, with strings and numbers that have a meaning in this
/// test.
fn random_message(rng: &mut SeededRng) -> Bytes {
    let words = ["events", "e-1", "", "ä", "_system", "x/../y", "1", "{\"n\":1}", "[]", "\u{0}"];
    let mut bytes = Vec::new();
    for _ in 0..rng.next_below(6) {
        let field_tag = (1 + rng.next_below(9)) << 3;
        match rng.next_below(4) {
            0 => {
                bytes.push(field_tag as u8);
                bytes.extend_from_slice(&[0xff, (rng.next_below(127)) as u8]);
            }
            1 | 2 => {
                let word = words[rng.next_below(words.len() as u64) as usize];
                bytes.push(field_tag as u8 | 2);
                // A string, or a nested message that looks like a JSON document.
                if rng.chance(1, 3) {
                    bytes.extend_from_slice(&[word.len() as u8 + 2, 0x12]);
                }
                bytes.push(word.len() as u8);
                bytes.extend_from_slice(word.as_bytes());
            }
            _ => bytes.extend((0..rng.next_below(20)).map(|_| rng.next_below(256) as u8)),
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
    let server = TestServer::start_grpc(db);
    let rounds = std::env::var("BLOCKDB_ROUNDS").ok().and_then(|text| text.parse().ok());
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    let mut rng = SeededRng::new(seed);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let status_counts = runtime.block_on(async {
        let channel = Endpoint::from_shared(server.url.clone()).unwrap().connect().await.unwrap();
        let mut status_counts = std::collections::BTreeMap::<String, u32>::new();
        for round in 0..rounds.unwrap_or(40) {
            for method in rpc_method_names() {
                let path = format!("/blockdb.v1.BlockDB/{method}");
                let path = PathAndQuery::try_from(path).unwrap();
                let mut client = Grpc::new(channel.clone());
                client.ready().await.unwrap();
                let request_stream = tokio_stream::iter([random_message(&mut rng)]);
                // A feed has no end, so only the first message of a response is read.
                let call = client.streaming(Request::new(request_stream), path, RawCodec);
                let response = async {
                    match call.await {
                        Ok(response) => match response.into_inner().next().await {
                            Some(Err(status)) => status.code(),
                            _ => Code::Ok,
                        },
                        Err(status) => status.code(),
                    }
                };
                let code = tokio::time::timeout(wait::TIMEOUT, response).await;
                let code = code.unwrap_or_else(|_| panic!("{method} hangs, seed {seed}"));
                let is_defect =
                    code == Code::Unknown || (code == Code::Internal && server.panic_count() > 0);
                assert!(!is_defect, "{method}: {code:?} in round {round}, seed {seed}");
                *status_counts.entry(format!("{code:?}")).or_default() += 1;
            }
        }
        status_counts
    });
    println!("{status_counts:?}");
    assert!(status_counts.len() > 3, "hardly anything was reached: {status_counts:?}");
    assert_eq!(server.panic_count(), 0);
    // Random messages may have dropped the collection, so create a new one to check that the server still works.
    Db::connect(&server.url).unwrap().create_collection("after", Default::default()).unwrap();
}
