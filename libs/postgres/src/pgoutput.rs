//! The messages of logical replication, and those of the plugin `pgoutput` in version 1 inside of them. PostgreSQL's manual
//! specifies them in "Streaming Replication Protocol" and "Logical Replication Message Formats".

use std::borrow::Cow;

use blockdb::{Code, Error, Result};

use crate::client::charset::Charset;
use crate::lsn::Lsn;

/// PostgreSQL counts microseconds from the year 2000.
const EPOCH_US: i64 = 946_684_800_000_000;

/// The tag, two positions and a time.
const DATA_HEAD_BYTES: usize = 25;

/// A message of the server's replication stream.
pub(crate) enum Frame<'a> {
    /// A message of the plugin, and when the server sent it.
    Data { sent_us: i64, message: Message<'a> },
    /// All transactions that were committed before `end` have been sent.
    KeepAlive { end: Lsn, wants_reply: bool },
}

/// A message of the plugin. Times count from 1970.
pub(crate) enum Message<'a> {
    Begin {
        commit: Lsn,
        time_us: i64,
        transaction: u32,
    },
    Commit {
        end: Lsn,
        time_us: i64,
    },
    Relation(Relation),
    Insert {
        table: u32,
        new: Vec<Cell<'a>>,
    },
    /// `old` is sent if the key has changed, or with `REPLICA IDENTITY FULL`.
    Update {
        table: u32,
        old: Option<Vec<Cell<'a>>>,
        new: Vec<Cell<'a>>,
    },
    Delete {
        table: u32,
        old: Vec<Cell<'a>>,
    },
    Truncate {
        tables: Vec<u32>,
    },
    /// From `pg_logical_emit_message`, as a part of a transaction.
    Emitted {
        prefix: &'a [u8],
        content: &'a [u8],
    },
    /// An origin, a type, or an emitted message outside of transactions.
    Other,
}

/// The columns of a table at this point of the stream.
pub(crate) struct Relation {
    pub oid: u32,
    pub columns: Vec<SentColumn>,
}

pub(crate) struct SentColumn {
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

impl<'a> Frame<'a> {
    /// The bytes of a frame, with its texts converted from `charset`.
    pub fn in_utf8(bytes: &'a [u8], charset: Option<Charset>) -> Result<Cow<'a, [u8]>> {
        match bytes.split_at_checked(DATA_HEAD_BYTES) {
            Some((head @ [b'w', ..], message)) if charset.is_some() => {
                Ok([head, &Message::in_utf8(message, charset)?].concat().into())
            }
            _ => Ok(bytes.into()),
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self> {
        let mut input = Input(bytes);
        match input.byte()? {
            b'w' => {
                input.take(16)?;
                Ok(Frame::Data { sent_us: input.time_us()?, message: Message::decode(input.0)? })
            }
            b'k' => {
                let end = input.lsn()?;
                input.time_us()?;
                Ok(Frame::KeepAlive { end, wants_reply: input.byte()? != 0 })
            }
            tag => Err(unexpected(tag)),
        }
    }
}

impl<'a> Message<'a> {
    /// The bytes of a message, with its texts converted from `charset`.
    pub fn in_utf8(bytes: &'a [u8], charset: Option<Charset>) -> Result<Cow<'a, [u8]>> {
        let Some(charset) = charset else { return Ok(bytes.into()) };
        let mut input = Input(bytes);
        let mut out = Vec::with_capacity(bytes.len());
        let name = |text: &[u8]| [&charset.decode(text)[..], &[0]].concat();
        let counted = |text: &[u8]| [&(text.len() as u32).to_be_bytes(), text].concat();
        match bytes.first() {
            Some(b'R') => {
                // The tag and the OID, the schema and the table, then the identity and the number of columns.
                out.extend(input.take(5)?);
                out.extend(name(input.text()?));
                out.extend(name(input.text()?));
                out.extend(input.take(3)?);
                while !input.0.is_empty() {
                    out.push(input.byte()?);
                    out.extend(name(input.text()?));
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
                        b't' => out.extend(counted(&charset.decode(input.counted()?))),
                        _ => {}
                    }
                }
            }
            Some(b'M') => {
                out.extend(input.take(10)?);
                out.extend(name(input.text()?));
                // An application can also pass UTF-8 as bytes.
                let content = input.counted()?;
                out.extend(counted(&if str::from_utf8(content).is_ok() {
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
        let mut input = Input(bytes);
        Ok(match input.byte()? {
            b'B' => Message::Begin {
                commit: input.lsn()?,
                time_us: input.time_us()?,
                transaction: input.u32()?,
            },
            b'C' => {
                input.take(9)?;
                Message::Commit { end: input.lsn()?, time_us: input.time_us()? }
            }
            b'R' => Message::Relation(input.relation()?),
            b'I' => Message::Insert { table: input.u32()?, new: input.row()? },
            b'U' => {
                let table = input.u32()?;
                let old = if input.0.first() == Some(&b'N') { None } else { Some(input.row()?) };
                Message::Update { table, old, new: input.row()? }
            }
            b'D' => Message::Delete { table: input.u32()?, old: input.row()? },
            b'T' => {
                let count = input.u32()?;
                input.byte()?;
                Message::Truncate {
                    tables: (0..count).map(|_| input.u32()).collect::<Result<_>>()?,
                }
            }
            b'M' if input.byte()? == 1 => {
                input.lsn()?;
                Message::Emitted { prefix: input.text()?, content: input.counted()? }
            }
            b'M' | b'O' | b'Y' => Message::Other,
            tag => return Err(unexpected(tag)),
        })
    }
}

/// The client's report. The server frees the WAL before `stored`, and answers with a keep-alive message.
pub(crate) fn status_update(received: Lsn, stored: Lsn) -> Vec<u8> {
    let numbers = [received.0, stored.0, stored.0, 0].map(u64::to_be_bytes);
    [&b"r"[..], numbers.as_flattened(), &[1]].concat()
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(|| malformed("a message ends too early"))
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
        Ok(i64::from_be_bytes(self.array()?).saturating_add(EPOCH_US))
    }

    /// A text that ends with a zero byte.
    fn text(&mut self) -> Result<&'a [u8]> {
        let length = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        Ok(&self.take(length + 1)?[..length])
    }

    fn counted(&mut self) -> Result<&'a [u8]> {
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
                b't' => Cell::Text(self.counted()?),
                tag => return Err(unexpected(tag)),
            });
        }
        Ok(cells)
    }

    fn relation(&mut self) -> Result<Relation> {
        let oid = self.u32()?;
        let _schema = self.text()?;
        let _name = self.text()?;
        // With `REPLICA IDENTITY FULL`, all columns have the flag of a key.
        let is_full = self.byte()? == b'f';
        let columns = (0..self.u16()?).map(|_| {
            let is_key = self.byte()? & 1 == 1 && !is_full;
            let name = String::from_utf8(self.text()?.to_vec());
            let name = name.map_err(|_| malformed("the name of a column is not UTF-8"))?;
            let type_oid = self.u32()?;
            let _modifier = self.u32()?;
            Ok(SentColumn { name, type_oid, is_key })
        });
        Ok(Relation { oid, columns: columns.collect::<Result<_>>()? })
    }
}

fn unexpected(tag: u8) -> Error {
    malformed(&format!("a message has the unknown tag {:?}", char::from(tag)))
}

pub(crate) fn malformed(what: &str) -> Error {
    Error::new(Code::Unsupported, format!("cannot read PostgreSQL's stream of changes: {what}"))
}
