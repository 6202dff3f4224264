//! All settings of a server in one typed structure, with their names, meanings and defaults. `sources.rs` applies
//! files, environment variables and flags to the defaults. The table in `docs/reference/configuration.md` is generated from this
//! list.

mod buckets;
mod file;
pub mod hosts;
mod listen_address;
mod log_level;
pub mod paths;
mod printing;
pub mod protection;
pub(crate) mod proxies;
mod sources;
mod validation;
pub(crate) mod wildcard_address;

use std::io::Read;

use blockdb::{ArchiveSettings, Error, Result};
use serde::{Deserialize, Serialize};
use toml::Value;
use tracing_subscriber::EnvFilter;

use self::protection::Protection;

pub use sources::ConfigSources;

/// Size limit for files of operators. Configurations, certificates and keys have some kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Larger values of `limits.body_bytes_max` act like this one. A body is held in memory as a whole, and the engine accepts
/// no larger batch.
const BODY_BYTES_MAX: u32 = 64 << 20;

/// A setting, for the documentation and for reloads.
#[derive(Debug)]
pub struct Setting {
    /// The table of the configuration file that contains it.
    pub section: &'static str,
    /// Its name in that table.
    pub name: &'static str,
    /// Its description, in lines.
    pub description_lines: &'static [&'static str],
    /// `live` if a running server applies changes, `start` if they need a restart, `partly` if a running server only
    /// applies a part of them.
    pub reload_mode: &'static str,
}

macro_rules! settings {
    ($(
        $(#[doc = $section_doc:literal])+
        $section:ident: $type:ident {
            $( $(#[doc = $doc:literal])+ $reload_mode:ident $name:ident: $kind:ty = $default:expr; )+
        }
    )+) => {
        /// The configuration of a server.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct Config {
            $( $(#[doc = $section_doc])+ pub $section: $type, )+
            /// Whether the server accepts all clients on any address. Only the flag `--insecure` sets this.
            #[serde(skip)]
            pub insecure: bool,
        }

        $(
            $(#[doc = $section_doc])+
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            #[serde(default, deny_unknown_fields)]
            pub struct $type {
                $( $(#[doc = $doc])+ pub $name: $kind, )+
            }

            impl Default for $type {
                fn default() -> Self {
                    $type { $( $name: $default, )+ }
                }
            }
        )+

        /// All settings, in the order of the documentation.
        pub const SETTINGS: &[Setting] = &[$($(
            Setting {
                section: stringify!($section),
                name: stringify!($name),
                description_lines: &[$($doc),+],
                reload_mode: stringify!($reload_mode),
            },
        )+)+];
    };
}

settings! {
    /// The process and its database.
    server: ServerSettings {
        /// Address and port for HTTP and gRPC. An address that other machines can reach needs `tls` and `auth`.
        start listen: String = "127.0.0.1:7420".to_owned();
        /// Host names under which clients reach the server through a proxy, as `["db.example.com"]`; in
        /// the environment separated by commas. Addresses and `localhost` are always accepted.
        live hosts: Vec<String> = Vec::new();
        /// Web pages that may use the server from browsers, as `["https://app.example.com"]`. Pages of the server's own host always
        /// may.
        start origins: Vec<String> = Vec::new();
        /// Addresses or networks of your proxies, as `["10.0.0.5"]`. For their requests, the audit log has the client's address from
        /// `X-Forwarded-For`.
        live proxies: Vec<String> = Vec::new();
        /// Memory of the database in MiB: caches, memtables, buffers. A running server only adjusts the block cache, which
        /// gets half of it. Requests and the process itself need more.
        partly memory_mb: u32 = 256;
        /// When an acknowledged write is on disk: `sync`, `interval:<ms>` or `none`.
        start durability: String = "sync".to_owned();
        /// How long running calls may continue after a signal to stop.
        live shutdown_ms: u32 = 10_000;
        /// Protections that the database no longer requires: `tokens`, `encryption`, `witnesses`, `publishing`, `backups` or
        /// `timestamps`. The audit log records this. See `docs/operate/protections.md`.
        live give_up: Vec<Protection> = Vec::new();
    }
    /// Encryption of connections. `blockdb certs` creates the files, and the flag `--certs FOLDER` sets all of them.
    tls: TlsSettings {
        /// PEM file with the server's certificate, followed by the intermediate certificates. Files are read again when
        /// they change.
        live certificate: String = String::new();
        /// PEM file with the private key of `certificate`.
        live key: String = String::new();
        /// PEM file with the authorities that sign the certificates of clients and nodes.
        live authority: String = String::new();
        /// Whether clients need a certificate too. It does not replace their token.
        live client_certificates: bool = false;
        /// PEM file with the certificate that this node shows to the other nodes of its cluster.
        live node_certificate: String = String::new();
        /// PEM file with the private key of `node_certificate`.
        live node_key: String = String::new();
    }
    /// Encryption of the database's files. See `docs/operate/encryption.md`. All nodes of a cluster need the same master key.
    encryption: EncryptionSettings {
        /// File with the master key. It replaces the one in `BLOCKDB_MASTER_KEY`.
        start master_key: String = String::new();
        /// Program that prints the master key. It replaces the one in `BLOCKDB_MASTER_KEY_COMMAND`.
        start master_key_command: String = String::new();
    }
    /// Who may use the server. See `docs/operate/security.md`.
    auth: AuthSettings {
        /// Whether every client needs a token. The first start creates an administrator.
        start required: bool = false;
        /// Collections whose reads are recorded in the audit log, as `["payroll", "acme.*"]`.
        live audited_reads: Vec<String> = Vec::new();
        /// File with the public keys of an identity provider, as JWKS or PEM. Its JSON Web Tokens are then accepted.
        live jwt_key: String = String::new();
        /// The only accepted algorithm: `EdDSA`, `ES256` or `RS256`.
        live jwt_algorithm: String = "RS256".to_owned();
        /// The only accepted issuer.
        live jwt_issuer: String = String::new();
        /// The only accepted audience.
        live jwt_audience: String = String::new();
        /// The claim that contains roles, such as `writer` or `writer@acme.*`. `realm_access.roles` names a nested claim.
        live jwt_roles_claim: String = "roles".to_owned();
        /// The claim that names the tenant of a token. If this is set, a token without the claim is refused.
        live jwt_tenant_claim: String = String::new();
    }
    /// A node of a cluster. See `docs/operate/cluster.md`.
    cluster: ClusterSettings {
        /// Interval at which the leader contacts the other nodes. All nodes need the same value. Shards do
        /// not use it: their interval is two fifths of their `election_ms`.
        start heartbeat_ms: u32 = 100;
        /// A node asks for votes after three to four times this time without a message from the leader. A message to
        /// another node and back must take less than four fifths of it. Use at least five times `heartbeat_ms`. All nodes
        /// need the same value.
        start election_ms: u32 = 500;
        /// Whether this node takes the lead whenever it can.
        start prefers_lead: bool = false;
        /// Whether voters serve `linearizable` reads without asking the leader. Writes then wait for the slowest voter, and reads
        /// rely on clocks. All nodes need the same value.
        start read_leases: bool = false;
        /// The region of this node. The replicas of each shard are spread over the regions.
        live region: String = String::new();
        /// How much of its log the leader keeps in MiB while another node lacks entries. A node that lacks deleted entries copies
        /// all data again.
        start log_mb: u32 = 1024;
        /// How long the leader keeps erased documents in its log while another node lacks these entries, in seconds. After that,
        /// the node has to copy all data again.
        start erasure_wait_s: u32 = blockdb::unstable::limits::ERASURE_WAIT_S_DEFAULT;
        /// After a node has been silent for this many seconds, other nodes take its replicas and its vote. With 0, only operators
        /// change the nodes and their shares. The value of the node that leads group 0 counts.
        live replace_after_s: u32 = 600;
    }
    /// Witnesses, which cosign the checkpoints of all collections. See `docs/audit/witnesses.md`.
    witness: WitnessSettings {
        /// URLs and verifier keys of witnesses, as `["https://w1.example.com w1.example.com+20324abe+BCms…"]`.
        live witnesses: Vec<String> = Vec::new();
        /// How many of them must sign: `all`, `any`, or a number, as `2 of 3`. Receipts contain the last checkpoint that so
        /// many have signed.
        live policy: String = "all".to_owned();
        /// Time limit for a response of a witness. Writes and reads never wait for it.
        live timeout_ms: u32 = 5000;
    }
    /// Copies of signed checkpoints outside of the server. See `docs/audit/published.md`.
    publish: PublishSettings {
        /// Folder or bucket for the copies, as `/mnt/audit` or `s3://audit/checkpoints`.
        live place: String = String::new();
        /// URL of an S3-compatible service. It replaces the one in `AWS_ENDPOINT_URL`.
        live endpoint: String = String::new();
        /// Region of the bucket. It replaces the one in `AWS_REGION`.
        live region: String = String::new();
        /// File with the lines `AWS_ACCESS_KEY_ID=…` and `AWS_SECRET_ACCESS_KEY=…`. It replaces these variables.
        live credentials: String = String::new();
        /// PEM file with the certificate authority of the service. It replaces the one in `AWS_CA_BUNDLE`.
        live authority: String = String::new();
        /// Object lock keeps the stored version of a copy for this number of days. The bucket must have object lock. 0 to set no retention.
        live retain_days: u32 = 0;
        /// Interval at which new checkpoints are copied.
        live interval_ms: u32 = 30_000;
        /// Time limit for a response of the storage. Writes and reads never wait for it.
        live timeout_ms: u32 = 10_000;
    }
    /// The backup, which follows the log. See `docs/operate/backup.md`.
    backup: BackupSettings {
        /// Where to store it: the absolute path of a folder, or `s3://bucket/prefix`.
        live place: String = String::new();
        /// URL of an S3-compatible service. It replaces the one in `AWS_ENDPOINT_URL`.
        live endpoint: String = String::new();
        /// Region of the bucket. It replaces the one in `AWS_REGION`.
        live region: String = String::new();
        /// File with the lines `AWS_ACCESS_KEY_ID=…` and `AWS_SECRET_ACCESS_KEY=…`. It replaces these variables.
        live credentials: String = String::new();
        /// PEM file with the certificate authority of the service. It replaces the one in `AWS_CA_BUNDLE`.
        live authority: String = String::new();
        /// When a state is kept: an interval, as `6h` or `30m`, or a time of day, as `03:30` (UTC) or `03:30 Europe/Berlin`.
        live schedule: String = "6h".to_owned();
        /// Lost groups that the backups leave out, as `[2]`. Such backups are partial.
        live without_groups: Vec<u32> = Vec::new();
        /// Takes the destination from another copy of the database. The error of a refused backup names the value, as
        /// `restore-1797490000123`.
        live take_over: String = String::new();
        /// How many of the newest states a backup keeps.
        live keep_last: u32 = 24;
        /// For how many days it also keeps the last state of each.
        live keep_daily: u32 = 31;
        /// For how many weeks it also keeps the last state of each.
        live keep_weekly: u32 = 0;
        /// For how many months it also keeps the last state of each.
        live keep_monthly: u32 = 12;
    }
    /// Moves closed segments to a bucket or a folder. See `docs/operate/archive.md`. All nodes need the same values.
    archive: ArchiveTable {
        /// The absolute path of a folder, or `s3://bucket/prefix`. Empty for the settings in the file `archive.toml` of the
        /// database, if it has one.
        start place: String = String::new();
        /// URL of an S3-compatible service. It replaces the one in `AWS_ENDPOINT_URL`.
        start endpoint: String = String::new();
        /// Region of the bucket. It replaces the one in `AWS_REGION`.
        start region: String = String::new();
        /// File with the lines `AWS_ACCESS_KEY_ID=…` and `AWS_SECRET_ACCESS_KEY=…`. It replaces these variables.
        start credentials: String = String::new();
        /// PEM file with the certificate authority of the service. It replaces the one in `AWS_CA_BUNDLE`.
        start authority: String = String::new();
        /// A segment moves when its newest record has this age, as `90d`. Empty for no such rule.
        start after: String = String::new();
        /// The oldest segments move while the ledger of their collection takes more local space, in MiB. 0 for no such rule.
        start local_mb: u32 = 0;
        /// Whether archived segments return to the local disk. Then no segment moves to the archive.
        start bring_back: bool = false;
        /// What backups have of archived segments: `copies`, or `references`, with which a restore needs the archive. If it is empty,
        /// they have copies, but a backup with references keeps these unless the copies are known to fit.
        start backups: String = String::new();
    }
    /// An authority that confirms when checkpoints existed (RFC 3161). See `docs/audit/time-stamps.md`.
    timestamp: TimestampSettings {
        /// URL of the authority, as `https://tsa.example.com/tsr`. Without it, no time stamps are requested.
        live url: String = String::new();
        /// PEM file with the certificate of the authority, or of the one that has issued it. The server verifies each time
        /// stamp with it.
        live certificate: String = String::new();
        /// Minimum time between two time stamps of a collection. The database keeps each one, in about 5 kB.
        live interval_s: u32 = 3600;
        /// Time limit for a response of the authority. Writes and reads never wait for it.
        live timeout_ms: u32 = 10_000;
    }
    /// A PostgreSQL database whose tables the server follows. See `docs/guides/postgres.md`.
    follow: FollowSettings {
        /// Its address, as `postgres://audit@db.example.com/shop`. Empty to follow none. The password is in
        /// `PGPASSWORD` or `~/.pgpass`, as for psql.
        live address: String = String::new();
        /// The tables, as `["orders", "sales.payments"]`.
        live tables: Vec<String> = Vec::new();
        /// Columns that are never stored, as `["users.password"]`.
        live exclude: Vec<String> = Vec::new();
        /// Name of the replication slot and of the publication. Empty for `blockdb_` and the name of the database.
        live name: String = String::new();
        /// Text before the name of each collection, as `shop.`.
        live prefix: String = String::new();
    }
    /// Sends records to a SIEM or another service. This is experimental. See `docs/operate/forwarding.md`.
    forward: ForwardSettings {
        /// Where to forward records, as `https://collector.example.com:4318`. Empty to forward none. See
        /// `docs/operate/forwarding.md`.
        live url: String = String::new();
        /// The collections, as `["_audit", "acme.*"]`. `*` selects all but `_audit`.
        live collections: Vec<String> = Vec::new();
        /// `otlp` for OpenTelemetry logs over HTTP, or `jsonl` for JSON lines.
        live format: String = "otlp".to_owned();
        /// File with headers for each request, in lines such as `Authorization: Bearer …`.
        live headers: String = String::new();
        /// PEM file with the certificate authority of the destination, if the machine does not trust it.
        live authority: String = String::new();
        /// The commit time at which forwarding begins, as `2026-03-03T12:00:00Z`. By default, all stored records are sent. A
        /// new value makes forwarding continue there.
        live since: String = String::new();
        /// Time limit for a response of the destination. Writes and reads never wait for it.
        live timeout_ms: u32 = 10_000;
    }
    /// Limits for clients. The server refuses requests and connections beyond them.
    limits: Limits {
        /// Open connections.
        live connections_max: u32 = 3072;
        /// Open connections from one address.
        live connections_per_address_max: u32 = 2048;
        /// Time from the first byte of a request to the end of its header.
        live header_read_ms: u32 = 10_000;
        /// Time after which the server closes a connection without requests, and gives up a client that stops sending a
        /// body or reading a response.
        live idle_ms: u32 = 60_000;
        /// Concurrent HTTP/2 streams of one connection. Each open feed is one. Clients let further calls wait.
        live streams_max: u32 = 4096;
        /// Size of all header fields of a request in bytes.
        live header_bytes_max: u32 = 16 << 10;
        /// Size of a JSON body in bytes, also after decompression. Values above 67108864 (64 MiB) act like this one.
        live body_bytes_max: u32 = BODY_BYTES_MAX;
        /// Memory for all requests in progress in bytes: their bodies, documents, sorts, groups, open transactions and
        /// large responses. A value below 67108864 (64 MiB) counts as this one, but still limits each body.
        live bodies_bytes_max: u32 = 256 << 20;
        /// Calls that run in the database at the same time.
        live calls_max: u32 = 64;
        /// Calls that wait because `calls_max` calls are running. Further calls are refused with `rate_limited`. At most
        /// 3072 calls run or wait.
        live queue_max: u32 = 1024;
        /// The largest share of these calls, of `bodies_bytes_max` and of the processors that one tenant can
        /// use.
        live tenant_share_max: f64 = 0.5;
    }
    /// The log, which is written to standard error.
    log: LogSettings {
        /// `error`, `warn`, `info`, `debug` or `trace`. Modules can have their own level: `info,blockdb_server=debug`
        /// logs a line for each request. Without a level for all modules, the others use `info`.
        live level: String = "info".to_owned();
        /// `text`, or `json` with one object per line.
        start format: LogFormat = LogFormat::Text;
        /// Address to which OpenTelemetry traces are sent with OTLP over gRPC, as `http://127.0.0.1:4317`. Empty to
        /// send none. A request has a span only if `level` logs its line. Needs the feature `otel`.
        start traces: String = String::new();
    }
    /// Health checks, and the verification of samples of the log.
    health: HealthSettings {
        /// Interval of the health checks for `/health/ready`, and of the alerts.
        live interval_ms: u32 = 5000;
        /// Interval at which a sample of the log is verified.
        live sample_interval_ms: u32 = 60_000;
        /// Records in a sample. All collections share the samples, and each continues where it was interrupted, so that
        /// everything is verified over time.
        live sample_records: u32 = 10_000;
        /// Warning: a collection was not verified completely for more days. 0 for no limit.
        live verified_days_max: u32 = 30;
    }
    /// When an alert is raised. Shares and counts are those of the last minute.
    alerts: Thresholds {
        /// Critical, and the server is not ready: less free disk space for the database.
        live disk_free_bytes_min: u64 = 1 << 30;
        /// Critical: a larger share of requests failed because of the server.
        live error_share_max: f64 = 0.05;
        /// Warning: more than one request in a hundred takes longer.
        live latency_ms_max: u32 = 1000;
        /// Warning: a larger share of the memory for memtables, or for records that are not in the ledger yet, is used.
        /// Writers wait when all of it is used.
        live memory_share_max: f64 = 0.9;
        /// Warning: a collection has more tables on level 0, because compaction is late.
        live level0_tables_max: u32 = 16;
        /// Warning: the server refused more connections, or closed them after a timeout.
        live connections_lost_max: u32 = 100;
        /// Warning: a certificate expires in fewer days.
        live certificate_days_min: u32 = 14;
        /// Warning: the cluster has elected more leaders in a minute. Planned transfers of the lead do not count.
        live elections_max: u32 = 5;
        /// Warning: the next backup is late by more minutes.
        live backup_minutes_max: u32 = 60;
        /// Critical: a voter, a witness or another service is away for more seconds, or the master keys of the nodes differ
        /// for as long. Until then, this is a warning.
        live outage_seconds_max: u32 = 600;
        /// Warning: the changes of a followed PostgreSQL database are late by more seconds.
        live source_seconds_max: u32 = 60;
        /// Warning: PostgreSQL keeps more WAL for the follower, in MiB.
        live source_retained_mb_max: u32 = 1024;
        /// Warning: a record has waited for more seconds to be forwarded.
        live forward_seconds_max: u32 = 60;
    }
    /// What `/metrics` shows.
    metrics: MetricsSettings {
        /// Number of collections that have their own metrics. These are the largest ones; the others are summed.
        live collections_max: u32 = 100;
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One object a line.
    Json,
}

impl Limits {
    /// The largest JSON body in bytes.
    pub fn effective_body_bytes_max(&self) -> u64 {
        self.body_bytes_max.min(BODY_BYTES_MAX).into()
    }

    /// The size of all request bodies of a tenant.
    pub fn tenant_bodies_bytes_max(&self) -> u64 {
        (f64::from(self.bodies_bytes_max) * self.tenant_share_max.min(1.0)) as u64
    }
}

impl ArchiveTable {
    /// The settings for the database. `None` if this table sets nothing.
    pub fn to_engine_settings(&self) -> Option<ArchiveSettings> {
        let ArchiveTable { place, endpoint, region, after, local_mb, bring_back, backups, .. } =
            self.clone();
        let settings =
            ArchiveSettings { place, endpoint, region, after, local_mb, bring_back, backups };
        (settings != ArchiveSettings::default()).then_some(settings)
    }
}

impl Config {
    /// The value of a setting.
    pub(crate) fn setting_value(&self, setting: &Setting) -> Value {
        let table = toml::Table::try_from(self).expect("every setting has a form in TOML");
        table[setting.section][setting.name].clone()
    }

    /// The settings whose values differ in `other`.
    pub fn changed_settings(&self, other: &Config) -> Vec<&'static Setting> {
        SETTINGS
            .iter()
            .filter(|setting| self.setting_value(setting) != other.setting_value(setting))
            .collect()
    }
}

/// Reads the file at `path`, the value of the setting `name`.
#[allow(clippy::disallowed_methods, reason = "a file of the operator's, not the database's")]
pub fn read_file(name: &str, path: &str) -> Result<Vec<u8>> {
    let read_error = |error: std::io::Error| {
        Error::invalid(format!("{name}: the file {path:?} cannot be read: {error}"))
    };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(read_error)?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(read_error)?;
    match bytes.len() as u64 > FILE_BYTES_MAX {
        true => Err(Error::too_large(name, bytes.len() as u64, FILE_BYTES_MAX)),
        false => Ok(bytes),
    }
}

impl LogSettings {
    /// The filter for log lines.
    pub fn filter(&self) -> Result<EnvFilter> {
        let levels = log_level::parse(&self.level)?;
        EnvFilter::builder()
            .parse(levels)
            .map_err(|error| log_level::invalid_level_error(&self.level, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All settings as a Markdown table, for the documentation.
    fn to_markdown() -> String {
        let defaults = Config::default();
        let mut table = "| setting | default | changes | |\n|---|---|---|---|\n".to_owned();
        for setting in SETTINGS {
            let Setting { section, name, description_lines: description, reload_mode } = setting;
            let description: Vec<&str> = description.iter().map(|line| line.trim()).collect();
            let value = defaults.setting_value(setting);
            let description = description.join(" ");
            table.push_str(&format!(
                "| `{section}.{name}` | `{value}` | {reload_mode} | {description} |\n"
            ));
        }
        table
    }

    #[test]
    fn the_documentation_lists_every_setting_as_it_is() {
        let page = include_str!("../../../docs/reference/configuration.md");
        let table = to_markdown();
        assert!(
            page.contains(&table),
            "docs/reference/configuration.md needs this table:\n{table}"
        );
    }
}
