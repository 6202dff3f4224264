//! Decodes requests: a sequence of CBOR items, which are the name of the operation and its arguments in order. `null`
//! means that an argument was omitted. Documents are byte strings with their canonical encoding, which the engine
//! validates strictly. `node/src/writer.ts` encodes requests.

use blockdb::api::range::KeyedDocument;
use blockdb::proof::CheckOptions;
use blockdb::{
    Aggregate, Document, Error, FindQuery, KeyRange, LogBound, ModelChange, Object, RequestId,
    Result, TransactionOptions, Value,
};
use bytes::Bytes;
use minicbor::Decoder;
use minicbor::data::Type;

/// A request that is being decoded.
pub struct RequestDecoder<'a>(Decoder<'a>);

fn malformed_request_error(error: minicbor::decode::Error) -> Error {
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

    pub fn read_text(&mut self) -> Result<&'a str> {
        self.0.str().map_err(malformed_request_error)
    }

    /// Reads the path of a file or folder that the call writes.
    pub fn output_path(&mut self) -> Result<&'a str> {
        let path = self.read_text()?;
        blockdb_transfer::files::check_output_path(path.as_ref())?;
        Ok(path)
    }

    /// Reads a number that is not negative.
    pub fn read_number(&mut self) -> Result<u64> {
        self.0.u64().map_err(malformed_request_error)
    }

    /// Reads a Boolean. `false` if it was omitted.
    pub fn read_flag(&mut self) -> Result<bool> {
        Ok(self
            .read_optional(|request| request.0.bool().map_err(malformed_request_error))?
            .unwrap_or_default())
    }

    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        self.0.bytes().map_err(malformed_request_error)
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
    pub fn read_optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<Option<T>> {
        if !self.has_more() || self.0.datatype().map_err(malformed_request_error)? == Type::Null {
            if self.has_more() {
                self.0.null().map_err(malformed_request_error)?;
            }
            return Ok(None);
        }
        read(self).map(Some)
    }

    /// Reads a list of texts. Empty if it was omitted.
    pub fn texts(&mut self) -> Result<Vec<String>> {
        let texts = self.read_optional(|request| {
            let texts = request.0.array_iter::<String>().map_err(malformed_request_error)?;
            texts.collect::<Result<_, _>>().map_err(malformed_request_error)
        })?;
        Ok(texts.unwrap_or_default())
    }

    /// Reads pairs of name and value to the end of the request, as the arguments of `perform`. Omitted values are left
    /// out, so that they get their defaults.
    pub fn named_arguments(&mut self) -> Result<Document> {
        let mut fields = Vec::new();
        while self.has_more() {
            let name = self.read_text()?.to_owned();
            fields.extend(self.read_optional(Self::value)?.map(|value| (name, value)));
        }
        Document::from_value(&fields.into_iter().collect())
    }

    /// Reads an argument of any type. A byte string is a document.
    fn value(&mut self) -> Result<Value> {
        Ok(match self.0.datatype().map_err(malformed_request_error)? {
            Type::Bool => Value::Bool(self.read_flag()?),
            Type::String => Value::String(self.read_text()?.to_owned()),
            Type::Array => {
                let count = self.0.array().map_err(malformed_request_error)?.unwrap_or_default();
                Value::Array((0..count).map(|_| self.value()).collect::<Result<_>>()?)
            }
            Type::Bytes => Value::Object(self.object()?),
            Type::F16 | Type::F32 | Type::F64 => {
                Value::Float(self.0.f64().map_err(malformed_request_error)?)
            }
            _ => Value::Int(self.0.i64().map_err(malformed_request_error)?),
        })
    }

    /// Reads an optional key and a document.
    pub fn read_keyed_document(&mut self) -> Result<KeyedDocument> {
        let key = self.read_optional(Self::read_text)?.map(str::to_owned);
        Ok(KeyedDocument { key, document: self.document()? })
    }

    /// Reads the name that the caller has given to a write.
    pub fn request_id(&mut self) -> Result<RequestId> {
        RequestId::from_name(self.read_text()?)
    }

    /// Reads the optional name of a transaction or an update, and the optional request to which the name is bound.
    pub fn bound_request_id(&mut self) -> Result<Option<RequestId>> {
        match (self.read_optional(Self::request_id)?, self.read_optional(Self::document)?) {
            (Some(id), Some(request)) => Ok(Some(id.bound_to(&request))),
            (None, Some(_)) => Err(Error::invalid(
                "the option request is given without requestId; pass both, or neither",
            )),
            (id, None) => Ok(id),
        }
    }

    /// Reads a stored document, and its model's forms before and after a change.
    pub fn model_change(&mut self) -> Result<ModelChange> {
        Ok(ModelChange {
            stored: self.document()?,
            before: self.document()?,
            after: self.document()?,
        })
    }

    /// Reads a position in a log, given as text.
    pub fn read_log_bound(&mut self) -> Result<LogBound> {
        LogBound::parse_optional(self.read_optional(Self::read_text)?)
    }

    /// Reads the prefix, start, end and direction of a scan.
    pub fn key_range(&mut self) -> Result<KeyRange> {
        let prefix = self.read_optional(Self::read_text)?.unwrap_or_default();
        let (start, end) =
            (self.read_optional(Self::read_text)?, self.read_optional(Self::read_text)?);
        let [start, end] = [start, end].map(|bound| bound.map(str::to_owned));
        Ok(KeyRange::between(prefix, start, end, self.read_flag()?))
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
        if let Some(count) = self.read_optional(Self::read_number)? {
            query = query.skip(count);
        }
        if let Some(limit) = self.read_optional(Self::read_number)? {
            query = query.limit(limit);
        }
        Ok(query.as_of(self.read_log_bound()?).all_revisions(self.read_flag()?))
    }

    /// Reads an aggregation query: how to group the records, and which values to compute.
    pub fn aggregate(&mut self) -> Result<Aggregate> {
        self.document()?.deserialize()
    }

    /// Reads the requirements that receipts and completeness proofs have in common.
    pub fn proof_check_options(&mut self) -> Result<CheckOptions<'a>> {
        Ok(CheckOptions {
            since: self.read_optional(Self::read_text)?,
            origin: self.read_optional(Self::read_text)?,
            key: self.read_optional(Self::read_text)?,
            witnesses_min: self.read_optional(Self::read_number)?.unwrap_or_default() as usize,
            known: None,
        })
    }

    /// Reads the options of a transaction.
    pub fn transaction_options(&mut self) -> Result<TransactionOptions> {
        let mut options = TransactionOptions { read_only: self.read_flag()?, ..Default::default() };
        if let Some(timeout_ms) = self.read_optional(Self::read_number)? {
            options = options.timeout_ms(timeout_ms);
        }
        if let Some(lock_timeout_ms) = self.read_optional(Self::read_number)? {
            options = options.lock_timeout_ms(lock_timeout_ms);
        }
        Ok(options)
    }
}
