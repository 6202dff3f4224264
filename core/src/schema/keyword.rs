//! The keywords of JSON Schema that are supported or refused. All others are annotations and are
//! ignored, as the specification requires for unknown keywords.

/// A list of supported keywords for messages.
pub(super) const SUPPORTED_KEYWORDS: &str = "type, const, enum, allOf, anyOf, oneOf, not, properties, required, \
    default, items, pattern, format, $ref and others of JSON Schema";

/// Keywords of other schema languages. An author expects them to have an effect, so new schemas
/// with them are refused. Stored schemas are still accepted, because these keywords were
/// annotations before.
const FOREIGN_KEYWORDS: &[(&str, &str)] = &[
    ("$jsonSchema", "use only the schema inside it"),
    ("bsonType", "use type, and format for binary and timestamp"),
];

/// Unsupported keywords that affect validation or the meaning of references: those of 2020-12, and
/// those of earlier drafts that an author may still expect to work. Ignoring them would accept
/// documents that the author wants to refuse.
const REFUSED_KEYWORDS: &[(&str, &str)] = &[
    ("$anchor", "use $ref with a JSON pointer"),
    ("$dynamicAnchor", "use $ref with a JSON pointer"),
    ("$dynamicRef", "use $ref with a JSON pointer"),
    ("$recursiveAnchor", "use $ref with a JSON pointer"),
    ("$recursiveRef", "use $ref with a JSON pointer"),
    ("additionalItems", ""),
    ("contains", ""),
    ("dependencies", ""),
    ("dependentRequired", ""),
    ("dependentSchemas", ""),
    ("disallow", ""),
    ("divisibleBy", ""),
    ("else", ""),
    ("extends", "use $ref"),
    ("if", ""),
    ("maxContains", ""),
    ("minContains", ""),
    ("then", ""),
    ("unevaluatedItems", ""),
    ("unevaluatedProperties", "use additionalProperties"),
];

/// The advice for a refused keyword, which is empty if there is no replacement. Returns `None` if
/// the keyword is not refused.
pub(super) fn refusal_advice(keyword: &str, is_new_schema: bool) -> Option<&'static str> {
    let foreign = FOREIGN_KEYWORDS.iter().filter(|_| is_new_schema);
    let mut refused_keywords = REFUSED_KEYWORDS.iter().chain(foreign);
    refused_keywords.find(|(refused, _)| *refused == keyword).map(|(_, advice)| *advice)
}

/// All refused keywords.
#[cfg(test)]
pub(super) fn all_refused_keywords() -> impl Iterator<Item = &'static str> {
    REFUSED_KEYWORDS.iter().chain(FOREIGN_KEYWORDS).map(|(keyword, _)| *keyword)
}
