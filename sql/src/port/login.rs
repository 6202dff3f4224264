//! The beginning of a connection: TLS, cancel requests, and the token, which is the password.
//!
//! The server of BlockDB checks the token, so the port must get it as it is. For this reason there is no SCRAM.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::Code;
use blockdb::hosting::access::is_token;
use futures::{SinkExt, StreamExt};
use pgwire::api::ClientInfo;
use pgwire::messages::startup::{Authentication, NegotiateProtocolVersion, SecretKey, Startup};
use pgwire::messages::{PgWireBackendMessage as Backend, PgWireFrontendMessage as Frontend};
use pgwire::tokio::server::negotiate_tls;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

use crate::failure::{Failure, Outcome, state};
use crate::limits::LOGIN_TIME;
use crate::port::connection::Connection;
use crate::port::wire::{Codec, Socket, report};
use crate::port::{Certificate, Port, needs_token, warn};
use crate::query::Session;
use crate::source::Database;

/// Version 3.0 of the protocol.
const VERSION: i32 = 3 << 16;
/// Every JSON Web Token begins with this text.
const WEB_TOKEN: &str = "eyJ";
/// The prefix of options for extensions of the protocol.
const EXTENSION: &str = "_pq_.";

/// Serves one connection. `login` is its place among those that have not logged in yet.
pub async fn serve(port: Arc<Port>, socket: TcpStream, login: OwnedSemaphorePermit) {
    let deadline = Instant::now() + LOGIN_TIME;
    let tls = port.tls.as_ref().map(Certificate::current);
    // A client that leaves or fails in the handshake cannot get a message.
    let Ok(Ok(Some(socket))) = timeout_at(deadline, negotiate_tls::<()>(socket, tls)).await else {
        return;
    };
    let (peer, is_encrypted) = (socket.socket_addr(), socket.is_secure());
    let mut socket = socket.map_codec(|_| Codec::new());
    let late = || Err(Failure::new(state::CANCELED, "the login has taken too long"));
    let entered = timeout_at(deadline, enter(&port, &mut socket, is_encrypted)).await;
    let outcome = match entered.unwrap_or_else(|_| late()) {
        Ok(Some((session, _place))) => {
            drop(login);
            socket.codec_mut().note_login();
            Connection::new(port, &mut socket, session).serve().await
        }
        other => other.map(drop),
    };
    if let Err(failure) = outcome
        && failure.state != state::IO
    {
        warn(&format!("the connection of {peer} has ended: {failure}"));
        // The client may have left.
        let _ = timeout(LOGIN_TIME, report(&mut socket, &failure, true)).await;
    }
    let _ = timeout(LOGIN_TIME, socket.close()).await;
}

/// Returns the session and its place among the connections, or `None` if the client wants none.
async fn enter(
    port: &Arc<Port>,
    socket: &mut Socket,
    is_encrypted: bool,
) -> Outcome<Option<(Session, OwnedSemaphorePermit)>> {
    let startup = match socket.next().await.transpose()? {
        Some(Frontend::Startup(startup)) => startup,
        // Clients send it without TLS. It has no token, only the secret of a connection.
        Some(Frontend::CancelRequest(request)) => {
            if let SecretKey::I32(secret) = request.secret_key
                && let Some(signal) = port.requests.lock().get(&(request.pid, secret))
            {
                signal.cancel();
            }
            return Ok(None);
        }
        _ => return Ok(None),
    };
    if port.tls.is_some() && !is_encrypted {
        let message = "this port requires TLS; connect with sslmode=verify-full";
        return Err(Failure::new(state::INVALID_AUTHORIZATION, message));
    }
    negotiate_version(socket, &startup).await?;
    let token = if port.needs_token {
        socket.send(Backend::Authentication(Authentication::CleartextPassword)).await?;
        // psql leaves here, asks its user for the password, and connects again.
        let Some(Frontend::PasswordMessageFamily(answer)) = socket.next().await.transpose()? else {
            return Ok(None);
        };
        Some(answer.into_password()?.password)
    } else {
        None
    };
    let opener = port.clone();
    let database = spawn_blocking(move || open(&opener, token.as_deref())).await??;
    // Only clients with a valid token can use up the connections.
    let place = port.connections.clone().try_acquire_owned().map_err(|_| {
        let message = format!(
            "the port already has {} connections; close one, or raise --connections",
            port.connections_max
        );
        Failure::new(state::TOO_MANY_CONNECTIONS, message)
    })?;
    let user = startup.parameters.get("user").map_or("", String::as_str);
    let session =
        Session::of_login(port.engine.clone(), database, user, settings(&startup.parameters)?)?;
    socket.feed(Backend::Authentication(Authentication::Ok)).await?;
    Ok(Some((session, place)))
}

async fn negotiate_version(socket: &mut Socket, startup: &Startup) -> Outcome<()> {
    if startup.protocol_number_major != 3 {
        let message = format!("protocol {} is not supported; use 3", startup.protocol_number_major);
        return Err(Failure::new(state::NOT_SUPPORTED, message));
    }
    let names = startup.parameters.keys();
    let unknown: Vec<String> = names.filter(|name| name.starts_with(EXTENSION)).cloned().collect();
    if startup.protocol_number_minor > 0 || !unknown.is_empty() {
        let answer = NegotiateProtocolVersion::new(VERSION, unknown);
        socket.feed(Backend::NegotiateProtocolVersion(answer)).await?;
    }
    Ok(())
}

/// Opens the database with the client's token. Blocks.
fn open(port: &Port, token: Option<&str>) -> Outcome<Database> {
    let Some(token) = token.map(str::trim) else { return port.source.open(None) };
    // The client of BlockDB would read any other text as the name of a file with a token.
    if !is_token(token) && !token.starts_with(WEB_TOKEN) {
        let message =
            "the password is not a token of BlockDB; create one with `blockdb token create`";
        return Err(Failure::new(state::INVALID_PASSWORD, message));
    }
    let database = port.source.open(Some(token)).map_err(|failure| match failure.code {
        Code::Unauthenticated => Failure { state: state::INVALID_PASSWORD, ..failure },
        _ => failure,
    })?;
    // A server that was started again without --auth accepts every token.
    if !port.address.ip().is_loopback() && !needs_token(&port.source)? {
        let message = "the server of BlockDB does not check tokens any more; start it with --auth";
        return Err(Failure::new(state::INVALID_AUTHORIZATION, message));
    }
    Ok(database)
}

/// The settings among the parameters of the login, including those in `options`: `-c name=value` or `--name=value`.
fn settings(parameters: &BTreeMap<String, String>) -> Outcome<Vec<(&str, &str)>> {
    let mut settings = Vec::new();
    for (name, value) in parameters {
        match name.as_str() {
            "user" | "database" => {}
            "options" => {
                for word in value.split_whitespace().filter(|word| *word != "-c") {
                    let setting =
                        word.strip_prefix("--").or(word.strip_prefix("-c")).unwrap_or(word);
                    settings.push(setting.split_once('=').ok_or_else(|| {
                        let message = format!("invalid option {word:?}; use -c name=value");
                        Failure::new(state::INVALID_PARAMETER, message)
                    })?);
                }
            }
            name if name.starts_with(EXTENSION) => {}
            name => settings.push((name, value.as_str())),
        }
    }
    Ok(settings)
}
