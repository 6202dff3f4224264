//! Authenticates requests. An admitted request has a [`Caller`] in its extensions. Without a token the server answers
//! only `/health/live` and whether it is ready. The engine that [`App::for_request`](crate::App::for_request) gives to the handler
//! checks the rights of the caller.
//!
//! ```text
//!   request ──▶ Authenticator ──▶ Caller ──▶ App::for_request ──▶ handler ──▶ guarded engine
//!                 │ token or JSON Web Token
//!                 └ limits of the tenant, logins and refusals in the audit log
//! ```

mod jwt;
mod logins;
mod nodes;
mod rate_limits;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::body::Body;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, Request};
use blockdb::api::catalogue::{ADMIN_OPERATIONS, AdminOperation};
use blockdb::unstable::access::{
    self, AccessGuard, AccessRegistry, AuditLog, CollectionPattern, Permission, Principal,
};
use blockdb::{Code, Db, Error, Result};
use tokio::time::sleep;

use jwt::JwtAuthenticator;
use logins::LoginSessions;
pub use rate_limits::{FeedPermit, TenantLimiter, TenantMetrics};

use crate::config::AuthSettings;
use crate::requests::console;
use crate::requests::forwarded::{ForwardIfRefused, ForwardedFor, ProxiedClientIp};
use crate::tasks::spawn_blocking;
use crate::transport::connections::ClientAddress;

/// How often a node of a cluster checks whether it leads, to create the first administrator.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An authenticated client, in the extensions of its requests.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Its rights.
    pub access_guard: Arc<AccessGuard>,
}

impl Caller {
    /// Whether a read that needs `permission` records nothing in the audit log.
    pub fn is_unaudited(&self, permission: Permission, collection: &str) -> bool {
        self.access_guard.principal.has_permission(permission, collection)
            && !self.access_guard.are_reads_audited(collection)
    }
}

/// The settings that can change at run time.
#[derive(Debug, Default)]
struct LiveSettings {
    /// Verifies JSON Web Tokens. `None` if they are not configured.
    jwt: Option<JwtAuthenticator>,
    /// The collections whose reads are recorded in the audit log.
    audited_reads: Arc<[CollectionPattern]>,
}

/// Authenticates requests.
#[derive(Debug)]
pub struct Authenticator {
    /// Whether tokens were required at the start. Use the method `is_required`, which also
    /// considers the cluster.
    is_required_at_start: bool,
    /// Whether each client could open the files of the database itself.
    pub(crate) clients_have_file_access: bool,
    /// The database without access checks, in which the first administrator is created.
    db: Db,
    /// The tokens, roles and tenants. Each `AccessGuard` shares it, so that it notices a revocation.
    registry: Arc<AccessRegistry>,
    /// Records logins and refusals, and is passed to each `AccessGuard`.
    audit: Arc<AuditLog>,
    /// `reconfigure` replaces them as a whole, and requests load them without a lock.
    settings: ArcSwap<LiveSettings>,
    /// Limits of tenants.
    pub tenant_limiter: Arc<TenantLimiter>,
    /// The recent clients, so that a login is recorded once and not with each request.
    logins: LoginSessions,
}

/// Who may use a path.
enum PathPolicy {
    /// Open without a token.
    Public,
    /// Open to all users. The engine checks the rest.
    Authenticated,
    /// An operation of administrators that the engine does not see.
    Administration(&'static AdminOperation),
}

impl PathPolicy {
    fn for_path(path: &str) -> PathPolicy {
        let is_health = ["/health/live", "/health/ready"].contains(&path);
        if is_health
            || console::is_console_path(path)
            || path.starts_with("/grpc.health.v1.Health/")
        {
            return PathPolicy::Public;
        }
        let matches_path = |operation: &&AdminOperation| {
            let route = operation.http.split_once(' ').map(|(_, route)| route);
            let is_checked_by_engine = path.starts_with("/v1/") || path.starts_with("/blockdb.v1.");
            !is_checked_by_engine && (operation.grpc == path || route == Some(path))
        };
        ADMIN_OPERATIONS
            .iter()
            .find(matches_path)
            .map_or(PathPolicy::Authenticated, PathPolicy::Administration)
    }
}

/// The address of the client, for the audit log. For a request that a proxy or another node has forwarded, this
/// contains both addresses.
fn client_address_of(request: &Request<Body>) -> Option<String> {
    let peer = request.extensions().get::<ClientAddress>()?.0.ip().to_string();
    let by_proxy =
        || request.extensions().get().map(|ProxiedClientIp(client)| ForwardedFor(Some(*client)));
    Some(match request.extensions().get::<ForwardedFor>().copied().or_else(by_proxy) {
        Some(ForwardedFor(Some(client))) => format!("{client}, forwarded by {peer}"),
        Some(ForwardedFor(None)) => format!("forwarded by {peer}"),
        None => peer,
    })
}

fn unauthenticated_error(detail: impl Into<String>) -> Error {
    Error::new(Code::Unauthenticated, detail)
}

fn audit_panic_error() -> Error {
    Error::new(Code::Internal, "recording an event of the audit log panicked")
}

/// The token of a request. `None` if it has no `Authorization` header.
fn bearer_token(headers: &HeaderMap) -> Result<Option<&str>> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (Some(value), second_value) = (values.next(), values.next()) else { return Ok(None) };
    let token = value.to_str().ok().and_then(|text| text.split_once(' '));
    match token {
        Some((scheme, token))
            if scheme.eq_ignore_ascii_case("bearer") && second_value.is_none() =>
        {
            Ok(Some(token.trim()))
        }
        _ => {
            Err(unauthenticated_error("invalid Authorization header; send one with `Bearer TOKEN`"))
        }
    }
}

impl Authenticator {
    /// Controls access to `db` as `settings` state.
    pub fn new(db: &Db, settings: &AuthSettings) -> Result<Authenticator> {
        let authenticator = Authenticator {
            is_required_at_start: settings.required,
            clients_have_file_access: false,
            db: db.clone(),
            registry: Arc::new(AccessRegistry::new(db.database())),
            audit: Arc::new(AuditLog::new(db.database())),
            settings: ArcSwap::default(),
            tenant_limiter: Arc::default(),
            logins: LoginSessions::default(),
        };
        authenticator.reconfigure(settings)?;
        Ok(authenticator)
    }

    /// For the other processes that use the folder of `db`. The permissions of its files decide who can connect.
    pub(crate) fn for_local_clients(db: &Db) -> Result<Authenticator> {
        Ok(Authenticator {
            clients_have_file_access: true,
            ..Authenticator::new(db, &AuthSettings::default())?
        })
    }

    /// Applies changed settings, except `auth.required`, which needs a restart.
    pub fn reconfigure(&self, settings: &AuthSettings) -> Result<()> {
        let audited = settings.audited_reads.iter().map(|text| CollectionPattern::parse(text));
        let live_settings = LiveSettings {
            jwt: JwtAuthenticator::new(settings)?,
            audited_reads: audited.collect::<Result<Vec<_>>>()?.into(),
        };
        self.settings.store(Arc::new(live_settings));
        Ok(())
    }

    /// Whether every request needs a token. A node of a cluster that has tokens demands them regardless of its own
    /// settings, so that one wrong configuration does not open the whole cluster.
    pub fn is_required(&self) -> bool {
        let has_tokens = || self.registry.table().map_or(true, |table| table.has_tokens());
        self.is_required_at_start || (self.db.database().is_replica() && has_tokens())
    }

    /// The tokens, roles and tenants.
    pub fn registry(&self) -> &AccessRegistry {
        &self.registry
    }

    /// Creates the first administrator if there is none, and logs where its token is. On a node of a cluster this
    /// waits until the node leads or another one has created it.
    pub async fn ensure_administrator(self: Arc<Self>) {
        while self.db.database().is_replica() && !self.db.database().is_leader() {
            sleep(LEADER_POLL_INTERVAL).await;
        }
        let authenticator = self.clone();
        let create = move || access::ensure_administrator(authenticator.db.database());
        match spawn_blocking(create).await {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(path))) => {
                tracing::warn!(
                    path = %path.display(),
                    "created the first administrator; this file contains its token"
                );
            }
            Ok(Err(error)) => tracing::error!(%error, "no administrator could be created"),
            Err(_) => tracing::error!("creating the first administrator panicked"),
        }
    }

    /// Records how often refusals were repeated. A failure to record them is logged.
    pub async fn audit_repeated_refusals(self: Arc<Self>, is_shutdown: bool) {
        if !self.is_required() {
            return;
        }
        let result = spawn_blocking(move || self.audit.flush_repeat_counts(is_shutdown)).await;
        if let Err(error) = result.unwrap_or_else(|_| Err(audit_panic_error())) {
            tracing::error!(%error, "repeated refusals were not recorded");
        }
    }

    fn authenticate(&self, token: &str) -> Result<Arc<Principal>> {
        let live_settings = self.settings.load();
        match &live_settings.jwt {
            Some(jwt) if !access::has_token_format(token) => {
                jwt.authenticate(token, &*self.registry.table()?).map(Arc::new)
            }
            _ => self.registry.authenticate(token),
        }
    }

    /// Authenticates the sender of a request, and puts the [`Caller`] into its extensions.
    pub async fn authenticate_request(self: &Arc<Self>, request: &mut Request<Body>) -> Result<()> {
        if !self.is_required() {
            return Ok(());
        }
        let policy = PathPolicy::for_path(request.uri().path());
        let client_address = client_address_of(request);
        let is_forwardable = request.extensions().get::<ForwardIfRefused>().is_some();
        let presented_token = bearer_token(request.headers()).map(|token| token.map(str::to_owned));
        let token = presented_token.as_ref().ok().cloned().flatten();
        let authenticated = presented_token.and_then(|token| match token {
            Some(token) => self.authenticate(&token),
            None => Err(unauthenticated_error(
                "this server needs a token: set BLOCKDB_TOKEN, or send the header \
                 `Authorization: Bearer TOKEN`",
            )),
        });
        let principal = match authenticated {
            Ok(principal) => principal,
            Err(_) if matches!(policy, PathPolicy::Public) => return Ok(()),
            // The leader gets the request next, and records the refusal.
            Err(error) if is_forwardable => return Err(error),
            Err(error) => return Err(self.refuse_login(token, client_address, error).await),
        };
        self.audit.check_not_throttled(&principal.name)?;
        if let Some(tenant) = &principal.tenant {
            self.tenant_limiter.admit_requests(tenant, 1)?;
        }
        self.audit_login(&principal, client_address.clone(), is_forwardable).await?;
        let guard = self.new_guard(principal, client_address, is_forwardable);
        if let PathPolicy::Administration(AdminOperation { name, needs, .. }) = policy
            && !guard.principal.meets_requirement(*needs, None)
        {
            let guard = guard.clone();
            let check = move || guard.check(name, *needs, None);
            spawn_blocking(check).await.map_err(|_| audit_panic_error())??;
        }
        request.extensions_mut().insert(Caller { access_guard: guard });
        Ok(())
    }

    /// Whether a request has a token that this node accepts, or needs none. Records nothing.
    pub fn accepts_token(&self, headers: &HeaderMap) -> bool {
        let is_valid = |token: &str| self.authenticate(token).is_ok();
        !self.is_required() || bearer_token(headers).is_ok_and(|token| token.is_some_and(is_valid))
    }

    /// The tenant of the token of a request, if the server uses tokens and knows this one. Records nothing.
    pub fn tenant_of(&self, headers: &HeaderMap) -> Option<Arc<access::Tenant>> {
        let token = bearer_token(headers).ok().flatten().filter(|_| self.is_required())?;
        self.authenticate(token).ok()?.tenant.clone()
    }

    /// Whether the sender of an admitted request is known, or the server does not authenticate.
    pub fn is_authenticated(&self, request: &Request<Body>) -> bool {
        request.extensions().get::<Caller>().is_some() || !self.is_required()
    }

    fn new_guard(
        &self,
        principal: Arc<Principal>,
        client_address: Option<String>,
        is_forwardable: bool,
    ) -> Arc<AccessGuard> {
        Arc::new(AccessGuard {
            principal,
            registry: self.registry.clone(),
            client_address: client_address.map(Arc::from),
            audit_log: self.audit.clone(),
            audited_read_patterns: self.settings.load().audited_reads.clone(),
            is_rechecked_by_leader: is_forwardable,
        })
    }
}
