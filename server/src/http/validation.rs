//! Refuses the parameters and headers that a route cannot obey, because ignoring them would answer a different
//! request.

use axum::http::HeaderMap;
use blockdb::{Error, Result};
use percent_encoding::percent_decode_str;

use super::route::{ParamLocation, Route};

/// Refuses the headers that ask for a guarantee which `route` does not give. Other headers belong to proxies and
/// libraries.
pub fn check_headers(route: &Route, headers: &HeaderMap) -> Result<()> {
    const PRECONDITION_ADVICE: &str = "it applies only to GET and PUT of one record";
    for (name, value) in headers {
        let is_declared = || {
            let mut declared =
                route.params.iter().filter(|param| param.location == ParamLocation::Header);
            declared.any(|param| param.name.eq_ignore_ascii_case(name.as_str()))
        };
        let advice = match name.as_str() {
            "idempotency-key" | "last-event-id" if headers.get(name) != Some(value) => {
                return Err(Error::invalid(format!(
                    "the header {name} has several values; send one"
                )));
            }
            "idempotency-key" => route.idempotency_advice,
            "if-match" => Some(PRECONDITION_ADVICE),
            // A read may always return the whole response.
            "if-none-match" if !route.method.is_safe() => Some(PRECONDITION_ADVICE),
            "last-event-id" if !value.is_empty() => Some(LAST_EVENT_ID_ADVICE),
            _ => None,
        };
        if let Some(advice) = advice.filter(|_| !is_declared()) {
            return Err(unsupported_header_error(name.as_str(), advice));
        }
    }
    Ok(())
}

/// The advice for `Last-Event-ID` in other requests.
pub const LAST_EVENT_ID_ADVICE: &str =
    "it applies only to server-sent events, and other lists of changes have the parameter `after`";

/// The error for a header that would have no effect.
pub fn unsupported_header_error(name: &str, advice: &str) -> Error {
    Error::invalid(format!("this request cannot have the header {name}; {advice}"))
}

/// Decodes the query. Refuses parameters that are unknown, repeated or not UTF-8.
pub fn parse_query(route: &Route, query: &str) -> Result<Vec<(String, String)>> {
    let mut params: Vec<(String, String)> = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = percent_decode(name)?;
        let value = percent_decode(value)?;
        let Some(param) = route.query_param(&name) else {
            let known: Vec<&str> = route.query_param_names().collect();
            let known = match known.is_empty() {
                true => "this route has none".to_owned(),
                false => format!("there are {}", known.join(", ")),
            };
            return Err(Error::invalid(format!("unknown parameter {name:?}; {known}")));
        };
        if param.schema["type"] != "array" && params.iter().any(|(known, _)| *known == name) {
            return Err(Error::invalid(format!("the parameter {name} is given twice")));
        }
        params.push((name, value));
    }
    let is_missing = |name: &&str| !params.iter().any(|(known, _)| known == name);
    if let Some(name) = route.required_param_names().find(is_missing) {
        return Err(Error::invalid(format!("the parameter {name} is missing")));
    }
    Ok(params)
}

fn percent_decode(text: &str) -> Result<String> {
    let text = text.replace('+', " ");
    let text = percent_decode_str(&text).decode_utf8();
    let text = text.map_err(|_| Error::invalid("the query is not UTF-8"))?;
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_decoded_strictly() {
        assert_eq!(percent_decode("a+b%2Bc%C3%A4").unwrap(), "a b+cä");
        assert!(percent_decode("%FF").is_err());
    }
}
