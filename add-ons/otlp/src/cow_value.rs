//! The value of a field until its document is encoded. Most values are texts of the request, or are shared by all
//! records of a resource. They are copied only once, into the document.

use std::borrow::Cow;

use blockdb::{Document, Object, Result, Value};
use minicbor::Encoder;

/// The bytes before the value in a document whose only field has the empty name: the heads of the map and of the name.
const WRAPPER_BYTES: usize = 2;
const INFALLIBLE_WRITE_MESSAGE: &str = "writing to a vector cannot fail";

/// A value that is borrowed if possible.
#[derive(Clone, Debug)]
pub enum CowValue<'a> {
    /// A text of the request.
    Text(&'a str),
    /// A value of a resource or a scope.
    Shared(&'a Value),
    /// A value that had to be converted.
    Owned(Value),
}

impl<'a> From<Cow<'a, str>> for CowValue<'a> {
    fn from(text: Cow<'a, str>) -> Self {
        match text {
            Cow::Borrowed(text) => CowValue::Text(text),
            Cow::Owned(text) => CowValue::Owned(Value::String(text)),
        }
    }
}

impl CowValue<'_> {
    /// The same value, without a copy.
    pub fn as_borrowed(&self) -> CowValue<'_> {
        match self {
            CowValue::Text(text) => CowValue::Text(text),
            CowValue::Shared(value) => CowValue::Shared(value),
            CowValue::Owned(value) => CowValue::Shared(value),
        }
    }

    /// Copies the value if it is borrowed.
    pub fn into_value(self) -> Value {
        match self {
            CowValue::Text(text) => text.into(),
            CowValue::Shared(value) => value.clone(),
            CowValue::Owned(value) => value,
        }
    }

    /// Appends its canonical CBOR. Only the engine knows the form of values other than texts and integers.
    fn encode(self, out: &mut Encoder<Vec<u8>>) -> Result<()> {
        match self.as_borrowed() {
            CowValue::Text(text) => _ = out.str(text).expect(INFALLIBLE_WRITE_MESSAGE),
            CowValue::Shared(Value::String(text)) => {
                _ = out.str(text).expect(INFALLIBLE_WRITE_MESSAGE)
            }
            CowValue::Shared(Value::Int(number)) => {
                _ = out.i64(*number).expect(INFALLIBLE_WRITE_MESSAGE)
            }
            _ => {
                let mut wrapper = Object::with_capacity(1);
                wrapper.insert("", self.into_value());
                let encoded = Document::from_value(&wrapper)?;
                out.writer_mut().extend_from_slice(&encoded.as_bytes()[WRAPPER_BYTES..]);
            }
        }
        Ok(())
    }
}

/// The document with `fields`, which must be in canonical order. The engine checks the result.
pub fn encode_document<'a>(
    fields: impl ExactSizeIterator<Item = (Cow<'a, str>, CowValue<'a>)>,
) -> Result<Document> {
    /// Most records are smaller.
    const INITIAL_CAPACITY_BYTES: usize = 1024;
    let mut out = Encoder::new(Vec::with_capacity(INITIAL_CAPACITY_BYTES));
    out.map(fields.len() as u64).expect(INFALLIBLE_WRITE_MESSAGE);
    for (name, value) in fields {
        out.str(&name).expect(INFALLIBLE_WRITE_MESSAGE);
        value.encode(&mut out)?;
    }
    // The copy has no spare capacity, which the limit for the size of all documents would not count.
    Document::from_canonical(out.writer().clone().into())
}
