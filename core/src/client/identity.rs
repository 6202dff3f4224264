//! Makes sure that all addresses of a client belong to one database. Otherwise writes would go to another database as
//! soon as the first server fails.
//!
//! The first response contains the id of the database. Later requests contain this id, and a server with another
//! database refuses them before it does anything. So this needs no messages of its own.
//!
//! A new client cannot know which of two databases is meant. So its addresses can end with `?database=ID`.

use std::sync::OnceLock;

use tonic::codegen::http::{HeaderMap, HeaderValue};

use crate::collection::CollectionId;
use crate::error::{Error, Result};

/// The header with the id of the database. In a request, [`ANY_DATABASE_HEADER_VALUE`] asks for the id. In a response, [`WRONG_DATABASE_HEADER_VALUE`] means that
/// the server has refused the request, because it has another database.
pub const DATABASE_HEADER_NAME: &str = "blockdb-database";
/// The value of [`DATABASE_HEADER_NAME`] in requests of a client that does not know the id yet.
pub const ANY_DATABASE_HEADER_VALUE: &str = "any";
/// The value of [`DATABASE_HEADER_NAME`] in responses to requests for another database.
pub const WRONG_DATABASE_HEADER_VALUE: &str = "other";
/// The header with the number of requests that one connection carries at once. Servers add it to responses with
/// [`DATABASE_HEADER_NAME`] if it is less than the usual 100.
pub const MAX_STREAMS_HEADER_NAME: &str = "blockdb-streams";
/// The header with the version of the server, in responses to requests with [`DATABASE_HEADER_NAME`].
pub const VERSION_HEADER_NAME: &str = "blockdb-version";

/// Splits `?database=ID` off the end of the addresses.
pub fn split_database_id(urls: &str) -> Result<(&str, Option<CollectionId>)> {
    let Some((urls, id)) = urls.split_once("?database=") else { return Ok((urls, None)) };
    match CollectionId::parse(id.trim()) {
        Some(id) => Ok((urls, Some(id))),
        None => Err(Error::invalid(
            "invalid id after ?database=: write it after the last address, as `blockdb describe _system` prints it",
        )),
    }
}

/// The database of a client, which all its addresses share.
#[derive(Debug)]
pub(super) struct DatabaseIdentity {
    /// The id, and the address that returned it.
    first_seen_id_and_url: OnceLock<(HeaderValue, String)>,
    /// Whether the client has more than one address.
    has_other_nodes: bool,
    /// The id that the addresses name.
    expected_id: Option<CollectionId>,
}

impl DatabaseIdentity {
    /// `expected_id` is the id after `?database=` in the addresses, if they have one.
    pub fn new(has_other_nodes: bool, expected_id: Option<CollectionId>) -> Self {
        let first_seen = expected_id.map_or_else(OnceLock::new, |id| {
            let id = HeaderValue::try_from(id.to_string());
            OnceLock::from((id.expect("an id has only letters, digits and dashes"), String::new()))
        });
        DatabaseIdentity { first_seen_id_and_url: first_seen, has_other_nodes, expected_id }
    }

    /// The id, once it is known.
    pub fn id(&self) -> Option<CollectionId> {
        CollectionId::parse(self.first_seen_id_and_url.get()?.0.to_str().ok()?)
    }

    /// Whether the id is known and has to be compared.
    pub fn needs_comparison(&self) -> bool {
        self.has_other_nodes && self.first_seen_id_and_url.get().is_some()
    }

    /// Adds the header to a request.
    pub fn add_request_header(&self, headers: &mut HeaderMap) {
        match self.first_seen_id_and_url.get() {
            None => headers
                .insert(DATABASE_HEADER_NAME, HeaderValue::from_static(ANY_DATABASE_HEADER_VALUE)),
            Some((id, _)) if self.has_other_nodes || self.expected_id.is_some() => {
                headers.insert(DATABASE_HEADER_NAME, id.clone())
            }
            // The database of a single server may be replaced while clients are connected.
            Some(_) => None,
        };
    }

    /// Reads the headers of a response from `url`. `invalid_argument` if the server there has another database.
    pub fn check_response_headers(&self, url: &str, headers: &HeaderMap) -> Result<()> {
        let Some(id) = headers.get(DATABASE_HEADER_NAME) else { return Ok(()) };
        if id != WRONG_DATABASE_HEADER_VALUE {
            // Another address may have responded first. Its requests are compared from now on.
            let _ = self.first_seen_id_and_url.set((id.clone(), url.to_owned()));
            return Ok(());
        }
        if let Some(expected_id) = self.expected_id {
            return Err(Error::invalid(format!(
                "{url} has another database than {expected_id}, which the address names; connect to a server of this database"
            )));
        }
        let first_url =
            self.first_seen_id_and_url.get().map_or("another address", |(_, first_url)| first_url);
        Err(Error::invalid(format!(
            "{url} and {first_url} have different databases, but all addresses of a client must belong to one database; \
             connect with the addresses of one server or cluster"
        )))
    }
}
