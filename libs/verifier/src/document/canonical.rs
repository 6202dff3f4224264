//! Checks whether bytes are the canonical encoding of a document. Every item is read with minicbor,
//! and the number of bytes read is compared with the shortest encoding. Nothing is allocated for
//! values, and the recursion is limited by the nesting limit.

use minicbor::Decoder;
use minicbor::data::Type;

use super::encode::{MICROS_KEY, SECONDS_KEY, TIMESTAMP_TAG, check_depth, float_bytes, head_bytes};
use super::{Timestamp, check_field_name, check_size};
use crate::error::{Code, Error, Result};

/// Accepts `bytes` only if they are the canonical encoding of a document. Returns
/// `invalid_argument` with the offset of the first deviation, or `too_large` with the limit.
pub fn check_canonical(bytes: &[u8]) -> Result<()> {
    check_size(bytes.len())?;
    let mut check = Validator { decoder: Decoder::new(bytes), bytes };
    match check.object(1) {
        Ok(()) if check.decoder.position() == bytes.len() => Ok(()),
        Ok(()) => Err(check.error(Deviation::NotCanonical("bytes after the document"))),
        Err(deviation) => Err(check.error(deviation)),
    }
}

struct Validator<'b> {
    decoder: Decoder<'b>,
    bytes: &'b [u8],
}

enum Deviation {
    /// Well-formed CBOR that is not canonical, or that no document may contain.
    NotCanonical(&'static str),
    /// Malformed CBOR, or another type than expected.
    Malformed(minicbor::decode::Error),
    /// A violation of a rule that applies to documents from all sources.
    Refused(super::Refusal),
}

impl From<minicbor::decode::Error> for Deviation {
    fn from(error: minicbor::decode::Error) -> Self {
        Deviation::Malformed(error)
    }
}

impl From<super::Refusal> for Deviation {
    fn from(refusal: super::Refusal) -> Self {
        Deviation::Refused(refusal)
    }
}

impl<'b> Validator<'b> {
    fn error(&self, deviation: Deviation) -> Error {
        let (code, what) = match deviation {
            Deviation::NotCanonical(what) => (Code::InvalidArgument, what.to_owned()),
            Deviation::Malformed(error) => (Code::InvalidArgument, error.to_string()),
            Deviation::Refused(refusal) => (refusal.code, refusal.to_string()),
        };
        let offset = self.decoder.position();
        Error::new(code, format!("not a canonical document, before byte {offset}: {what}"))
    }

    fn object(&mut self, depth: usize) -> Result<(), Deviation> {
        check_depth(depth)?;
        let start = self.decoder.position();
        let Some(fields) = self.decoder.map()? else {
            return Err(Deviation::NotCanonical("an object of indefinite length"));
        };
        self.check_shortest_head(start, fields, 0)?;
        let mut previous: &'b [u8] = &[];
        for _ in 0..fields {
            let start = self.decoder.position();
            let name = self.decoder.str()?;
            self.check_shortest_head(start, name.len() as u64, name.len())?;
            check_field_name(name)?;
            let encoded = &self.bytes[start..self.decoder.position()];
            if previous >= encoded {
                return Err(Deviation::NotCanonical("fields out of order or given twice"));
            }
            previous = encoded;
            self.value(depth)?;
        }
        Ok(())
    }

    fn value(&mut self, depth: usize) -> Result<(), Deviation> {
        let start = self.decoder.position();
        match self.decoder.datatype()? {
            Type::Null => Ok(self.decoder.null()?),
            Type::Bool => self.decoder.bool().map(drop).map_err(Into::into),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => self.int().map(drop),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => self.int().map(drop),
            Type::F16 | Type::F32 | Type::F64 => self.float(start),
            Type::String => {
                let text = self.decoder.str()?;
                self.check_shortest_head(start, text.len() as u64, text.len())
            }
            Type::Bytes => {
                let bytes = self.decoder.bytes()?;
                self.check_shortest_head(start, bytes.len() as u64, bytes.len())
            }
            Type::Array => self.array(depth + 1),
            Type::Map => self.object(depth + 1),
            Type::Tag => self.timestamp(start),
            _ => Err(Deviation::NotCanonical("an item that no document holds")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<(), Deviation> {
        check_depth(depth)?;
        let start = self.decoder.position();
        let Some(items) = self.decoder.array()? else {
            return Err(Deviation::NotCanonical("an array of indefinite length"));
        };
        self.check_shortest_head(start, items, 0)?;
        for _ in 0..items {
            self.value(depth)?;
        }
        Ok(())
    }

    fn int(&mut self) -> Result<i64, Deviation> {
        let start = self.decoder.position();
        let value = self.decoder.i64()?;
        // CBOR encodes a negative integer n as -1 - n, which is its bitwise complement.
        self.check_shortest_head(start, (value ^ (value >> 63)) as u64, 0)?;
        Ok(value)
    }

    fn float(&mut self, start: usize) -> Result<(), Deviation> {
        let value = self.decoder.f64()?;
        if !value.is_finite() {
            return Err(Deviation::NotCanonical("NaN or an infinity"));
        }
        if self.decoder.position() - start != 1 + float_bytes(value) {
            return Err(Deviation::NotCanonical("a float that has a shorter form"));
        }
        Ok(())
    }

    fn timestamp(&mut self, start: usize) -> Result<(), Deviation> {
        let tag = self.decoder.tag()?.as_u64();
        if tag != TIMESTAMP_TAG {
            return Err(Deviation::NotCanonical("a tag other than 1001"));
        }
        self.check_shortest_head(start, tag, 0)?;
        let start = self.decoder.position();
        let parts = self.decoder.map()?;
        self.check_shortest_head(start, 2, 0)?;
        let seconds = (self.int()? == SECONDS_KEY).then(|| self.int()).transpose()?;
        let micros = (self.int()? == MICROS_KEY).then(|| self.int()).transpose()?;
        match (parts, seconds, micros) {
            (Some(2), Some(seconds), Some(micros))
                if Timestamp::from_seconds_and_micros(seconds, micros).is_some() =>
            {
                Ok(())
            }
            _ => Err(Deviation::NotCanonical(
                "a time that is not seconds and microseconds of years 0 to 9999",
            )),
        }
    }

    /// Checks that the head of the current item is the shortest for `number`. The item starts at
    /// `start`, and its head is followed by `payload` bytes.
    fn check_shortest_head(
        &self,
        start: usize,
        number: u64,
        payload: usize,
    ) -> Result<(), Deviation> {
        if self.decoder.position() - start != head_bytes(number) + payload {
            return Err(Deviation::NotCanonical("a number or length that has a shorter form"));
        }
        Ok(())
    }
}
