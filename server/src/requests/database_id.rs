//! Refuses requests that are meant for another database, and tells clients the id of this one. So a client notices
//! that its addresses belong to different databases before it writes anything (`blockdb::api::remote::identity`).

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Request, Response};
use blockdb::Error;
use blockdb::api::remote::identity::{
    ANY_DATABASE_HEADER_VALUE, DATABASE_HEADER_NAME, MAX_STREAMS_HEADER_NAME, VERSION_HEADER_NAME,
    WRONG_DATABASE_HEADER_VALUE,
};
use blockdb::api::remote::pool::CONNECTION_REQUESTS_MAX;
use blockdb::unstable::Database;

use crate::requests::middleware::{Protocol, error_response};

const DATABASE_HEADER: HeaderName = HeaderName::from_static(DATABASE_HEADER_NAME);
const STREAMS_HEADER: HeaderName = HeaderName::from_static(MAX_STREAMS_HEADER_NAME);
const VERSION_HEADER: HeaderName = HeaderName::from_static(VERSION_HEADER_NAME);

/// The id of the served database. It is that of the system collection.
#[derive(Clone, Debug)]
pub struct ServedDatabaseId(HeaderValue);

/// Whether a request names the database that it is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressedDatabase {
    /// It does not.
    Unnamed,
    /// It asks for the id.
    IdRequested,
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
            Some(id) if id == ANY_DATABASE_HEADER_VALUE => Ok(AddressedDatabase::IdRequested),
            Some(id) if *id == self.0 => Ok(AddressedDatabase::This),
            Some(_) => {
                let detail = "the request names another database than that of this server; check the address";
                let mut response = error_response(protocol, &Error::invalid(detail));
                response
                    .headers_mut()
                    .insert(DATABASE_HEADER, HeaderValue::from_static(WRONG_DATABASE_HEADER_VALUE));
                Err(response)
            }
        }
    }

    /// Adds the id to the response for an authorized client that has asked for it.
    pub fn add_header(&self, response: &mut Response<Body>) {
        response.headers_mut().insert(DATABASE_HEADER, self.0.clone());
    }
}

/// Tells a client the version of this server, and how many requests a connection carries at once if it would send more.
pub fn add_server_headers(
    addressed_database: AddressedDatabase,
    streams_max: u32,
    response: &mut Response<Body>,
) {
    if addressed_database == AddressedDatabase::Unnamed {
        return;
    }
    response
        .headers_mut()
        .insert(VERSION_HEADER, HeaderValue::from_static(env!("CARGO_PKG_VERSION")));
    if streams_max < CONNECTION_REQUESTS_MAX {
        response.headers_mut().insert(STREAMS_HEADER, streams_max.into());
    }
}
