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
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use blockdb::api::version::{KnownRevision, PutCondition, Version};
use blockdb::unstable::CollectionId;
use blockdb::unstable::text::hex;
use blockdb::{Code, Error, Result};
use serde_json::{Value, json};

use crate::http::call::header_list;
use crate::requests::problem::HttpProblem;

/// The tag of a record as JSON, before it is compressed.
pub fn etag_of(version: &Version) -> String {
    let Version { collection, incarnation: generation, seq, revision } = version;
    let collection = hex(&collection.0);
    format!("\"{revision}-{seq}-{collection}-{generation}-json\"")
}

/// Reads the text between the quotes of such a tag. Ignores the media type and the coding.
fn parse_version(opaque: &str) -> Option<Version> {
    let mut parts = opaque.split('-');
    let next_number = |parts: &mut std::str::Split<'_, char>| parts.next()?.parse::<u64>().ok();
    let revision = next_number(&mut parts).filter(|revision| *revision > 0)?;
    let seq = next_number(&mut parts)?;
    let collection = CollectionId::parse(parts.next()?)?;
    let generation = next_number(&mut parts)?;
    Some(Version { collection, incarnation: generation, seq, revision })
}

/// One tag of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EntityTag<'a> {
    is_weak: bool,
    opaque: &'a str,
}

/// The tags of a header; `None` if it is not a list of tags.
fn parse_tags(header: &str) -> Option<Vec<EntityTag<'_>>> {
    let mut tags = Vec::new();
    let mut rest = header.trim();
    while !rest.is_empty() {
        let (is_weak, quoted) = match rest.strip_prefix("W/") {
            Some(quoted) => (true, quoted),
            None => (false, rest),
        };
        let (opaque, after_tag) = quoted.strip_prefix('"')?.split_once('"')?;
        tags.push(EntityTag { is_weak, opaque });
        let after_tag = after_tag.trim_start();
        rest = after_tag.trim_start_matches([',', ' ', '\t']);
        if !after_tag.is_empty() && !after_tag.starts_with(',') {
            return None;
        }
    }
    Some(tags).filter(|tags| !tags.is_empty())
}

/// A plain revision number, which clients can send instead of a tag.
fn parse_revision(text: &str) -> Option<u64> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0');
    text.parse().ok().filter(|_| is_plain)
}

/// The condition on the newest revision in the headers of a put.
pub fn parse_precondition(
    if_match: Option<&str>,
    if_none_match: Option<&str>,
) -> Result<PutCondition> {
    Ok(match (if_match.map(str::trim), if_none_match.map(str::trim)) {
        (None, None) => PutCondition::Anything,
        (Some("*"), None) => PutCondition::Present,
        (Some(value), None) => PutCondition::OneOf(parse_revisions(&IF_MATCH, value)?),
        (None, Some("*")) => PutCondition::Absent,
        (None, Some(value)) => PutCondition::NoneOf(parse_revisions(&IF_NONE_MATCH, value)?),
        (Some(_), Some(_)) => {
            return Err(Error::invalid("If-Match and If-None-Match exclude each other; send one"));
        }
    })
}

/// The revisions that the `value` of `If-Match` or `If-None-Match` names.
fn parse_revisions(header: &HeaderName, value: &str) -> Result<Vec<KnownRevision>> {
    if let Some(revision) = parse_revision(value) {
        return Ok(vec![KnownRevision::Revision(revision)]);
    }
    let tags = parse_tags(value).ok_or_else(|| {
        Error::invalid(format!(
            "invalid {header} {value}: send the ETag of the record, or its revision like \"3\""
        ))
    })?;
    // `If-Match` ignores weak tags (section 13.1.1), `If-None-Match` does not (section 13.1.2). Tags of other servers
    // name no revision.
    let comparable_tags = tags.iter().filter(|tag| !tag.is_weak || header == IF_NONE_MATCH);
    let revisions = comparable_tags.filter_map(|tag| {
        let version = || parse_version(tag.opaque).map(KnownRevision::Version);
        parse_revision(tag.opaque).map(KnownRevision::Revision).or_else(version)
    });
    Ok(revisions.collect())
}

/// The JSON Schema of `If-Match`, and of `If-None-Match` for a put.
pub fn precondition_schema() -> Value {
    let tag = "(W/)?\"[!#-~]*\"";
    let pattern = format!("^(\\*|[1-9][0-9]{{0,18}}|{tag}([ \\t]*,[ \\t]*{tag})*)$");
    json!({ "type": "string", "pattern": pattern })
}

/// The conditions of a request, which are evaluated after its response is compressed.
pub struct ReadConditions {
    method: Method,
    if_match: Result<Option<String>>,
    if_none_match: Vec<HeaderValue>,
}

impl ReadConditions {
    /// The conditions of `request`.
    pub fn of(request: &Request) -> Self {
        let headers = request.headers();
        ReadConditions {
            method: request.method().clone(),
            if_match: header_list(headers, &IF_MATCH),
            if_none_match: headers.get_all(IF_NONE_MATCH).iter().cloned().collect(),
        }
    }

    /// Adds the coding to the tag of `response`. Replaces the response to a read if a condition demands it.
    pub fn apply(self, mut response: Response) -> Response {
        add_coding_to_tag(response.headers_mut());
        let is_head = self.method == Method::HEAD;
        let is_read = is_head || self.method == Method::GET;
        let tag = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
        let Some(tag) = tag.filter(|_| is_read && response.status() == StatusCode::OK) else {
            return response;
        };
        // Section 13.2.2 demands this order.
        let checked = self.if_match.and_then(|if_match| check_if_match(if_match.as_deref(), tag));
        if let Err(error) = checked {
            return HttpProblem::from(error).into_response();
        }
        // The response to HEAD is never compressed, but the client can hold a compressed response to GET.
        let mut client_tags = self.if_none_match.iter().filter_map(|tags| tags.to_str().ok());
        if client_tags.any(|tags| is_cached_by_client(tags, tag, is_head)) {
            not_modified_response(response)
        } else {
            response
        }
    }
}

/// Gives a compressed response a tag of its own.
fn add_coding_to_tag(headers: &mut HeaderMap) {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    if let Some(coding) = text(CONTENT_ENCODING)
        && let Some(tag) = text(ETAG).and_then(|tag| tag.strip_suffix('"'))
        && let Ok(tag) = HeaderValue::try_from(format!("{tag}-{coding}\""))
    {
        headers.insert(ETAG, tag);
    }
}

/// Fails unless `If-Match` names the record with `tag`. The header means the same as for a put, so the tag of any
/// encoding matches.
fn check_if_match(if_match: Option<&str>, tag: &str) -> Result<()> {
    if if_match.is_none() {
        return Ok(());
    }
    let matches = match (parse_precondition(if_match, None)?, parse_version(tag.trim_matches('"')))
    {
        (PutCondition::OneOf(revisions), Some(version)) => {
            revisions.iter().any(|known_revision| match known_revision {
                KnownRevision::Revision(revision) => *revision == version.revision,
                KnownRevision::Version(exact) => *exact == version,
            })
        }
        (PutCondition::OneOf(_), None) => false,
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
/// `accepts_any_coding`, the tag of the same response after compression matches as well.
fn is_cached_by_client(header: &str, tag: &str, accepts_any_coding: bool) -> bool {
    let is_same = |client_tag: &EntityTag<'_>| {
        let coding = client_tag.opaque.strip_prefix(tag.trim_matches('"'));
        coding.is_some_and(|coding| {
            coding.is_empty() || (accepts_any_coding && coding.starts_with('-'))
        })
    };
    header.trim() == "*"
        || parse_tags(header).is_some_and(|client_tags| client_tags.iter().any(is_same))
}

/// Removes the body and the headers that describe it.
fn not_modified_response(response: Response) -> Response {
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
        let tag = etag_of(&version());
        for tag in [tag.clone(), tag.replace("json\"", "json-gzip\""), format!("\"x\", {tag}")] {
            let condition = parse_precondition(Some(&tag), None).unwrap();
            assert_eq!(
                condition,
                PutCondition::OneOf(vec![KnownRevision::Version(version())]),
                "{tag}"
            );
        }
    }

    #[test]
    fn a_plain_revision_is_accepted_with_and_without_quotes() {
        for text in ["3", "\"3\"", " \"3\" "] {
            let condition = parse_precondition(Some(text), None).unwrap();
            assert_eq!(condition, PutCondition::OneOf(vec![KnownRevision::Revision(3)]), "{text}");
        }
    }

    #[test]
    fn tags_that_can_match_nothing_are_not_read_as_revisions() {
        let weak = format!("W/{}", etag_of(&version()));
        for text in ["\"0\"", "\"03\"", "\"of another server, with a comma\"", "\"\"", &weak] {
            assert_eq!(
                parse_precondition(Some(text), None).unwrap(),
                PutCondition::OneOf(Vec::new()),
                "{text}"
            );
        }
    }

    #[test]
    fn conditions_that_are_malformed_are_refused_with_their_text() {
        assert_eq!(parse_precondition(None, Some("*")).unwrap(), PutCondition::Absent);
        assert_eq!(parse_precondition(Some("*"), None).unwrap(), PutCondition::Present);
        for malformed_header in ["three", "\"3", "\"3\" \"4\"", "*, \"3\""] {
            for error in [
                parse_precondition(Some(malformed_header), None),
                parse_precondition(None, Some(malformed_header)),
            ] {
                let detail = error.unwrap_err().detail().to_owned();
                assert!(detail.contains(malformed_header), "{detail}");
            }
        }
        assert!(parse_precondition(Some("*"), Some("*")).is_err());
    }

    #[test]
    fn a_weak_tag_counts_for_if_none_match_alone() {
        let weak = format!("W/{}, \"3\"", etag_of(&version()));
        let exact = KnownRevision::Version(version());
        let number = KnownRevision::Revision(3);
        assert_eq!(
            parse_precondition(Some(&weak), None).unwrap(),
            PutCondition::OneOf(vec![number])
        );
        assert_eq!(
            parse_precondition(None, Some(&weak)).unwrap(),
            PutCondition::NoneOf(vec![exact, number])
        );
    }

    #[test]
    fn a_read_needs_a_tag_that_if_match_names() {
        let tag = etag_of(&version());
        let gzip = tag.replace("json", "json-gzip");
        let list = format!("\"another\", {tag}");
        for if_match in [None, Some("*"), Some("3"), Some("\"3\""), Some(&*gzip), Some(&*list)] {
            check_if_match(if_match, &tag).unwrap();
        }
        let older = tag.replace("\"3-17", "\"2-9");
        for if_match in ["\"2\"", "\"another\"", &older, &format!("W/{tag}")] {
            let error = check_if_match(Some(if_match), &tag).unwrap_err();
            assert_eq!(error.code(), Code::PreconditionFailed, "{if_match}");
        }
        assert_eq!(check_if_match(Some("three"), &tag).unwrap_err().code(), Code::InvalidArgument);
    }

    #[test]
    fn a_held_tag_is_found_in_any_list() {
        let tag = "\"1-2-json\"";
        for header in [tag, "W/\"1-2-json\"", "\"a,b\" , \"1-2-json\"", "*"] {
            assert!(
                is_cached_by_client(header, tag, false) && is_cached_by_client(header, tag, true),
                "{header}"
            );
        }
        for header in ["\"1-2-json5\"", "\"1\"", "1-2-json", ""] {
            assert!(
                !is_cached_by_client(header, tag, false) && !is_cached_by_client(header, tag, true),
                "{header}"
            );
        }
        let compressed = "\"1-2-json-gzip\"";
        assert!(
            !is_cached_by_client(compressed, tag, false)
                && is_cached_by_client(compressed, tag, true)
        );
    }
}
