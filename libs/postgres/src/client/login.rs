//! The start of a connection: the choice of TLS, and the proof of the password.

use std::io::{ErrorKind, Read, Write};

use blockdb::{Code, Error, Result};
use bytes::{Buf, Bytes, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::frontend;

use super::address::{Address, Binding, SslMode};
use super::certificate::binding_hash;
use super::password::password;
use super::refusal::Refusal;
use super::wire::{Socket, Wire, lost, unexpected};
use super::{Mode, tls};

// The requests of the message `Authentication`.
const ACCEPTED: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// Connects and logs in. With `allow` and `prefer`, a refusal leads to a second attempt with the
/// other choice of TLS, as in libpq.
pub(super) fn log_in(address: &Address, mode: Mode) -> Result<Wire> {
    let attempt = |asks_for_tls: bool, used_tls: &mut bool| {
        let socket = match Socket::connect(address)? {
            Socket::Tcp(stream) if asks_for_tls => negotiate(stream, address, used_tls)?,
            socket => socket,
        };
        let mut login = Login { wire: Wire::new(socket), address };
        login.run(mode).map(|()| login.wire)
    };
    let mut used_tls = false;
    let first = match attempt(address.ssl_mode >= SslMode::Prefer, &mut used_tls) {
        Err(error) if !error.retryable() => error,
        outcome => return outcome,
    };
    let (asks_for_tls, how) = match address.ssl_mode {
        SslMode::Allow if address.socket().is_none() => (true, "with"),
        // Where only this client lacks a feature, libpq would have used TLS.
        SslMode::Prefer if used_tls && first.code() != Code::Unsupported => (false, "without"),
        _ => return Err(first),
    };
    attempt(asks_for_tls, &mut used_tls).map_err(|second| {
        if second.retryable() || second.detail() == first.detail() {
            return second;
        }
        first.note(format!("{how} TLS: {}", second.detail()))
    })
}

/// Asks for TLS. It reads exactly one byte, so that no unprotected byte counts as protected.
fn negotiate(
    mut stream: std::net::TcpStream,
    address: &Address,
    used_tls: &mut bool,
) -> Result<Socket> {
    let mut request = BytesMut::new();
    let mut answer = [0];
    frontend::ssl_request(&mut request);
    stream.write_all(&request).and_then(|()| stream.read_exact(&mut answer)).map_err(lost)?;
    match answer[0] {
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
        tag => Err(unexpected(tag)),
    }
}

struct Login<'a> {
    wire: Wire,
    address: &'a Address,
}

impl Login<'_> {
    fn run(&mut self, mode: Mode) -> Result<()> {
        let address = self.address;
        let mut parameters = vec![
            ("user", address.user()),
            ("database", address.database()),
            ("application_name", &address.application),
            ("client_encoding", "UTF8"),
        ];
        parameters.extend(address.options.as_deref().map(|options| ("options", options)));
        parameters.extend((mode == Mode::Replication).then_some(("replication", "database")));
        self.wire.send(|out| frontend::startup_message(parameters, out))?;

        let (request, data) = self.request()?;
        match request {
            SASL => self.scram(&data)?,
            _ if address.binding == Binding::Require => return Err(unbound()),
            ACCEPTED => return Ok(()),
            CLEARTEXT => {
                let password = password(address)?;
                self.wire.send(|out| frontend::password_message(&password, out))?;
            }
            MD5 => {
                let salt = *data.first_chunk().ok_or_else(|| unexpected(b'R'))?;
                let hash = md5_hash(address.user().as_bytes(), &password(address)?, salt);
                self.wire.send(|out| frontend::password_message(hash.as_bytes(), out))?;
            }
            _ => return Err(unsupported_method()),
        }
        self.expect(ACCEPTED).map(drop)
    }

    /// RFC 5802 and 7677. The server also proves that it knows the password.
    fn scram(&mut self, mechanisms: &[u8]) -> Result<()> {
        let offers = |name: &str| mechanisms.split(|b| *b == 0).any(|it| it == name.as_bytes());
        let wanted = self.address.binding;
        let (mechanism, binding) = match self.wire.certificate() {
            Some(certificate) if wanted != Binding::Disable && offers(SCRAM_SHA_256_PLUS) => {
                let hash = binding_hash(certificate)?;
                (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash))
            }
            _ if wanted == Binding::Require => return Err(unbound()),
            _ if !offers(SCRAM_SHA_256) => return Err(unsupported_method()),
            // A server that did offer binding learns from this that its offer was removed.
            Some(_) if wanted == Binding::Prefer => (SCRAM_SHA_256, ChannelBinding::unrequested()),
            _ => (SCRAM_SHA_256, ChannelBinding::unsupported()),
        };
        let unproven = |error| {
            let detail = format!("the server has not proven that it knows the password: {error}");
            Error::new(Code::Unauthenticated, detail)
        };
        let mut scram = ScramSha256::new(&password(self.address)?, binding);
        self.wire.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))?;
        scram.update(&self.expect(SASL_CONTINUE)?).map_err(unproven)?;
        self.wire.send(|out| frontend::sasl_response(scram.message(), out))?;
        scram.finish(&self.expect(SASL_FINAL)?).map_err(unproven)
    }

    fn expect(&mut self, expected: u32) -> Result<Bytes> {
        let (request, data) = self.request()?;
        if request == expected { Ok(data) } else { Err(unexpected(b'R')) }
    }

    fn request(&mut self) -> Result<(u32, Bytes)> {
        loop {
            match self.wire.receive(self.address.connect_timeout)? {
                Some((b'R', mut body)) if body.len() >= 4 => return Ok((body.get_u32(), body)),
                Some((b'E', body)) => return Err(Refusal::read(&body).error()),
                Some((b'N', _)) => {}
                Some((tag, _)) => return Err(unexpected(tag)),
                None => return Err(lost(ErrorKind::TimedOut.into())),
            }
        }
    }
}

fn unbound() -> Error {
    let detail = "the address has channel_binding=require, but the server does not offer it; use \
                  TLS, and the method scram-sha-256 in pg_hba.conf";
    Error::new(Code::Unauthenticated, detail)
}

fn unsupported_method() -> Error {
    let detail = "PostgreSQL asks for GSSAPI, SSPI or OAuth, which are not supported; use the \
                  method scram-sha-256 or cert for this user in pg_hba.conf";
    Error::new(Code::Unsupported, detail)
}
