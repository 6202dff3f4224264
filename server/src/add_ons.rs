//! The interface between the server and its add-ons. This crate contains no add-on. A program passes those that it has to
//! [`register`], so the server is compiled once for all programs.
//!
//! The server knows the settings and the paths of each add-on (`add_on_kind.rs`), and refuses them if the add-on is missing.

use std::any::Any;
use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response};
use blockdb::unstable::{CollectionId, Database};
use blockdb::{Db, Error, Result, VerifyReport};
use futures_util::future::BoxFuture;

pub use crate::add_on_kind::AddOnKind;
use crate::app::App;
use crate::config::Config;
use crate::context::ServerContext;
use crate::http::route::Route;
use crate::jobs::forward::ForwardStatus;
use crate::requests::forwarded_copies::Recipient;

/// Creates the add-ons of one server, each with a new state.
pub type AddOnFactory = fn() -> Vec<Arc<dyn AddOn>>;
/// Returns the database of all groups, if a cluster has several.
pub type AllGroupsDb = Arc<dyn Fn() -> Option<Db> + Send + Sync>;
/// Converts the final response to a request.
pub type ResponseConverter =
    Box<dyn FnOnce(Response<Body>) -> BoxFuture<'static, Response<Body>> + Send>;

static FACTORY: OnceLock<AddOnFactory> = OnceLock::new();

/// Gives add-ons to all servers of this process. Call it before a configuration is loaded. Only the first call has an effect.
pub fn register(factory: AddOnFactory) {
    FACTORY.get_or_init(|| factory);
}

/// A part of a server that a program can leave out. By default, a method does nothing.
#[allow(unused_variables, reason = "the names document the parameters")]
pub trait AddOn: Any + Debug + Send + Sync {
    /// Which add-on this is.
    fn kind(&self) -> AddOnKind;

    /// Refuses settings with which the add-on cannot work.
    fn check_settings(&self, config: &Config) -> Result<()> {
        Ok(())
    }

    /// Its routes in the OpenAPI document.
    fn routes(&self) -> Vec<Route> {
        Vec::new()
    }

    /// Its static files. The server compresses them, and compares their `ETag`.
    fn pages(&self) -> Router {
        Router::new()
    }

    /// The routes of another protocol. The server changes neither their requests nor their responses.
    fn protocol_routes(&self, app: &Arc<App>) -> Router {
        Router::new()
    }

    /// Converts refusals of `request` to the form of that protocol.
    fn response_converter(&self, request: &Request<Body>) -> Option<ResponseConverter> {
        None
    }

    /// The collection to which a request of that protocol writes. It decides which group of a cluster gets the request.
    fn destination_collection(&self, app: &App, request: &Request<Body>) -> Option<String> {
        None
    }

    /// The destinations of forwarding, which the report of an erasure names.
    fn recipients(&self) -> Option<Vec<Recipient>> {
        None
    }

    /// Its background job, which must end soon after the server begins to stop.
    fn job(
        self: Arc<Self>,
        server: Arc<ServerContext>,
        all_groups_db: AllGroupsDb,
    ) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Saves its state before the database is closed. It may block.
    fn save(&self, database: &Database) {}

    /// The text of the alert `unusual`.
    fn unusual_activity(&self) -> Option<String> {
        None
    }

    /// The state of forwarding, for its alert and its metrics.
    fn forward_status(&self) -> Option<ForwardStatus> {
        None
    }

    /// Called when the background verification has passed the first `leaf_count` leaves of a collection.
    fn on_verified_prefix(&self, database: &Database, collection: CollectionId, leaf_count: u64) {}

    /// Called after a client has verified files of this server, from their first blocks.
    fn on_verify_report(&self, database: &Database, report: &VerifyReport) {}
}

/// The add-ons of one server; cheap to clone.
#[derive(Clone, Debug)]
pub struct AddOns(Arc<[Arc<dyn AddOn>]>);

impl AddOns {
    /// Creates the add-ons that the program has registered.
    pub(crate) fn of_program() -> AddOns {
        AddOns(FACTORY.get().map(|factory| factory()).unwrap_or_default().into())
    }

    /// The add-on of the type `T`.
    pub fn get<T: AddOn>(&self) -> Option<&T> {
        self.iter().find_map(|add_on| (&**add_on as &dyn Any).downcast_ref())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<dyn AddOn>> {
        self.0.iter()
    }

    pub(crate) fn has(&self, kind: AddOnKind) -> bool {
        self.iter().any(|add_on| add_on.kind() == kind)
    }

    pub(crate) fn missing(&self) -> impl Iterator<Item = AddOnKind> {
        AddOnKind::ALL.into_iter().filter(|kind| !self.has(*kind))
    }

    pub(crate) fn forward_status(&self) -> Option<ForwardStatus> {
        self.iter().find_map(|add_on| add_on.forward_status())
    }

    /// Refuses the settings that need something which this program lacks.
    pub(crate) fn check_supported(&self, config: &Config) -> Result<()> {
        if !config.log.traces.is_empty() && !cfg!(feature = "otel") {
            return Err(Error::invalid(
                "log.traces needs a build with the feature otel; delete this setting, or build the program with \
                 `cargo build --release -p blockdb-cli --features otel`",
            ));
        }
        for kind in self.missing() {
            if let Some(setting) = kind.used_setting(config) {
                let detail = format!("{}, or delete this setting", kind.missing_message(setting));
                return Err(Error::invalid(detail));
            }
        }
        Ok(())
    }

    /// Refuses unsupported settings, and lets each add-on check its own.
    pub(crate) fn check_settings(&self, config: &Config) -> Result<()> {
        self.check_supported(config)?;
        self.iter().try_for_each(|add_on| add_on.check_settings(config))
    }
}
