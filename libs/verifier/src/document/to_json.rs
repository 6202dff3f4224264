//! Converts canonical bytes to JSON without intermediate values, for all exports and HTTP
//! responses. Strings are escaped and numbers are formatted by serde_json.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use minicbor::Decoder;
use minicbor::data::Type;
use minicbor::decode::Error as Malformed;
use serde::Serialize;

use super::decode::{check_depth, corrupt_error, definite_len, read_timestamp};
use super::{BINARY_FIELD, TIMESTAMP_FIELD};
use crate::error::Result;

type WriteResult = Result<(), Malformed>;

/// Appends the JSON of the document `bytes` to `out`. After an error, `out` may contain a partial
/// result.
pub(super) fn write_json(bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let mut decoder = Decoder::new(bytes);
    write_object(&mut decoder, out, 1).map_err(corrupt_error)?;
    if decoder.position() != bytes.len() {
        return Err(corrupt_error(Malformed::message("bytes after the document")));
    }
    Ok(())
}

/// Appends one value of a document as compact JSON. `value` is its canonical encoding, a part of
/// [`Document::as_bytes`](super::Document::as_bytes). Returns `corrupt` for other bytes and then
/// appends nothing.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// # use blockdb::{doc, document::write_value_json};
/// let document = doc! { "a": [1, "x"] };
/// let mut text = Vec::new();
/// // The encoding starts with the head of the object and the name, which have three bytes here.
/// write_value_json(&document.as_bytes()[3..], &mut text)?;
/// assert_eq!(text, br#"[1,"x"]"#);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn write_value_json(value: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let start = out.len();
    let mut decoder = Decoder::new(value);
    let result = write_value(&mut decoder, out, 1).and_then(|()| {
        let is_complete = decoder.position() == value.len();
        is_complete.then_some(()).ok_or_else(|| Malformed::message("bytes after the value"))
    });
    result.map_err(|error| {
        out.truncate(start);
        corrupt_error(error)
    })
}

fn write_object(decoder: &mut Decoder<'_>, out: &mut Vec<u8>, depth: usize) -> WriteResult {
    check_depth(depth)?;
    out.push(b'{');
    for field_index in 0..definite_len(decoder.map()?)? {
        if field_index > 0 {
            out.push(b',');
        }
        write_scalar(decoder.str()?, out);
        out.push(b':');
        write_value(decoder, out, depth)?;
    }
    out.push(b'}');
    Ok(())
}

fn write_array(decoder: &mut Decoder<'_>, out: &mut Vec<u8>, depth: usize) -> WriteResult {
    check_depth(depth)?;
    out.push(b'[');
    for item_index in 0..definite_len(decoder.array()?)? {
        if item_index > 0 {
            out.push(b',');
        }
        write_value(decoder, out, depth)?;
    }
    out.push(b']');
    Ok(())
}

fn write_value(decoder: &mut Decoder<'_>, out: &mut Vec<u8>, depth: usize) -> WriteResult {
    match decoder.datatype()? {
        Type::Null => {
            decoder.null()?;
            out.extend_from_slice(b"null");
        }
        Type::Bool => out.extend_from_slice(if decoder.bool()? { b"true" } else { b"false" }),
        Type::F16 | Type::F32 | Type::F64 => write_scalar(&decoder.f64()?, out),
        Type::String => write_scalar(decoder.str()?, out),
        Type::Bytes => write_binary(decoder.bytes()?, out),
        Type::Tag => {
            let text = read_timestamp(decoder)?.to_string();
            write_reserved_field(TIMESTAMP_FIELD, out, |out| {
                out.extend_from_slice(text.as_bytes())
            });
        }
        Type::Array => write_array(decoder, out, depth + 1)?,
        Type::Map => write_object(decoder, out, depth + 1)?,
        _ => write_scalar(&decoder.i64()?, out),
    }
    Ok(())
}

fn write_scalar<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("writing to a vector cannot fail");
}

fn write_binary(bytes: &[u8], out: &mut Vec<u8>) {
    write_reserved_field(BINARY_FIELD, out, |out| {
        let start = out.len();
        out.resize(start + bytes.len().div_ceil(3) * 4, 0);
        STANDARD.encode_slice(bytes, &mut out[start..]).expect("four characters for three bytes");
    });
}

/// Appends an object with one reserved field. `write` appends its text, which must need no
/// escaping.
fn write_reserved_field(field: &str, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(b"{\"");
    out.extend_from_slice(field.as_bytes());
    out.extend_from_slice(b"\":\"");
    write(out);
    out.extend_from_slice(b"\"}");
}
