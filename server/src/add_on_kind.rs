//! The names, settings and paths of the add-ons. A server needs them to refuse what it lacks.

use crate::config::{Config, FollowSettings, ForwardSettings};
use crate::requests::otlp::OTLP_PATHS;

/// Names the download and not the command, because the small server is named `blockdb` in its image.
pub(crate) const FULL_PROGRAM_ADVICE: &str =
    "replace this program with the full one, from the archive or image `blockdb`";

/// An add-on of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddOnKind {
    /// Exports records as files.
    Export,
    /// Follows tables of PostgreSQL.
    Postgres,
    /// Accepts logs and spans of OpenTelemetry.
    OpenTelemetry,
    /// Sends records to a URL.
    Forwarding,
    /// Finds unusual activity.
    UnusualActivity,
    /// The pages for browsers with the routes that they need, and evidence files.
    Console,
}

impl AddOnKind {
    /// All add-ons.
    pub const ALL: [AddOnKind; 6] = [
        AddOnKind::Export,
        AddOnKind::Postgres,
        AddOnKind::OpenTelemetry,
        AddOnKind::Forwarding,
        AddOnKind::UnusualActivity,
        AddOnKind::Console,
    ];

    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            AddOnKind::Export => "export",
            AddOnKind::Postgres => "PostgreSQL",
            AddOnKind::OpenTelemetry => "OpenTelemetry",
            AddOnKind::Forwarding => "forwarding",
            AddOnKind::UnusualActivity => "unusual activity",
            AddOnKind::Console => "console",
        }
    }

    /// The paths of its routes, in the syntax of the router.
    pub fn paths(self) -> &'static [&'static str] {
        match self {
            AddOnKind::Export => {
                &["/v1/collections/{collection}/export", "/v1/collections/{collection}/export.csv"]
            }
            AddOnKind::Postgres | AddOnKind::Forwarding => &[],
            AddOnKind::OpenTelemetry => &OTLP_PATHS,
            AddOnKind::UnusualActivity => &["/v1/collections/{collection}/unusual"],
            AddOnKind::Console => &[
                "/console",
                "/console/{*page}",
                "/v1/access/self",
                "/v1/auditor-file",
                "/v1/collections/{collection}/evidence",
                "/v1/collections/{collection}/fields",
                "/v1/collections/{collection}/filter",
                "/v1/collections/{collection}/inclusion",
                "/v1/collections/{collection}/layout",
                "/v1/collections/{collection}/period",
                "/v1/collections/{collection}/removals",
                "/v1/collections/{collection}/times",
                "/v1/collections/{collection}/trust",
            ],
        }
    }

    /// The setting in `config` that needs this add-on.
    pub(crate) fn used_setting(self, config: &Config) -> Option<&'static str> {
        match self {
            AddOnKind::Postgres if config.follow != FollowSettings::default() => Some("[follow]"),
            AddOnKind::Forwarding if config.forward != ForwardSettings::default() => {
                Some("[forward]")
            }
            _ => None,
        }
    }

    /// The message for a setting or a path whose add-on is missing.
    pub(crate) fn missing_message(self, subject: &str) -> String {
        format!(
            "{subject} needs the add-on \"{}\", which this server lacks; {FULL_PROGRAM_ADVICE}",
            self.name()
        )
    }
}
