//! The start of a connection: the choice of TLS, and the proof of the password.

use std::io::{ErrorKind, Read, Write};

use blockdb::{Code, Error, Result};
use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;

use super::address::{Address, ChannelBindingMode, SslMode};
use super::certificate::channel_binding_hash;
use super::error_response::ErrorResponse;
use super::password::find_password;
use super::wire::{MessageStream, Socket, connection_lost_error, unexpected_message_error};
use super::{ConnectionMode, tls};

// The requests of the message `Authentication`.
const AUTH_OK: u32 = 0;
const AUTH_CLEARTEXT: u32 = 3;
const AUTH_MD5: u32 = 5;
const AUTH_SASL: u32 = 10;
const AUTH_SASL_CONTINUE: u32 = 11;
const AUTH_SASL_FINAL: u32 = 12;

/// Connects and logs in. With `allow` and `prefer`, a refusal leads to a second attempt with the
/// other choice of TLS, as in libpq.
pub(super) fn log_in(address: &Address, mode: ConnectionMode) -> Result<MessageStream> {
    let attempt = |should_request_tls: bool, used_tls: &mut bool| {
        let socket = match Socket::connect(address)? {
            Socket::Tcp(stream) if should_request_tls => negotiate_tls(stream, address, used_tls)?,
            socket => socket,
        };
        let mut login = LoginSession { stream: MessageStream::new(socket), address };
        login.run(mode).map(|()| login.stream)
    };
    let mut used_tls = false;
    let first_error = match attempt(address.ssl_mode >= SslMode::Prefer, &mut used_tls) {
        Err(error) if !error.retryable() => error,
        outcome => return outcome,
    };
    let (should_request_tls, with_or_without) = match address.ssl_mode {
        SslMode::Allow if address.unix_socket_path().is_none() => (true, "with"),
        // Where only this client lacks a feature, libpq would have used TLS.
        SslMode::Prefer if used_tls && first_error.code() != Code::Unsupported => {
            (false, "without")
        }
        _ => return Err(first_error),
    };
    attempt(should_request_tls, &mut used_tls).map_err(|second_error| {
        if second_error.retryable() || second_error.detail() == first_error.detail() {
            return second_error;
        }
        first_error.note(format!("{with_or_without} TLS: {}", second_error.detail()))
    })
}

/// Asks for TLS. It reads exactly one byte, so that no unprotected byte counts as protected.
fn negotiate_tls(
    mut stream: std::net::TcpStream,
    address: &Address,
    used_tls: &mut bool,
) -> Result<Socket> {
    let mut request = BytesMut::new();
    let mut response = [0];
    frontend::ssl_request(&mut request);
    stream
        .write_all(&request)
        .and_then(|()| stream.read_exact(&mut response))
        .map_err(connection_lost_error)?;
    match response[0] {
        b'S' => {
            *used_tls = true;
            tls::handshake(stream, address)
        }
        b'N' if address.ssl_mode < SslMode::Require => Ok(Socket::Tcp(stream)),
        b'N' => Err(Error::new(
            Code::Unauthenticated,
            format!("{address} does not offer TLS, which sslmode demands; set ssl = on there"),
        )),
        b'E' => Err(Error::new(Code::Unavailable, format!("{address} cannot start a session now"))),
        tag => Err(unexpected_message_error(tag)),
    }
}

struct LoginSession<'a> {
    stream: MessageStream,
    address: &'a Address,
}

impl LoginSession<'_> {
    fn run(&mut self, mode: ConnectionMode) -> Result<()> {
        let address = self.address;
        let mut parameters = vec![
            ("user", address.user()),
            ("database", address.database()),
            ("application_name", &address.application_name),
            ("client_encoding", "UTF8"),
        ];
        parameters.extend(address.options.as_deref().map(|options| ("options", options)));
        parameters
            .extend((mode == ConnectionMode::Replication).then_some(("replication", "database")));
        self.stream.send(|out| frontend::startup_message(parameters, out))?;

        let (request, data) = self.read_auth_request()?;
        match request {
            AUTH_SASL => self.authenticate_scram(&data)?,
            _ if address.channel_binding == ChannelBindingMode::Require => {
                return Err(channel_binding_unavailable_error());
            }
            AUTH_OK => return Ok(()),
            AUTH_CLEARTEXT => {
                let password = find_password(address)?;
                self.stream.send(|out| frontend::password_message(&password, out))?;
            }
            AUTH_MD5 => {
                let salt = *data.first_chunk().ok_or_else(|| unexpected_message_error(b'R'))?;
                let hash = md5_hash(address.user().as_bytes(), &find_password(address)?, salt);
                self.stream.send(|out| frontend::password_message(hash.as_bytes(), out))?;
            }
            _ => return Err(unsupported_method_error()),
        }
        self.expect_auth_request(AUTH_OK).map(drop)
    }

    /// RFC 5802 and 7677. The server also proves that it knows the password.
    fn authenticate_scram(&mut self, mechanisms: &[u8]) -> Result<()> {
        let offers = |name: &str| mechanisms.split(|b| *b == 0).any(|it| it == name.as_bytes());
        let binding_mode = self.address.channel_binding;
        let (mechanism, binding) = match self.stream.certificate() {
            Some(certificate)
                if binding_mode != ChannelBindingMode::Disable && offers(SCRAM_SHA_256_PLUS) =>
            {
                let hash = channel_binding_hash(certificate)?;
                (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
            }
            _ if binding_mode == ChannelBindingMode::Require => {
                return Err(channel_binding_unavailable_error());
            }
            _ if !offers(SCRAM_SHA_256) => return Err(unsupported_method_error()),
            // A server that did offer binding learns from this that its offer was removed.
            Some(_) if binding_mode == ChannelBindingMode::Prefer => {
                (SCRAM_SHA_256, ChannelBinding::unrequested())
            }
            _ => (SCRAM_SHA_256, ChannelBinding::unsupported()),
        };
        let to_scram_error = |error| {
            let detail = format!("the server has not proven that it knows the password: {error}");
            Error::new(Code::Unauthenticated, detail)
        };
        let mut scram = ScramSha256::new(&find_password(self.address)?, binding);
        self.stream.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))?;
        scram.update(&self.expect_auth_request(AUTH_SASL_CONTINUE)?).map_err(to_scram_error)?;
        self.stream.send(|out| frontend::sasl_response(scram.message(), out))?;
        scram.finish(&self.expect_auth_request(AUTH_SASL_FINAL)?).map_err(to_scram_error)
    }

    fn expect_auth_request(&mut self, expected: u32) -> Result<Bytes> {
        let (request, data) = self.read_auth_request()?;
        if request == expected { Ok(data) } else { Err(unexpected_message_error(b'R')) }
    }

    fn read_auth_request(&mut self) -> Result<(u32, Bytes)> {
        loop {
            match self.stream.receive(self.address.connect_timeout)? {
                Some((b'R', mut body)) if body.len() >= 4 => return Ok((body.get_u32(), body)),
                Some((b'E', body)) => return Err(ErrorResponse::parse(&body).to_error()),
                Some((b'N', _)) => {}
                Some((tag, _)) => return Err(unexpected_message_error(tag)),
                None => return Err(connection_lost_error(ErrorKind::TimedOut.into())),
            }
        }
    }
}

fn channel_binding_unavailable_error() -> Error {
    let detail = "the address has channel_binding=require, but the server does not offer it; use \
                  TLS, and the method scram-sha-256 in pg_hba.conf";
    Error::new(Code::Unauthenticated, detail)
}

fn unsupported_method_error() -> Error {
    let detail = "PostgreSQL asks for GSSAPI, SSPI or OAuth, which are not supported; use the \
                  method scram-sha-256 or cert for this user in pg_hba.conf";
    Error::new(Code::Unsupported, detail)
}
