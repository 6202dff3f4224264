//! Cursors of lists that are ordered by name. A cursor contains the name of the last item, so the server stores
//! nothing between two parts of a list.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use blockdb::{Error, Result};

/// The cursor for the items after `name`.
pub fn encode(name: &str) -> String {
    URL_SAFE_NO_PAD.encode(name)
}

/// Reads the name of the last item from its cursor.
pub fn decode(cursor: &str) -> Result<String> {
    let name = URL_SAFE_NO_PAD.decode(cursor).ok().and_then(|name| String::from_utf8(name).ok());
    name.ok_or_else(|| Error::invalid("invalid cursor; repeat the request without one"))
}
