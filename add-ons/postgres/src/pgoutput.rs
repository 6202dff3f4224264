//! The messages of logical replication, and those of the plugin `pgoutput` in version 1 inside of them. PostgreSQL's manual
//! specifies them in "Streaming Replication Protocol" and "Logical Replication Message Formats".

use std::borrow::Cow;

use blockdb::{Code, Error, Result};

use crate::client::charset::Charset;
use crate::lsn::Lsn;

/// PostgreSQL counts microseconds from the year 2000.
const POSTGRES_EPOCH_US: i64 = 946_684_800_000_000;

/// The tag, two positions and a time.
const DATA_HEADER_BYTES: usize = 25;

/// A message of the server's replication stream.
pub(crate) enum ReplicationFrame<'a> {
    /// A message of the plugin, and when the server sent it.
    Data { sent_us: i64, message: PgOutputMessage<'a> },
    /// All transactions that were committed before `end` have been sent.
    KeepAlive { end: Lsn, wants_reply: bool },
}

/// A message of the plugin. Times count from 1970.
pub(crate) enum PgOutputMessage<'a> {
    Begin {
        commit_lsn: Lsn,
        time_us: i64,
        xid: u32,
    },
    Commit {
        end: Lsn,
        time_us: i64,
    },
    Relation(Relation),
    Insert {
        table_oid: u32,
        new: Vec<Cell<'a>>,
    },
    /// `old` is sent if the key has changed, or with `REPLICA IDENTITY FULL`.
    Update {
        table_oid: u32,
        old: Option<Vec<Cell<'a>>>,
        new: Vec<Cell<'a>>,
    },
    Delete {
        table_oid: u32,
        old: Vec<Cell<'a>>,
    },
    Truncate {
        table_oids: Vec<u32>,
    },
    /// From `pg_logical_emit_message`, as a part of a transaction.
    LogicalMessage {
        prefix: &'a [u8],
        content: &'a [u8],
    },
    /// An origin, a type, or an emitted message outside of transactions.
    Other,
}

/// The columns of a table at this point of the stream.
pub(crate) struct Relation {
    pub oid: u32,
    pub columns: Vec<RelationColumn>,
}

pub(crate) struct RelationColumn {
    pub name: String,
    pub type_oid: u32,
    /// Whether it belongs to an index that is the replica identity.
    pub is_key: bool,
}

/// The value of a column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Cell<'a> {
    /// In an old row, this can also mean that the column was not sent.
    Null,
    /// A large value that the update did not change, and that is not sent.
    Unchanged,
    Text(&'a [u8]),
}

impl<'a> ReplicationFrame<'a> {
    /// The bytes of a frame, with its texts converted from `charset`.
    pub fn transcode_to_utf8(bytes: &'a [u8], charset: Option<Charset>) -> Result<Cow<'a, [u8]>> {
        match bytes.split_at_checked(DATA_HEADER_BYTES) {
            Some((header @ [b'w', ..], message)) if charset.is_some() => {
                Ok([header, &PgOutputMessage::transcode_to_utf8(message, charset)?].concat().into())
            }
            _ => Ok(bytes.into()),
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self> {
        let mut input = MessageReader(bytes);
        match input.byte()? {
            b'w' => {
                input.take(16)?;
                Ok(ReplicationFrame::Data {
                    sent_us: input.time_us()?,
                    message: PgOutputMessage::decode(input.0)?,
                })
            }
            b'k' => {
                let end = input.lsn()?;
                input.time_us()?;
                Ok(ReplicationFrame::KeepAlive { end, wants_reply: input.byte()? != 0 })
            }
            tag => Err(unknown_tag_error(tag)),
        }
    }
}

impl<'a> PgOutputMessage<'a> {
    /// The bytes of a message, with its texts converted from `charset`.
    pub fn transcode_to_utf8(bytes: &'a [u8], charset: Option<Charset>) -> Result<Cow<'a, [u8]>> {
        let Some(charset) = charset else { return Ok(bytes.into()) };
        let mut input = MessageReader(bytes);
        let mut out = Vec::with_capacity(bytes.len());
        let encode_name = |text: &[u8]| [&charset.decode(text)[..], &[0]].concat();
        let with_length_prefix = |text: &[u8]| [&(text.len() as u32).to_be_bytes(), text].concat();
        match bytes.first() {
            Some(b'R') => {
                // The tag and the OID, the schema and the table, then the identity and the number of columns.
                out.extend(input.take(5)?);
                out.extend(encode_name(input.c_string()?));
                out.extend(encode_name(input.c_string()?));
                out.extend(input.take(3)?);
                while !input.0.is_empty() {
                    out.push(input.byte()?);
                    out.extend(encode_name(input.c_string()?));
                    out.extend(input.take(8)?);
                }
            }
            Some(b'I' | b'U' | b'D') => {
                out.extend(input.take(5)?);
                while !input.0.is_empty() {
                    let tag = input.byte()?;
                    out.push(tag);
                    match tag {
                        b'K' | b'O' | b'N' => out.extend(input.take(2)?),
                        b't' => out
                            .extend(with_length_prefix(&charset.decode(input.length_prefixed()?))),
                        _ => {}
                    }
                }
            }
            Some(b'M') => {
                out.extend(input.take(10)?);
                out.extend(encode_name(input.c_string()?));
                // An application can also pass UTF-8 as bytes.
                let content = input.length_prefixed()?;
                out.extend(with_length_prefix(&if str::from_utf8(content).is_ok() {
                    content.into()
                } else {
                    charset.decode(content)
                }));
            }
            _ => return Ok(bytes.into()),
        }
        Ok(out.into())
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self> {
        let mut input = MessageReader(bytes);
        Ok(match input.byte()? {
            b'B' => PgOutputMessage::Begin {
                commit_lsn: input.lsn()?,
                time_us: input.time_us()?,
                xid: input.u32()?,
            },
            b'C' => {
                input.take(9)?;
                PgOutputMessage::Commit { end: input.lsn()?, time_us: input.time_us()? }
            }
            b'R' => PgOutputMessage::Relation(input.relation()?),
            b'I' => PgOutputMessage::Insert { table_oid: input.u32()?, new: input.row()? },
            b'U' => {
                let table_oid = input.u32()?;
                let old = if input.0.first() == Some(&b'N') { None } else { Some(input.row()?) };
                PgOutputMessage::Update { table_oid, old, new: input.row()? }
            }
            b'D' => PgOutputMessage::Delete { table_oid: input.u32()?, old: input.row()? },
            b'T' => {
                let count = input.u32()?;
                input.byte()?;
                PgOutputMessage::Truncate {
                    table_oids: (0..count).map(|_| input.u32()).collect::<Result<_>>()?,
                }
            }
            b'M' if input.byte()? == 1 => {
                input.lsn()?;
                PgOutputMessage::LogicalMessage {
                    prefix: input.c_string()?,
                    content: input.length_prefixed()?,
                }
            }
            b'M' | b'O' | b'Y' => PgOutputMessage::Other,
            tag => return Err(unknown_tag_error(tag)),
        })
    }
}

/// The client's report. The server frees the WAL before `stored_lsn`, and answers with a keep-alive message.
pub(crate) fn encode_status_update(received_lsn: Lsn, stored_lsn: Lsn) -> Vec<u8> {
    let numbers = [received_lsn.0, stored_lsn.0, stored_lsn.0, 0].map(u64::to_be_bytes);
    [&b"r"[..], numbers.as_flattened(), &[1]].concat()
}

struct MessageReader<'a>(&'a [u8]);

impl<'a> MessageReader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(|| malformed_stream_error("a message ends too early"))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("take returns N bytes"))
    }

    fn byte(&mut self) -> Result<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn lsn(&mut self) -> Result<Lsn> {
        self.array().map(u64::from_be_bytes).map(Lsn)
    }

    fn time_us(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.array()?).saturating_add(POSTGRES_EPOCH_US))
    }

    /// A text that ends with a zero byte.
    fn c_string(&mut self) -> Result<&'a [u8]> {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        Ok(&self.take(length + 1)?[..length])
    }

    fn length_prefixed(&mut self) -> Result<&'a [u8]> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    /// A tuple with the letter before it.
    fn row(&mut self) -> Result<Vec<Cell<'a>>> {
        self.byte()?;
        let count = self.u16()?;
        let mut cells = Vec::with_capacity(count.into());
        for _ in 0..count {
            cells.push(match self.byte()? {
                b'n' => Cell::Null,
                b'u' => Cell::Unchanged,
                b't' => Cell::Text(self.length_prefixed()?),
                tag => return Err(unknown_tag_error(tag)),
            });
        }
        Ok(cells)
    }

    fn relation(&mut self) -> Result<Relation> {
        let oid = self.u32()?;
        let _schema = self.c_string()?;
        let _name = self.c_string()?;
        // With `REPLICA IDENTITY FULL`, all columns have the flag of a key.
        let has_full_replica_identity = self.byte()? == b'f';
        let columns = (0..self.u16()?).map(|_| {
            let is_key = self.byte()? & 1 == 1 && !has_full_replica_identity;
            let name = String::from_utf8(self.c_string()?.to_vec());
            let name =
                name.map_err(|_| malformed_stream_error("the name of a column is not UTF-8"))?;
            let type_oid = self.u32()?;
            let _modifier = self.u32()?;
            Ok(RelationColumn { name, type_oid, is_key })
        });
        Ok(Relation { oid, columns: columns.collect::<Result<_>>()? })
    }
}

fn unknown_tag_error(tag: u8) -> Error {
    malformed_stream_error(&format!("a message has the unknown tag {:?}", char::from(tag)))
}

pub(crate) fn malformed_stream_error(detail: &str) -> Error {
    Error::new(Code::Unsupported, format!("cannot read PostgreSQL's stream of changes: {detail}"))
}
