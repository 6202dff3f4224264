//! Finds the password for an address. The format of the file:
//! <https://www.postgresql.org/docs/current/libpq-pgpass.html>.
#![allow(clippy::disallowed_methods, reason = "a file of the operator's, not of a database")]

use std::fs;
use std::io::ErrorKind;

use blockdb::{Code, Error, Result};
use zeroize::Zeroizing;

use super::address::{Address, DEFAULT_SOCKET_FOLDERS};

/// The password of the address, or else of the first matching line of the password file.
pub(super) fn find_password(address: &Address) -> Result<Zeroizing<Vec<u8>>> {
    if let Some(password) = &address.password {
        return Ok(Zeroizing::new(password.as_bytes().to_vec()));
    }
    let missing_password_error = |advice: String| {
        Error::new(Code::Unauthenticated, format!("{address} needs a password; {advice}"))
    };
    let Some(path) = &address.password_file else {
        return Err(missing_password_error("set the variable PGPASSWORD".to_owned()));
    };
    let file = path.display();
    let content = match fs::read(path) {
        Ok(content) => Zeroizing::new(content),
        Err(error) if error.kind() == ErrorKind::NotFound => Zeroizing::default(),
        Err(error) => {
            return Err(missing_password_error(format!("{file} cannot be read: {error}")));
        }
    };
    #[cfg(unix)]
    if fs::metadata(path).is_ok_and(|it| std::os::unix::fs::MetadataExt::mode(&it) & 0o077 != 0) {
        let advice = format!("{file} is ignored, because other users have access to it");
        return Err(missing_password_error(format!("{advice}. Run: chmod 600 {file}")));
    }

    let host =
        if DEFAULT_SOCKET_FOLDERS.contains(&&*address.host) { "localhost" } else { &address.host };
    let lookup_fields = [host, &address.port.to_string(), address.database(), address.user()];
    let found = content
        .split(|byte| *byte == b'\n')
        .find_map(|line| password_from_line(line, lookup_fields));
    found.filter(|password| !password.is_empty()).ok_or_else(|| {
        let line_prefix = lookup_fields.map(|it| it.replace('\\', "\\\\").replace(':', "\\:")).join(":");
        missing_password_error(format!(
            "set the variable PGPASSWORD, or add the line {line_prefix}:PASSWORD to {file} and give the \
             file the mode 600"
        ))
    })
}

fn password_from_line(line: &[u8], lookup_fields: [&str; 4]) -> Option<Zeroizing<Vec<u8>>> {
    let mut rest = line.strip_suffix(b"\r").unwrap_or(line);
    for expected in lookup_fields {
        match rest.strip_prefix(b"*:") {
            Some(after) => rest = after,
            None if *take_field(&mut rest) == expected.as_bytes() => {}
            None => return None,
        }
    }
    Some(take_field(&mut rest))
}

/// Takes the text up to the next colon from `rest`. A backslash escapes the next character.
fn take_field(rest: &mut &[u8]) -> Zeroizing<Vec<u8>> {
    let mut field = Zeroizing::new(Vec::with_capacity(rest.len()));
    while let Some(&byte) = rest.split_off_first() {
        match byte {
            b':' => break,
            b'\\' => field.push(*rest.split_off_first().unwrap_or(&byte)),
            _ => field.push(byte),
        }
    }
    field
}
