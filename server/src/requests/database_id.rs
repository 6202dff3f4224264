//! Refuses requests that are meant for another database, and tells clients the id of this one. So a client notices
//! that its addresses belong to different databases before it writes anything (`blockdb::api::remote::identity`).

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Request, Response};
use blockdb::Error;
use blockdb::api::remote::identity::{ANY, DATABASE, OTHER, STREAMS};
use blockdb::api::remote::pool::REQUESTS_MAX;
use blockdb::hosting::Database;

use crate::requests::middleware::{Protocol, error_response};

const DATABASE_HEADER: HeaderName = HeaderName::from_static(DATABASE);
const STREAMS_HEADER: HeaderName = HeaderName::from_static(STREAMS);

/// The id of the served database. It is that of the system collection.
#[derive(Clone, Debug)]
pub struct ServedDatabaseId(HeaderValue);

/// Whether a request names the database that it is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressedDatabase {
    /// It does not.
    Unnamed,
    /// It asks for the id.
    Any,
    /// It names this database.
    This,
}

impl ServedDatabaseId {
    /// The identity of `database`.
    pub fn new(database: &Database) -> Self {
        let id = HeaderValue::try_from(database.status().id.to_string());
        ServedDatabaseId(id.expect("an id has only letters, digits and dashes"))
    }

    /// Returns what `request` names, or the refusal if this is another database.
    pub fn check(
        &self,
        request: &Request<Body>,
        protocol: Protocol,
    ) -> Result<AddressedDatabase, Response<Body>> {
        match request.headers().get(DATABASE_HEADER) {
            None => Ok(AddressedDatabase::Unnamed),
            Some(id) if id == ANY => Ok(AddressedDatabase::Any),
            Some(id) if *id == self.0 => Ok(AddressedDatabase::This),
            Some(_) => {
                let detail = "the request names another database than that of this server; check the address";
                let mut response = error_response(protocol, &Error::invalid(detail));
                response.headers_mut().insert(DATABASE_HEADER, HeaderValue::from_static(OTHER));
                Err(response)
            }
        }
    }

    /// Adds the id to the response for an authorized client that has asked for it.
    pub fn add_header(&self, response: &mut Response<Body>) {
        response.headers_mut().insert(DATABASE_HEADER, self.0.clone());
    }
}

/// Tells a client how many requests a connection carries at once, if it would send more.
pub fn add_stream_limit(
    addressee: AddressedDatabase,
    streams_max: u32,
    response: &mut Response<Body>,
) {
    if addressee != AddressedDatabase::Unnamed && streams_max < REQUESTS_MAX {
        response.headers_mut().insert(STREAMS_HEADER, streams_max.into());
    }
}
