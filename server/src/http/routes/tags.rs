//! Entity tags of records and the conditions made of them (RFC 9110, sections 8.8.3 and 13).
//!
//! `"3-17-0f8e…-1-json"` is revision 3 at sequence number 17, the collection's id, the number of its log, and the
//! media type. A compressed response has the coding at the end of its tag: `"…-json-gzip"`. So tags are strong: the
//! same tag always stands for the same bytes, even if a collection is dropped and created again.
//!
//! Only records have tags. So the conditions apply to reads and writes of one record, and other routes refuse them.

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH,
    TRANSFER_ENCODING,
};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use blockdb::api::version::{Expected, Known, Version};
use blockdb::hosting::CollectionId;
use blockdb::hosting::text::hex;
use blockdb::{Code, Error, Result};
use serde_json::{Value, json};

use crate::http::call::header_list;
use crate::requests::problem::Problem;

/// The tag of a record as JSON, before it is compressed.
pub fn tag_of(version: &Version) -> String {
    let Version { collection, incarnation, seq, revision } = version;
    let collection = hex(&collection.0);
    format!("\"{revision}-{seq}-{collection}-{incarnation}-json\"")
}

/// Reads the text between the quotes of such a tag. Ignores the media type and the coding.
fn version_of(opaque: &str) -> Option<Version> {
    let mut parts = opaque.split('-');
    let number = |parts: &mut std::str::Split<'_, char>| parts.next()?.parse::<u64>().ok();
    let revision = number(&mut parts).filter(|revision| *revision > 0)?;
    let seq = number(&mut parts)?;
    let collection = CollectionId::parse(parts.next()?)?;
    let incarnation = number(&mut parts)?;
    Some(Version { collection, incarnation, seq, revision })
}

/// One tag of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Tag<'a> {
    is_weak: bool,
    opaque: &'a str,
}

/// The tags of a header; `None` if it is not a list of tags.
fn tags(header: &str) -> Option<Vec<Tag<'_>>> {
    let mut tags = Vec::new();
    let mut rest = header.trim();
    while !rest.is_empty() {
        let (is_weak, quoted) = match rest.strip_prefix("W/") {
            Some(quoted) => (true, quoted),
            None => (false, rest),
        };
        let (opaque, behind) = quoted.strip_prefix('"')?.split_once('"')?;
        tags.push(Tag { is_weak, opaque });
        let behind = behind.trim_start();
        rest = behind.trim_start_matches([',', ' ', '\t']);
        if !behind.is_empty() && !behind.starts_with(',') {
            return None;
        }
    }
    Some(tags).filter(|tags| !tags.is_empty())
}

/// A plain revision number, which clients can send instead of a tag.
fn revision(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0');
    text.parse().ok().filter(|_| is_plain)
}

/// The condition on the newest revision in the headers of a put.
pub fn expected(matches: Option<&str>, none_matches: Option<&str>) -> Result<Expected> {
    Ok(match (matches.map(str::trim), none_matches.map(str::trim)) {
        (None, None) => Expected::Anything,
        (Some("*"), None) => Expected::Present,
        (Some(held), None) => Expected::OneOf(known(&IF_MATCH, held)?),
        (None, Some("*")) => Expected::Absent,
        (None, Some(held)) => Expected::NoneOf(known(&IF_NONE_MATCH, held)?),
        (Some(_), Some(_)) => {
            return Err(Error::invalid("If-Match and If-None-Match exclude each other; send one"));
        }
    })
}

/// The revisions that the value `held` of `If-Match` or `If-None-Match` names.
fn known(header: &HeaderName, held: &str) -> Result<Vec<Known>> {
    if let Some(revision) = revision(held) {
        return Ok(vec![Known::Revision(revision)]);
    }
    let tags = tags(held).ok_or_else(|| {
        Error::invalid(format!(
            "invalid {header} {held}: send the ETag of the record, or its revision like \"3\""
        ))
    })?;
    // `If-Match` ignores weak tags (section 13.1.1), `If-None-Match` does not (section 13.1.2). Tags of other servers
    // name no revision.
    let compared = tags.iter().filter(|tag| !tag.is_weak || header == IF_NONE_MATCH);
    let known = compared.filter_map(|tag| {
        let version = || version_of(tag.opaque).map(Known::Version);
        revision(tag.opaque).map(Known::Revision).or_else(version)
    });
    Ok(known.collect())
}

/// The JSON Schema of `If-Match`, and of `If-None-Match` for a put.
pub fn condition() -> Value {
    let tag = "(W/)?\"[!#-~]*\"";
    let pattern = format!("^(\\*|[1-9][0-9]{{0,18}}|{tag}([ \\t]*,[ \\t]*{tag})*)$");
    json!({ "type": "string", "pattern": pattern })
}

/// Completes responses with a tag after compression: adds the coding to the tag, and evaluates conditions of reads.
pub async fn finish(request: Request, next: Next) -> Response {
    let is_head = request.method() == Method::HEAD;
    let is_read = is_head || request.method() == Method::GET;
    let required = header_list(request.headers(), &IF_MATCH);
    let held: Vec<HeaderValue> = request.headers().get_all(IF_NONE_MATCH).iter().cloned().collect();
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    let text = |value: &HeaderValue| value.to_str().ok().map(str::to_owned);
    let Some(mut tag) = headers.get(ETAG).and_then(text) else { return response };
    if let Some(coding) = headers.get(CONTENT_ENCODING).and_then(text) {
        tag.truncate(tag.len() - 1);
        tag = format!("{tag}-{coding}\"");
        if let Ok(value) = HeaderValue::from_str(&tag) {
            headers.insert(ETAG, value);
        }
    }
    if !is_read || response.status() != StatusCode::OK {
        return response;
    }
    // Section 13.2.2 demands this order.
    if let Err(error) = required.and_then(|required| check_match(required.as_deref(), &tag)) {
        return Problem::from(error).into_response();
    }
    // The response to HEAD is never compressed, but the client can hold a compressed response to GET.
    let is_held = |held: &str| is_held(held, &tag, is_head);
    match held.iter().filter_map(|held| held.to_str().ok()).any(is_held) {
        true => not_modified(response),
        false => response,
    }
}

/// Fails unless `If-Match` names the record with `tag`. The header means the same as for a put, so the tag of any
/// encoding matches.
fn check_match(required: Option<&str>, tag: &str) -> Result<()> {
    let matches = match (expected(required, None)?, version_of(tag.trim_matches('"'))) {
        (Expected::OneOf(known), Some(version)) => known.iter().any(|one| match one {
            Known::Revision(revision) => *revision == version.revision,
            Known::Version(exact) => *exact == version,
        }),
        (Expected::OneOf(_), None) => false,
        _ => true,
    };
    match matches {
        true => Ok(()),
        false => Err(Error::new(
            Code::PreconditionFailed,
            format!("the record has the ETag {tag}, which If-Match does not name"),
        )),
    }
}

/// Whether `If-None-Match` names `tag`, which is strong; weak tags match by their text (section 13.1.2). With
/// `any_coding`, the tag of the same response after compression matches as well.
fn is_held(header: &str, tag: &str, any_coding: bool) -> bool {
    let is_same = |held: &Tag<'_>| {
        let coding = held.opaque.strip_prefix(tag.trim_matches('"'));
        coding.is_some_and(|coding| coding.is_empty() || (any_coding && coding.starts_with('-')))
    };
    header.trim() == "*" || tags(header).is_some_and(|held| held.iter().any(is_same))
}

/// Removes the body and the headers that describe it.
fn not_modified(response: Response) -> Response {
    let (mut parts, _) = response.into_parts();
    parts.status = StatusCode::NOT_MODIFIED;
    for name in [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_ENCODING, TRANSFER_ENCODING] {
        parts.headers.remove(name);
    }
    Response::from_parts(parts, Body::empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version() -> Version {
        Version { collection: CollectionId([7; 16]), incarnation: 2, seq: 17, revision: 3 }
    }

    #[test]
    fn a_tag_is_read_back_with_any_coding() {
        let tag = tag_of(&version());
        for tag in [tag.clone(), tag.replace("json\"", "json-gzip\""), format!("\"x\", {tag}")] {
            let expected = expected(Some(&tag), None).unwrap();
            assert_eq!(expected, Expected::OneOf(vec![Known::Version(version())]), "{tag}");
        }
    }

    #[test]
    fn a_plain_revision_is_accepted_with_and_without_quotes() {
        for text in ["3", "\"3\"", " \"3\" "] {
            let expected = expected(Some(text), None).unwrap();
            assert_eq!(expected, Expected::OneOf(vec![Known::Revision(3)]), "{text}");
        }
    }

    #[test]
    fn tags_that_can_match_nothing_are_not_read_as_revisions() {
        let weak = format!("W/{}", tag_of(&version()));
        for text in ["\"0\"", "\"03\"", "\"of another server, with a comma\"", "\"\"", &weak] {
            assert_eq!(expected(Some(text), None).unwrap(), Expected::OneOf(Vec::new()), "{text}");
        }
    }

    #[test]
    fn conditions_that_are_malformed_are_refused_with_their_text() {
        assert_eq!(expected(None, Some("*")).unwrap(), Expected::Absent);
        assert_eq!(expected(Some("*"), None).unwrap(), Expected::Present);
        for wrong in ["three", "\"3", "\"3\" \"4\"", "*, \"3\""] {
            for error in [expected(Some(wrong), None), expected(None, Some(wrong))] {
                let detail = error.unwrap_err().detail().to_owned();
                assert!(detail.contains(wrong), "{detail}");
            }
        }
        assert!(expected(Some("*"), Some("*")).is_err());
    }

    #[test]
    fn a_weak_tag_counts_for_if_none_match_alone() {
        let weak = format!("W/{}, \"3\"", tag_of(&version()));
        let exact = Known::Version(version());
        let number = Known::Revision(3);
        assert_eq!(expected(Some(&weak), None).unwrap(), Expected::OneOf(vec![number]));
        assert_eq!(expected(None, Some(&weak)).unwrap(), Expected::NoneOf(vec![exact, number]));
    }

    #[test]
    fn a_read_needs_a_tag_that_if_match_names() {
        let tag = tag_of(&version());
        let gzip = tag.replace("json", "json-gzip");
        let list = format!("\"another\", {tag}");
        for required in [None, Some("*"), Some("3"), Some("\"3\""), Some(&*gzip), Some(&*list)] {
            check_match(required, &tag).unwrap();
        }
        let older = tag.replace("\"3-17", "\"2-9");
        for required in ["\"2\"", "\"another\"", &older, &format!("W/{tag}")] {
            let error = check_match(Some(required), &tag).unwrap_err();
            assert_eq!(error.code(), Code::PreconditionFailed, "{required}");
        }
        assert_eq!(check_match(Some("three"), &tag).unwrap_err().code(), Code::InvalidArgument);
    }

    #[test]
    fn a_held_tag_is_found_in_any_list() {
        let tag = "\"1-2-json\"";
        for header in [tag, "W/\"1-2-json\"", "\"a,b\" , \"1-2-json\"", "*"] {
            assert!(is_held(header, tag, false) && is_held(header, tag, true), "{header}");
        }
        for header in ["\"1-2-json5\"", "\"1\"", "1-2-json", ""] {
            assert!(!is_held(header, tag, false) && !is_held(header, tag, true), "{header}");
        }
        let compressed = "\"1-2-json-gzip\"";
        assert!(!is_held(compressed, tag, false) && is_held(compressed, tag, true));
    }
}
