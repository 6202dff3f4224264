//! Reads `log.level`. The logging library takes an unknown word for the name of a module and then logs only that
//! module, so the value `warning` would silence a server. This parser accepts only levels and `module=level`.

use std::fmt::Display;

use blockdb::{Error, Result};

const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];
/// The default level of modules that are not named.
const DEFAULT_LEVEL: &str = "info";
/// openraft logs every vote and every lost message, so it is off by default. The server itself logs who leads and
/// which nodes are missing.
const RAFT_OFF_DIRECTIVE: &str = "openraft=off";
const RAFT_MODULE: &str = "openraft";

/// Converts `text` to the syntax of the logging library, and adds a level for all modules that are not named.
pub fn parse(text: &str) -> Result<String> {
    let mut directives: Vec<String> = Vec::new();
    let mut has_default_level = false;
    for directive in text.split(',').map(str::trim) {
        let (module, level) = match directive.split_once('=') {
            Some((module, level)) => (Some(module.trim()), level.trim()),
            None => (None, directive),
        };
        if !LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level)) {
            return Err(invalid_level_error(text, &format!("there is no level {level:?}")));
        }
        if let Some(module) = module.filter(|module| !is_module_path(module)) {
            return Err(invalid_level_error(
                text,
                &format!("{module:?} is not the name of a module"),
            ));
        }
        if module.is_none() && std::mem::replace(&mut has_default_level, true) {
            return Err(invalid_level_error(text, &"it has two levels for all modules"));
        }
        directives.push(module.map_or(level.to_owned(), |module| format!("{module}={level}")));
    }
    if !has_default_level {
        directives.push(DEFAULT_LEVEL.to_owned());
    }
    if !directives.iter().any(|level| level.starts_with(RAFT_MODULE)) {
        directives.push(RAFT_OFF_DIRECTIVE.to_owned());
    }
    Ok(directives.join(","))
}

/// The name of a module in Rust: `blockdb_server::requests`.
fn is_module_path(text: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    text.split("::").all(is_name)
}

/// The error for an invalid value. It lists the accepted ones.
pub fn invalid_level_error(text: &str, reason: &dyn Display) -> Error {
    let levels = LEVELS.join(", ");
    Error::invalid(format!(
        "invalid log.level {text:?}: {reason}; use one of {levels}, or levels by module such as \
         info,blockdb_server=debug"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_accepted_for_all_and_by_part() {
        for (text, levels) in [
            ("warn", "warn,openraft=off"),
            ("WARN", "WARN,openraft=off"),
            ("info,blockdb_server=debug", "info,blockdb_server=debug,openraft=off"),
            (
                "warn, blockdb_server::requests = trace",
                "warn,blockdb_server::requests=trace,openraft=off",
            ),
            ("openraft=debug", "openraft=debug,info"),
        ] {
            assert_eq!(parse(text).unwrap(), levels);
        }
    }

    #[test]
    fn an_unknown_level_is_refused_with_the_accepted_ones() {
        for text in [
            "warning",
            "",
            "info,",
            "info,warning",
            "blockdb=warning",
            "=info",
            "a b=info",
            "off",
            "info,warn",
        ] {
            let detail = parse(text).unwrap_err().detail().to_owned();
            assert!(detail.contains(&format!("{text:?}")), "{detail}");
            assert!(detail.contains("error, warn, info, debug, trace"), "{detail}");
        }
    }
}
