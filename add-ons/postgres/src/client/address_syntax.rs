//! Splits the two forms of an address into parameters, as libpq does.
//!
//! No error quotes the address: if it is malformed, any part of it can belong to the password.

use blockdb::{Error, Result};
use zeroize::Zeroizing;

/// Names and values, in the order of the text.
pub(super) type Parameters = Vec<(String, Zeroizing<String>)>;

pub(super) fn parse_parameters(text: &str) -> Result<Parameters> {
    if text.contains('\0') {
        return Err(malformed_address_error("it contains a zero byte"));
    }
    match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
        Some(rest) => parse_uri(rest),
        None => parse_keyword_pairs(text),
    }
}

pub(super) fn malformed_address_error(reason: &str) -> Error {
    Error::invalid(format!(
        "the address of PostgreSQL is malformed: {reason}. Write postgres://USER@HOST:PORT/DATABASE \
         or \"host=HOST user=USER dbname=DATABASE\". In the first form, write @ / ? & % in a name \
         or password as %40 %2F %3F %26 %25. In the second, put a value with spaces in single quotes"
    ))
}

/// `[user[:password]@][host][:port][,…][/database][?name=value[&…]]`
fn parse_uri(text: &str) -> Result<Parameters> {
    let (credentials, rest) = match text.split_once('@') {
        Some((before, after)) if !before.contains('/') => (before, after),
        _ => ("", text),
    };
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    // libpq would take a part of such a password for a host or a database, and show it.
    if rest.contains('@') || user.contains('?') {
        return Err(malformed_address_error(
            "it has an @ that does not end the user and the password",
        ));
    }
    let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (hosts, ports): (Vec<&str>, Vec<&str>) = server
        .split(',')
        .map(|server| match server.strip_prefix('[').and_then(|it| it.split_once(']')) {
            Some((host, "")) => (host, ""),
            Some((host, port)) => (host, port.strip_prefix(':').unwrap_or(server)),
            None => server.split_once(':').unwrap_or((server, "")),
        })
        .unzip();

    let mut parameters = Parameters::new();
    let parts = [user, password, &hosts.join(","), &ports.join(","), database];
    for (name, value) in ["user", "password", "host", "port", "dbname"].into_iter().zip(parts) {
        if !value.is_empty() {
            parameters.push((name.to_owned(), percent_decode(value)?));
        }
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) =
            pair.split_once('=').ok_or_else(|| malformed_address_error("a parameter has no ="))?;
        if value.contains('@') && !["user", "password"].contains(&name) {
            return Err(malformed_address_error(
                "it has an @ that does not end the user and the password",
            ));
        }
        // libpq accepts this parameter of JDBC.
        let (name, value) = if pair == "ssl=true" { ("sslmode", "require") } else { (name, value) };
        parameters.push((percent_decode(name)?.to_string(), percent_decode(value)?));
    }
    Ok(parameters)
}

fn percent_decode(text: &str) -> Result<Zeroizing<String>> {
    let is_escape = |after: &str| {
        after.get(..2).is_some_and(|it| it != "00" && it.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    if !text.split('%').skip(1).all(is_escape) {
        return Err(malformed_address_error(
            "a % is not followed by the two hexadecimal digits of a character",
        ));
    }
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8();
    Ok(Zeroizing::new(
        decoded.map_err(|_| malformed_address_error("it is not UTF-8"))?.into_owned(),
    ))
}

/// `name = value name = 'a value'`, where a backslash escapes the next character.
fn parse_keyword_pairs(text: &str) -> Result<Parameters> {
    let mut parameters = Parameters::new();
    let mut rest = text.trim_ascii_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').unwrap_or_default();
        let name = name.trim_ascii_end();
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
            return Err(malformed_address_error(
                "it neither begins with postgres:// nor consists of name=value",
            ));
        }
        let after = after.trim_ascii_start();
        let is_quoted = after.starts_with('\'');
        let mut characters = after[usize::from(is_quoted)..].chars();
        let mut value = Zeroizing::new(String::with_capacity(after.len()));
        loop {
            match characters.next() {
                None if is_quoted => return Err(malformed_address_error("a quote is not closed")),
                None => break,
                Some('\'') if is_quoted => break,
                Some(space) if !is_quoted && space.is_ascii_whitespace() => break,
                Some('\\') => value.extend(characters.next()),
                Some(other) => value.push(other),
            }
        }
        // In `user= password=x`, the value of `user` would be the password.
        if name != "password" && value.starts_with("password=") {
            return Err(malformed_address_error("the parameter before the password has no value"));
        }
        parameters.push((name.to_owned(), value));
        rest = characters.as_str().trim_ascii_start();
    }
    Ok(parameters)
}
