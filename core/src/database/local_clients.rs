//! Other processes that use the folder of a database. The process that has the folder open is its *owner*. The others
//! are its *local clients*: the owner serves them over the socket in the folder. When the owner ends, a local client
//! becomes the next one (`embedded/shared_folder.rs`).
//!
//! The system lets those users connect who can open the folder for writing. If the database is encrypted, both sides
//! also prove that they have its keys. Otherwise somebody without them could read the database through the owner, or
//! serve the local clients and read what they write. On Windows every user can connect, and both sides prove that they
//! have the secret of the socket.
//!
//! ```text
//!   owner ── challenge: a random number ──▶ client
//!   owner ◀── response: an authentication tag of the challenge ── client
//!   owner ── an authentication tag of the response ──▶ client
//! ```
//!
//! Both numbers are new each time, so recorded messages are useless.

pub mod connections;
#[cfg(feature = "client")]
pub(crate) mod owner_checks;

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::hmac;

use crate::database::Database;
use crate::disk::Vfs;
use crate::disk::encryption::cipher::{
    Cipher, DataKey, NONCE_BYTES, SecretKeyBytes, TAG_BYTES, new_nonce,
};
use crate::disk::encryption::folder_keys::{FolderKeys, read_keys_id};
use crate::error::{Error, Result};
use crate::host::Random;

/// The contexts that separate the authentication tags of a client from those of the owner. No file of a database uses
/// them.
const CLIENT_CONTEXT: &[u8] = b"guest of this database";
const OWNER_CONTEXT: &[u8] = b"owner of this database";

/// The first bytes that the owner sends.
pub type Challenge = [u8; 16];
/// Shows that a process has a key: a nonce and a tag. All bytes are zero if no key is needed.
pub type AuthTag = [u8; NONCE_BYTES + TAG_BYTES];
/// The response of a client: the number of a key, and an [`AuthTag`] of the challenge with this key.
pub type ChallengeResponse = [u8; 4 + NONCE_BYTES + TAG_BYTES];

/// The kinds of processes that share a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessKind {
    /// A program that uses the library. It serves local clients as soon as it is the owner.
    LibraryUser,
    /// A command. It accepts the durability of any owner. Most commands are short, so it serves local clients only
    /// after `Options::serve_guests`.
    Command,
    /// A server. It needs the database in its own process, so it is never a local client. It serves local clients
    /// after `Options::serve_guests`.
    Server {
        /// Whether its clients need tokens. Local clients need none, so only the user of the lock file can connect
        /// then.
        has_tokens: bool,
    },
}

/// Serves a database to other processes of this machine. The engine has no server, so the crate `blockdb-server`
/// implements this.
pub trait LocalClientServer: Debug + Send + Sync {
    /// Starts to serve `database` on `socket`. Dropping the result stops the server after its running calls.
    fn start(
        &self,
        database: Arc<Database>,
        socket: connections::Listener,
        owner_kind: ProcessKind,
    ) -> Result<Box<dyn Debug + Send>>;
}

/// The running server for local clients.
#[derive(Debug)]
pub(super) struct RunningLocalServer {
    /// The folder with the socket, which `drop` removes.
    dir: PathBuf,
    /// Dropping it shuts the server down.
    _server: Box<dyn Debug + Send>,
}

impl Drop for RunningLocalServer {
    fn drop(&mut self) {
        // Local clients now wait for the next owner. If the socket cannot be removed, they are refused and wait too.
        let _ = connections::remove_socket_file(&self.dir);
    }
}

impl Database {
    /// Serves local clients until the last handle of this process is closed. Does nothing if they are served already.
    /// `dir` is the absolute path of the database.
    pub fn serve_local_clients(
        &self,
        dir: &Path,
        server: &dyn LocalClientServer,
        owner_kind: ProcessKind,
    ) -> Result<()> {
        let mut running_server = self.local_server.lock();
        if running_server.is_none() {
            let is_private = owner_kind == ProcessKind::Server { has_tokens: true };
            let (socket, secret) =
                connections::listen(dir, is_private, &*self.shard.env.host.random).map_err(
                    |error| {
                        Error::storage("create", &dir.join(connections::SOCKET_FILE_NAME), error)
                    },
                )?;
            *self.socket_secret.lock() = secret;
            // `true` marks the handle as that of the server, which is stopped before the folder is closed.
            let server = server.start(self.new_handle(true), socket, owner_kind)?;
            *running_server = Some(RunningLocalServer { dir: dir.to_owned(), _server: server });
        }
        Ok(())
    }

    /// A new challenge for a local client.
    pub fn new_challenge(&self) -> Challenge {
        self.shard.env.host.random.random_bytes()
    }

    /// Checks the response of a client to this challenge, and returns the tag of the owner. `None` if the client could
    /// not open the folder itself.
    pub fn authenticate_client(
        &self,
        challenge: &Challenge,
        response: &ChallengeResponse,
    ) -> Result<Option<AuthTag>> {
        let env = &self.shard.env;
        let encryption = env.host.vfs.encryption();
        let keys = encryption.map_or(Ok(None), |encryption| encryption.folder_keys(&env.dir))?;
        let secret = self.socket_secret.lock().clone();
        let (key_number, auth_tag) =
            response.split_first_chunk().expect("a proof begins with a number");
        // The local client may not know newer keys than the one that it has used.
        let key = match (&keys, &secret) {
            (Some(keys), _) => keys.key(u32::from_le_bytes(*key_number)).cloned(),
            (None, Some(secret)) => Some(key_from_secret(secret)),
            (None, None) => return Ok(Some(AuthTag::default())),
        };
        let secret = secret.as_ref();
        let key = key.filter(|key| {
            is_valid_auth_tag(key, &associated_data(CLIENT_CONTEXT, challenge, secret), auth_tag)
        });
        Ok(key.map(|key| {
            make_auth_tag(
                &key,
                &*env.host.random,
                &associated_data(OWNER_CONTEXT, response, secret),
            )
        }))
    }
}

/// The client's side of the handshake with the owner of a folder.
#[derive(Debug)]
pub struct ClientHandshake {
    /// The keys of the folder, if it is encrypted.
    keys: Option<(Arc<FolderKeys>, Arc<dyn Random>)>,
    /// The secret of the socket, if it has one.
    secret: Option<(SecretKeyBytes, Arc<dyn Random>)>,
}

impl ClientHandshake {
    /// For the folder `dir`. Fails if it is encrypted and `vfs` does not have the right key.
    pub fn for_folder(vfs: &dyn Vfs, dir: &Path) -> Result<ClientHandshake> {
        let Some(encryption) = vfs.encryption() else {
            return match read_keys_id(vfs, dir)? {
                None => Ok(ClientHandshake { keys: None, secret: None }),
                Some(_) => Err(Error::invalid(format!(
                    "the database in {} is encrypted; open it with its master key: BLOCKDB_MASTER_KEY, or the option \
                     `master_key`",
                    dir.display()
                ))),
            };
        };
        let keys = encryption.folder_keys(dir)?;
        Ok(ClientHandshake {
            keys: keys.map(|keys| (keys, encryption.random().clone())),
            secret: None,
        })
    }

    /// For a connection with this secret.
    pub fn with_secret(
        mut self,
        secret: Option<SecretKeyBytes>,
        random: &Arc<dyn Random>,
    ) -> ClientHandshake {
        self.secret = secret.map(|secret| (secret, random.clone()));
        self
    }

    /// The key for authentication tags and its number. `None` if no key is needed.
    fn key(&self) -> Option<(u32, DataKey, &dyn Random)> {
        match (&self.keys, &self.secret) {
            (Some((keys, random)), _) => {
                let (key_number, key) = keys.newest_key();
                Some((key_number, key.clone(), &**random))
            }
            (None, Some((secret, random))) => Some((0, key_from_secret(secret), &**random)),
            (None, None) => None,
        }
    }

    fn associated_data(&self, role: &[u8], received: &[u8]) -> Vec<u8> {
        associated_data(role, received, self.secret.as_ref().map(|(secret, _)| secret))
    }

    /// Responds to the challenge of the owner.
    pub fn respond(&self, challenge: &Challenge) -> ChallengeResponse {
        let mut response = ChallengeResponse::default();
        if let Some((key_number, key, random)) = self.key() {
            response[..4].copy_from_slice(&key_number.to_le_bytes());
            response[4..].copy_from_slice(&make_auth_tag(
                &key,
                random,
                &self.associated_data(CLIENT_CONTEXT, challenge),
            ));
        }
        response
    }

    /// Whether the process that has sent `owner_tag` for `response` has the keys of the folder.
    pub fn accepts_owner(&self, response: &ChallengeResponse, owner_tag: &AuthTag) -> bool {
        self.key().is_none_or(|(_, key, _)| {
            is_valid_auth_tag(&key, &self.associated_data(OWNER_CONTEXT, response), owner_tag)
        })
    }
}

/// The key for authentication tags in a folder that is not encrypted.
fn key_from_secret(secret: &SecretKeyBytes) -> DataKey {
    DataKey::new(Cipher::ChaCha20Poly1305, secret)
}

/// The data that a tag covers: `received`, which the other side has sent, and the secret of the socket. `role` names
/// the side that makes the tag.
fn associated_data(role: &[u8], received: &[u8], secret: Option<&SecretKeyBytes>) -> Vec<u8> {
    let Some(secret) = secret else { return [role, received].concat() };
    // The secret itself could be computed from tags by a process that has the key.
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.bytes());
    [role, hmac::sign(&key, received).as_ref()].concat()
}

fn make_auth_tag(key: &DataKey, random: &dyn Random, associated_data: &[u8]) -> AuthTag {
    let nonce = new_nonce(random);
    let mut auth_tag = AuthTag::default();
    auth_tag[..NONCE_BYTES].copy_from_slice(&nonce);
    auth_tag[NONCE_BYTES..].copy_from_slice(&key.encrypt(nonce, associated_data, &mut []));
    auth_tag
}

/// Whether the other side has made this tag with this key.
fn is_valid_auth_tag(key: &DataKey, associated_data: &[u8], auth_tag: &[u8]) -> bool {
    let (nonce, tag) = auth_tag.split_first_chunk().expect("a stamp begins with a nonce");
    key.decrypt(*nonce, associated_data, &mut [], tag)
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use super::*;
    use crate::database::Options;
    use crate::disk::encryption::MasterKey;
    use crate::host::Host;

    #[test]
    fn owner_and_client_of_an_encrypted_database_prove_that_they_have_its_keys() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("data");
        let key = MasterKey::new(&MasterKey::generate());
        let options_with = |key: &MasterKey| Options::new().master_key(key.clone());
        let database = options_with(&key).open_database(&dir).unwrap();

        let client = ClientHandshake::for_folder(&*options_with(&key).host.vfs, &dir).unwrap();
        let challenge = database.new_challenge();
        let response = client.respond(&challenge);
        let owner_tag = database.authenticate_client(&challenge, &response).unwrap().unwrap();
        assert!(client.accepts_owner(&response, &owner_tag));
        // Without the keys, neither zeros nor recorded messages help.
        let is_refused = |response: &ChallengeResponse| {
            database.authenticate_client(&database.new_challenge(), response).unwrap().is_none()
        };
        assert!(is_refused(&ChallengeResponse::default()) && is_refused(&response));
        let response = client.respond(&challenge);
        assert!(
            !client.accepts_owner(&response, &AuthTag::default())
                && !client.accepts_owner(&response, &owner_tag)
        );

        let other_key = MasterKey::new(&MasterKey::generate());
        let handshake_error = |vfs: &dyn Vfs| ClientHandshake::for_folder(vfs, &dir).unwrap_err();
        assert!(
            handshake_error(&*options_with(&other_key).host.vfs).detail().contains("master key")
        );
        assert!(handshake_error(&*Host::real().vfs).detail().contains("is encrypted"));
    }

    #[test]
    fn on_a_public_socket_owner_and_client_prove_that_they_have_its_secret() {
        let temp_dir = tempfile::tempdir().unwrap();
        let random = Host::real().random;
        let [secret, other_secret] = [(); 2].map(|()| Some(SecretKeyBytes::random(&*random)));
        let plain = Options::new();
        let encrypted = Options::new().master_key(MasterKey::new(&MasterKey::generate()));
        for (name, options) in [("plain", plain), ("encrypted", encrypted)] {
            let dir = temp_dir.path().join(name);
            let database = options.open_database(&dir).unwrap();
            *database.socket_secret.lock() = secret.clone();
            let client = |secret: &Option<SecretKeyBytes>| {
                let client = ClientHandshake::for_folder(&*options.host.vfs, &dir).unwrap();
                client.with_secret(secret.clone(), &random)
            };
            let challenge = database.new_challenge();
            let response = client(&secret).respond(&challenge);
            let owner_tag = database.authenticate_client(&challenge, &response).unwrap().unwrap();
            assert!(client(&secret).accepts_owner(&response, &owner_tag), "{name}");
            for wrong_secret in [&None, &other_secret] {
                let response = client(wrong_secret).respond(&challenge);
                assert!(
                    database.authenticate_client(&challenge, &response).unwrap().is_none(),
                    "{name}"
                );
                assert!(
                    wrong_secret.is_none()
                        || !client(wrong_secret).accepts_owner(&response, &owner_tag),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn a_local_client_of_a_database_that_is_not_encrypted_needs_no_key() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("data");
        let database = Options::new().open_database(&dir).unwrap();
        let master_key = MasterKey::new(&MasterKey::generate());
        for options in [Options::new(), Options::new().master_key(master_key)] {
            let client = ClientHandshake::for_folder(&*options.host.vfs, &dir).unwrap();
            let challenge = database.new_challenge();
            let response = client.respond(&challenge);
            let owner_tag = database.authenticate_client(&challenge, &response).unwrap().unwrap();
            assert!(client.accepts_owner(&response, &owner_tag));
        }
    }
}
