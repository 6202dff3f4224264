//! Checks whether bytes are the canonical encoding of a document. Every item is read with minicbor,
//! and the number of bytes read is compared with the shortest encoding. Nothing is allocated for
//! values, and the recursion is limited by the nesting limit.

use minicbor::Decoder;
use minicbor::data::Type;

use super::encode::{
    MICROS_KEY, SECONDS_KEY, TIMESTAMP_TAG, check_depth, encoded_head_len, shortest_float_len,
};
use super::{Timestamp, check_field_name, check_size};
use crate::error::{Code, Error, Result};

/// Accepts `bytes` only if they are the canonical encoding of a document. Returns
/// `invalid_argument` with the offset of the first deviation, or `too_large` with the limit.
pub fn check_canonical(bytes: &[u8]) -> Result<()> {
    check_size(bytes.len())?;
    let mut validator = Validator { decoder: Decoder::new(bytes), bytes };
    match validator.check_object(1) {
        Ok(()) if validator.decoder.position() == bytes.len() => Ok(()),
        Ok(()) => Err(validator.to_error(Violation::NotCanonical("bytes after the document"))),
        Err(violation) => Err(validator.to_error(violation)),
    }
}

struct Validator<'b> {
    decoder: Decoder<'b>,
    bytes: &'b [u8],
}

enum Violation {
    /// Well-formed CBOR that is not canonical, or that no document may contain.
    NotCanonical(&'static str),
    /// Malformed CBOR, or another type than expected.
    Malformed(minicbor::decode::Error),
    /// A violation of a rule that applies to documents from all sources.
    Refused(super::InvalidValueError),
}

impl From<minicbor::decode::Error> for Violation {
    fn from(error: minicbor::decode::Error) -> Self {
        Violation::Malformed(error)
    }
}

impl From<super::InvalidValueError> for Violation {
    fn from(refusal: super::InvalidValueError) -> Self {
        Violation::Refused(refusal)
    }
}

impl<'b> Validator<'b> {
    fn to_error(&self, violation: Violation) -> Error {
        let (code, reason) = match violation {
            Violation::NotCanonical(reason) => (Code::InvalidArgument, reason.to_owned()),
            Violation::Malformed(error) => (Code::InvalidArgument, error.to_string()),
            Violation::Refused(refusal) => (refusal.code, refusal.to_string()),
        };
        let offset = self.decoder.position();
        Error::new(code, format!("not a canonical document, before byte {offset}: {reason}"))
    }

    fn check_object(&mut self, depth: usize) -> Result<(), Violation> {
        check_depth(depth)?;
        let start = self.decoder.position();
        let Some(field_count) = self.decoder.map()? else {
            return Err(Violation::NotCanonical("an object of indefinite length"));
        };
        self.check_shortest_head(start, field_count, 0)?;
        let mut previous_encoded_name: &'b [u8] = &[];
        for _ in 0..field_count {
            let start = self.decoder.position();
            let name = self.decoder.str()?;
            self.check_shortest_head(start, name.len() as u64, name.len())?;
            check_field_name(name)?;
            let encoded = &self.bytes[start..self.decoder.position()];
            if previous_encoded_name >= encoded {
                return Err(Violation::NotCanonical("fields out of order or given twice"));
            }
            previous_encoded_name = encoded;
            self.check_value(depth)?;
        }
        Ok(())
    }

    fn check_value(&mut self, depth: usize) -> Result<(), Violation> {
        let start = self.decoder.position();
        match self.decoder.datatype()? {
            Type::Null => Ok(self.decoder.null()?),
            Type::Bool => self.decoder.bool().map(drop).map_err(Into::into),
            Type::U8 | Type::U16 | Type::U32 | Type::U64 => self.check_int().map(drop),
            Type::I8 | Type::I16 | Type::I32 | Type::I64 | Type::Int => self.check_int().map(drop),
            Type::F16 | Type::F32 | Type::F64 => self.check_float(start),
            Type::String => {
                let text = self.decoder.str()?;
                self.check_shortest_head(start, text.len() as u64, text.len())
            }
            Type::Bytes => {
                let bytes = self.decoder.bytes()?;
                self.check_shortest_head(start, bytes.len() as u64, bytes.len())
            }
            Type::Array => self.check_array(depth + 1),
            Type::Map => self.check_object(depth + 1),
            Type::Tag => self.check_timestamp(start),
            _ => Err(Violation::NotCanonical("an item that no document holds")),
        }
    }

    fn check_array(&mut self, depth: usize) -> Result<(), Violation> {
        check_depth(depth)?;
        let start = self.decoder.position();
        let Some(item_count) = self.decoder.array()? else {
            return Err(Violation::NotCanonical("an array of indefinite length"));
        };
        self.check_shortest_head(start, item_count, 0)?;
        for _ in 0..item_count {
            self.check_value(depth)?;
        }
        Ok(())
    }

    fn check_int(&mut self) -> Result<i64, Violation> {
        let start = self.decoder.position();
        let value = self.decoder.i64()?;
        // CBOR encodes a negative integer n as -1 - n, which is its bitwise complement.
        self.check_shortest_head(start, (value ^ (value >> 63)) as u64, 0)?;
        Ok(value)
    }

    fn check_float(&mut self, start: usize) -> Result<(), Violation> {
        let value = self.decoder.f64()?;
        if !value.is_finite() {
            return Err(Violation::NotCanonical("NaN or an infinity"));
        }
        if self.decoder.position() - start != 1 + shortest_float_len(value) {
            return Err(Violation::NotCanonical("a float that has a shorter form"));
        }
        Ok(())
    }

    fn check_timestamp(&mut self, start: usize) -> Result<(), Violation> {
        let tag = self.decoder.tag()?.as_u64();
        if tag != TIMESTAMP_TAG {
            return Err(Violation::NotCanonical("a tag other than 1001"));
        }
        self.check_shortest_head(start, tag, 0)?;
        let start = self.decoder.position();
        let entry_count = self.decoder.map()?;
        self.check_shortest_head(start, 2, 0)?;
        let seconds = (self.check_int()? == SECONDS_KEY).then(|| self.check_int()).transpose()?;
        let micros = (self.check_int()? == MICROS_KEY).then(|| self.check_int()).transpose()?;
        match (entry_count, seconds, micros) {
            (Some(2), Some(seconds), Some(micros))
                if Timestamp::from_seconds_and_micros(seconds, micros).is_some() =>
            {
                Ok(())
            }
            _ => Err(Violation::NotCanonical(
                "a time that is not seconds and microseconds of years 0 to 9999",
            )),
        }
    }

    /// Checks that the head of the current item is the shortest for `number`. The item starts at
    /// `start`, and its head is followed by `payload_bytes` bytes.
    fn check_shortest_head(
        &self,
        start: usize,
        number: u64,
        payload_bytes: usize,
    ) -> Result<(), Violation> {
        if self.decoder.position() - start != encoded_head_len(number) + payload_bytes {
            return Err(Violation::NotCanonical("a number or length that has a shorter form"));
        }
        Ok(())
    }
}
