//! The beginning of a connection: TLS, cancel requests, and the token, which is the password.
//!
//! The server of BlockDB checks the token, so the port must get it as it is. For this reason there is no SCRAM.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::Code;
use blockdb::unstable::access::has_token_format;
use futures::{SinkExt, StreamExt};
use pgwire::api::ClientInfo;
use pgwire::messages::startup::{Authentication, NegotiateProtocolVersion, SecretKey, Startup};
use pgwire::messages::{PgWireBackendMessage as Backend, PgWireFrontendMessage as Frontend};
use pgwire::tokio::server::negotiate_tls;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout, timeout_at};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::LOGIN_TIMEOUT;
use crate::port::connection::Connection;
use crate::port::wire::{PgCodec, PgSocket, send_error};
use crate::port::{PgServer, ReloadingCertificate, database_requires_token, warn};
use crate::query::Session;
use crate::source::OpenDatabase;

/// Version 3.0 of the protocol.
const PROTOCOL_VERSION: i32 = 3 << 16;
/// Every JSON Web Token begins with this text.
const JWT_PREFIX: &str = "eyJ";
/// The prefix of options for extensions of the protocol.
const PROTOCOL_EXTENSION_PREFIX: &str = "_pq_.";

/// Serves one connection. `login_permit` counts it among the connections that have not logged in yet.
pub async fn serve(server: Arc<PgServer>, socket: TcpStream, login_permit: OwnedSemaphorePermit) {
    let deadline = Instant::now() + LOGIN_TIMEOUT;
    let tls = server.tls.as_ref().map(ReloadingCertificate::current_acceptor);
    let user_check = if server.needs_token { Ok(()) } else { check_is_own_user(&socket) };
    // A client that leaves or fails in the handshake cannot get a message.
    let Ok(Ok(Some(socket))) = timeout_at(deadline, negotiate_tls::<()>(socket, tls)).await else {
        return;
    };
    let (peer, is_encrypted) = (socket.socket_addr(), socket.is_secure());
    let mut socket = socket.map_codec(|_| PgCodec::new());
    let timeout_error = || Err(SqlError::new(sqlstate::CANCELED, "the login has taken too long"));
    let login = authenticate(&server, &mut socket, is_encrypted, user_check);
    let login_result = timeout_at(deadline, login).await;
    let outcome = match login_result.unwrap_or_else(|_| timeout_error()) {
        Ok(Some((session, _connection_permit))) => {
            drop(login_permit);
            socket.codec_mut().raise_limit_after_login();
            Connection::new(server, &mut socket, session).serve().await
        }
        other => other.map(drop),
    };
    if let Err(failure) = outcome
        && failure.sqlstate != sqlstate::IO
    {
        warn(&format!("the connection of {peer} has ended: {failure}"));
        // The client may have left.
        let _ = timeout(LOGIN_TIMEOUT, send_error(&mut socket, &failure, true)).await;
    }
    let _ = timeout(LOGIN_TIMEOUT, socket.close()).await;
}

/// Refuses a client of another user, who may not be allowed to read the folder.
fn check_is_own_user(socket: &TcpStream) -> SqlResult<()> {
    let is_own = || blockdb_peer_user::is_own_socket(socket.peer_addr()?, socket.local_addr()?);
    let cause = match is_own() {
        Ok(true) => return Ok(()),
        Ok(false) => "this client has another user".to_owned(),
        Err(error) => format!("the user of this client is unknown: {error}"),
    };
    let message = format!(
        "this port has no passwords, so it serves only processes of its own user, and {cause}; \
         let --db name a server with tokens"
    );
    Err(SqlError::new(sqlstate::INVALID_AUTHORIZATION, message))
}

/// Returns the session and its connection permit, or `None` if the client does not want a session.
async fn authenticate(
    server: &Arc<PgServer>,
    socket: &mut PgSocket,
    is_encrypted: bool,
    user_check: SqlResult<()>,
) -> SqlResult<Option<(Session, OwnedSemaphorePermit)>> {
    let startup = match socket.next().await.transpose()? {
        Some(Frontend::Startup(startup)) => startup,
        // Clients send it without TLS. It has no token, only the secret of a connection.
        Some(Frontend::CancelRequest(request)) => {
            if let SecretKey::I32(secret) = request.secret_key
                && let Some(cancel_token) = server.cancel_tokens.lock().get(&(request.pid, secret))
            {
                cancel_token.cancel();
            }
            return Ok(None);
        }
        _ => return Ok(None),
    };
    user_check?;
    if server.tls.is_some() && !is_encrypted {
        let message = "this port requires TLS; connect with sslmode=verify-full";
        return Err(SqlError::new(sqlstate::INVALID_AUTHORIZATION, message));
    }
    negotiate_version(socket, &startup).await?;
    let token = if server.needs_token {
        socket.send(Backend::Authentication(Authentication::CleartextPassword)).await?;
        // psql leaves here, asks its user for the password, and connects again.
        let Some(Frontend::PasswordMessageFamily(password_message)) =
            socket.next().await.transpose()?
        else {
            return Ok(None);
        };
        Some(password_message.into_password()?.password)
    } else {
        None
    };
    let task_server = server.clone();
    let database =
        spawn_blocking(move || open_with_token(&task_server, token.as_deref())).await??;
    // Only clients with a valid token can use up the connections.
    let connection_permit =
        server.connection_permits.clone().try_acquire_owned().map_err(|_| {
            let message = format!(
                "the port already has {} connections; close one, or raise --connections",
                server.connections_max
            );
            SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, message)
        })?;
    let user = startup.parameters.get("user").map_or("", String::as_str);
    let session = Session::from_login(
        server.engine.clone(),
        database,
        user,
        startup_settings(&startup.parameters)?,
    )?;
    socket.feed(Backend::Authentication(Authentication::Ok)).await?;
    Ok(Some((session, connection_permit)))
}

async fn negotiate_version(socket: &mut PgSocket, startup: &Startup) -> SqlResult<()> {
    if startup.protocol_number_major != 3 {
        let message = format!("protocol {} is not supported; use 3", startup.protocol_number_major);
        return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
    }
    let names = startup.parameters.keys();
    let unknown_extensions: Vec<String> =
        names.filter(|name| name.starts_with(PROTOCOL_EXTENSION_PREFIX)).cloned().collect();
    if startup.protocol_number_minor > 0 || !unknown_extensions.is_empty() {
        let response = NegotiateProtocolVersion::new(PROTOCOL_VERSION, unknown_extensions);
        socket.feed(Backend::NegotiateProtocolVersion(response)).await?;
    }
    Ok(())
}

/// Opens the database with the client's token. Blocks.
fn open_with_token(server: &PgServer, token: Option<&str>) -> SqlResult<OpenDatabase> {
    let Some(token) = token.map(str::trim) else { return server.source.open(None) };
    // The client of BlockDB would read any other text as the name of a file with a token.
    if !has_token_format(token) && !token.starts_with(JWT_PREFIX) {
        let message =
            "the password is not a token of BlockDB; create one with `blockdb token create`";
        return Err(SqlError::new(sqlstate::INVALID_PASSWORD, message));
    }
    let database = server.source.open(Some(token)).map_err(|failure| match failure.code {
        Code::Unauthenticated => SqlError { sqlstate: sqlstate::INVALID_PASSWORD, ..failure },
        _ => failure,
    })?;
    // A server that was started again without --auth accepts every token.
    if !server.address.ip().is_loopback() && !database_requires_token(&server.source)? {
        let message = "the server of BlockDB does not check tokens any more; start it with --auth";
        return Err(SqlError::new(sqlstate::INVALID_AUTHORIZATION, message));
    }
    Ok(database)
}

/// The settings among the parameters of the login, including those in `options`: `-c name=value` or `--name=value`.
fn startup_settings(parameters: &BTreeMap<String, String>) -> SqlResult<Vec<(&str, &str)>> {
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
                        SqlError::new(sqlstate::INVALID_PARAMETER, message)
                    })?);
                }
            }
            name if name.starts_with(PROTOCOL_EXTENSION_PREFIX) => {}
            name => settings.push((name, value.as_str())),
        }
    }
    Ok(settings)
}
