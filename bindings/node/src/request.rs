//! Decodes requests: a sequence of CBOR items, which are the name of the operation and its arguments in order. `null`
//! means that an argument was omitted. Documents are byte strings with their canonical encoding, which the engine
//! validates strictly. `node/src/writer.ts` encodes requests.

use blockdb::api::range::Keyed;
use blockdb::proof::CheckOptions;
use blockdb::{
    Aggregate, Document, Error, FindQuery, KeyRange, LogBound, Object, Result, TransactionOptions,
    Value,
};
use bytes::Bytes;
use minicbor::Decoder;
use minicbor::data::Type;

/// A request that is being decoded.
pub struct RequestDecoder<'a>(Decoder<'a>);

fn malformed(error: minicbor::decode::Error) -> Error {
    Error::invalid(format!("invalid arguments for the operation: {error}"))
}

impl<'a> RequestDecoder<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        RequestDecoder(Decoder::new(bytes))
    }

    /// Whether there is another argument.
    pub fn has_more(&self) -> bool {
        self.0.position() < self.0.input().len()
    }

    pub fn text(&mut self) -> Result<&'a str> {
        self.0.str().map_err(malformed)
    }

    /// Reads the path of a file or folder that the call writes.
    pub fn output_path(&mut self) -> Result<&'a str> {
        let path = self.text()?;
        blockdb_transfer::files::check_output(path.as_ref())?;
        Ok(path)
    }

    /// Reads a number that is not negative.
    pub fn number(&mut self) -> Result<u64> {
        self.0.u64().map_err(malformed)
    }

    /// Reads a Boolean. `false` if it was omitted.
    pub fn flag(&mut self) -> Result<bool> {
        Ok(self.optional(|request| request.0.bool().map_err(malformed))?.unwrap_or_default())
    }

    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        self.0.bytes().map_err(malformed)
    }

    /// Reads a document. The bytes are copied, because the document may stay in a cache and must not keep the request
    /// alive.
    pub fn document(&mut self) -> Result<Document> {
        Document::from_canonical(Bytes::copy_from_slice(self.bytes()?))
    }

    /// Reads a document as an object: a filter, a schema or settings.
    pub fn object(&mut self) -> Result<Object> {
        self.document()?.try_to_object()
    }

    /// Reads an argument that can be omitted.
    pub fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        if !self.has_more() || self.0.datatype().map_err(malformed)? == Type::Null {
            if self.has_more() {
                self.0.null().map_err(malformed)?;
            }
            return Ok(None);
        }
        read(self).map(Some)
    }

    /// Reads a list of texts. Empty if it was omitted.
    pub fn texts(&mut self) -> Result<Vec<String>> {
        let texts = self.optional(|request| {
            let texts = request.0.array_iter::<String>().map_err(malformed)?;
            texts.collect::<Result<_, _>>().map_err(malformed)
        })?;
        Ok(texts.unwrap_or_default())
    }

    /// Reads pairs of name and value to the end of the request, as the arguments of `perform`. Omitted values are left
    /// out, so that they get their defaults.
    pub fn named_arguments(&mut self) -> Result<Document> {
        let mut fields = Vec::new();
        while self.has_more() {
            let name = self.text()?.to_owned();
            fields.extend(self.optional(Self::value)?.map(|value| (name, value)));
        }
        Document::from_value(&fields.into_iter().collect())
    }

    /// Reads an argument of any type. A byte string is a document.
    fn value(&mut self) -> Result<Value> {
        Ok(match self.0.datatype().map_err(malformed)? {
            Type::Bool => Value::Bool(self.flag()?),
            Type::String => Value::String(self.text()?.to_owned()),
            Type::Array => {
                let count = self.0.array().map_err(malformed)?.unwrap_or_default();
                Value::Array((0..count).map(|_| self.value()).collect::<Result<_>>()?)
            }
            Type::Bytes => Value::Object(self.object()?),
            Type::F16 | Type::F32 | Type::F64 => Value::Float(self.0.f64().map_err(malformed)?),
            _ => Value::Int(self.0.i64().map_err(malformed)?),
        })
    }

    /// Reads an optional key and a document.
    pub fn item(&mut self) -> Result<Keyed> {
        let key = self.optional(Self::text)?.map(str::to_owned);
        Ok(Keyed { key, document: self.document()? })
    }

    /// Reads a position in a log, given as text.
    pub fn position(&mut self) -> Result<LogBound> {
        LogBound::parse_given(self.optional(Self::text)?)
    }

    /// Reads the prefix, start, end and direction of a scan.
    pub fn range(&mut self) -> Result<KeyRange> {
        let prefix = self.optional(Self::text)?.unwrap_or_default();
        let (start, end) = (self.optional(Self::text)?, self.optional(Self::text)?);
        let [start, end] = [start, end].map(|bound| bound.map(str::to_owned));
        Ok(KeyRange::between(prefix, start, end, self.flag()?))
    }

    /// Reads the filter, sort order, fields, skip, limit and moment of a query, and whether it searches all revisions.
    pub fn query(&mut self) -> Result<FindQuery> {
        let mut query = FindQuery::new(self.object()?)?;
        let sort = self.texts()?;
        let fields = self.texts()?;
        if !sort.is_empty() {
            query = query.sort_by(&sort)?;
        }
        if !fields.is_empty() {
            query = query.fields(&fields)?;
        }
        if let Some(count) = self.optional(Self::number)? {
            query = query.skip(count);
        }
        if let Some(limit) = self.optional(Self::number)? {
            query = query.limit(limit);
        }
        Ok(query.as_of(self.position()?).all_revisions(self.flag()?))
    }

    /// Reads the description of groups.
    pub fn aggregate(&mut self) -> Result<Aggregate> {
        self.document()?.deserialize()
    }

    /// Reads the requirements that receipts and answers have in common.
    pub fn check_options(&mut self) -> Result<CheckOptions<'a>> {
        Ok(CheckOptions {
            since: self.optional(Self::text)?,
            origin: self.optional(Self::text)?,
            key: self.optional(Self::text)?,
            witnesses_min: self.optional(Self::number)?.unwrap_or_default() as usize,
            known: None,
        })
    }

    /// Reads the options of a transaction.
    pub fn transaction_options(&mut self) -> Result<TransactionOptions> {
        let mut options = TransactionOptions { read_only: self.flag()?, ..Default::default() };
        if let Some(timeout_ms) = self.optional(Self::number)? {
            options = options.timeout_ms(timeout_ms);
        }
        if let Some(lock_timeout_ms) = self.optional(Self::number)? {
            options = options.lock_timeout_ms(lock_timeout_ms);
        }
        Ok(options)
    }
}
