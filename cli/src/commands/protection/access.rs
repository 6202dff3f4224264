//! `token`, `role` and `tenant`: manage access to a server with authentication.

use blockdb::unstable::access::{
    AccessRequest, AccessResult, BUILT_IN_ROLES, CollectionPattern, Grant, NewTenant, NewToken,
    Permission, RoleInfo, TenantInfo, TokenInfo,
};
use blockdb::unstable::text::duration::{self, DAYS, HOURS, MINUTES, SECONDS};
use blockdb::{Code, Error, Result};
use clap::{Args, Subcommand};

use super::backup_note::{print_pending_note, warn_if_server_stopped};
use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

const TOKEN_HEADINGS: [&str; 6] = ["name", "state", "roles", "on", "tenant", "expires"];
const ROLE_HEADINGS: [&str; 2] = ["name", "grants"];
const TENANT_HEADINGS: [&str; 7] =
    ["name", "prefix", "records", "bytes", "records max", "bytes max", "requests/s"];

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb token create app --role writer --on 'acme.*' --expires 90d > app.token
  blockdb token list
  blockdb token revoke app

The token is shown only once, when it is created. Programs read it from BLOCKDB_TOKEN or pass it as
connect(url, token=…). With a URL in --db, this command needs the token of an administrator. With a
folder it needs no token, even while a server runs on this folder. `blockdb role list` shows the roles.")]
pub struct TokenCommand {
    #[command(subcommand)]
    operation: TokenOp,
}

#[derive(Subcommand, Debug)]
enum TokenOp {
    /// Create a token and print it
    #[command(after_help = "\
Example:
  blockdb token create app --role writer > app.token
  blockdb token create reports --role reader --on 'acme.*' --expires 90d

The token is shown only once. The built-in roles are reader, writer, auditor, operator, admin and
eraser; `blockdb role list` shows their permissions.")]
    Create {
        /// Name of the token; records store it as the actor that wrote them
        name: String,
        /// Role of the token; can be repeated
        #[arg(long, required = true)]
        role: Vec<String>,
        /// Collections to which the roles apply: a name, or a prefix like 'acme.*'; all by default
        #[arg(long, value_name = "PATTERN")]
        on: Vec<String>,
        /// Tenant that the token belongs to
        #[arg(long)]
        tenant: Option<String>,
        /// Lifetime, such as 12h or 90d; unlimited by default
        #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
        expires: Option<u64>,
    },
    /// List the tokens with their state, roles and expiry
    #[command(after_help = "Example:\n  blockdb token list")]
    List,
    /// Revoke a token; the server rejects it immediately
    #[command(after_help = "Example:\n  blockdb token revoke app")]
    Revoke {
        /// Name of the token
        name: String,
    },
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb role list
  blockdb role set clerk 'read@*' 'write,create@ledger.*'
  blockdb role remove clerk

A grant is a list of permissions, followed by @ and the collections to which they apply.")]
pub struct RoleCommand {
    #[command(subcommand)]
    operation: RoleOp,
}

#[derive(Subcommand, Debug)]
enum RoleOp {
    /// Create or replace a role
    #[command(after_help = "\
Example:
  blockdb role set clerk 'read@*' 'write,create@ledger.*'

The permissions are read, follow, prove, write, create, configure, drop, purge, erase, verify, audit,
backup, operate and grant. A grant without @ applies to all collections.")]
    Set {
        /// Name of the role
        name: String,
        /// Permissions and collections, like 'read,write@acme.*'
        #[arg(required = true, value_name = "GRANT")]
        grants: Vec<String>,
    },
    /// List the roles and their permissions
    #[command(after_help = "Example:\n  blockdb role list")]
    List,
    /// Remove a role, also from the tokens that have it
    #[command(after_help = "Example:\n  blockdb role remove clerk")]
    Remove {
        /// Name of the role
        name: String,
    },
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb tenant set acme --records 1000000 --requests 100
  blockdb token create acme-app --tenant acme --role writer
  blockdb tenant list

A tenant owns the collections whose names begin with its prefix. Its tokens cannot access others.")]
pub struct TenantCommand {
    #[command(subcommand)]
    operation: TenantOp,
}

#[derive(Subcommand, Debug)]
enum TenantOp {
    /// Create a tenant, or change its limits; those that are not given stay
    #[command(after_help = "Example:\n  blockdb tenant set acme --records 1000000 --requests 100")]
    Set {
        /// Name of the tenant
        name: String,
        /// Prefix of its collection names; by default NAME followed by a dot
        #[arg(long)]
        prefix: Option<String>,
        /// Maximum number of stored records, counting all revisions, or `none`
        #[arg(long, value_name = "N")]
        records: Option<Limit<u64>>,
        /// Maximum total size of stored documents in bytes, or `none`
        #[arg(long, value_name = "N")]
        bytes: Option<Limit<u64>>,
        /// Maximum number of requests per second, or `none`
        #[arg(long, value_name = "N")]
        requests: Option<Limit<u32>>,
        /// Maximum number of open change feeds, or `none`
        #[arg(long, value_name = "N")]
        feeds: Option<Limit<u32>>,
        /// Give it the collections of an earlier tenant with this prefix, because it is the same customer
        #[arg(long)]
        take_over: bool,
    },
    /// List the tenants with their usage and limits
    #[command(after_help = "Example:\n  blockdb tenant list")]
    List,
    /// Remove a tenant and revoke its tokens; its collections remain
    #[command(after_help = "Example:\n  blockdb tenant remove acme")]
    Remove {
        /// Name of the tenant
        name: String,
    },
}

/// A number, or `none` for no limit.
#[derive(Clone, Copy, Debug)]
struct Limit<T>(Option<T>);

impl<T: std::str::FromStr> std::str::FromStr for Limit<T> {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = (text != "none").then(|| text.parse()).transpose();
        number.map(Limit).map_err(|_| "use a whole number, or `none` for no limit")
    }
}

/// Parses a duration such as `90d` into seconds.
fn parse_seconds(text: &str) -> Result<u64, String> {
    let time = duration::parse_duration(text, &[SECONDS, MINUTES, HOURS, DAYS]);
    time.map(|time| time.as_secs()).filter(|seconds| *seconds > 0).ok_or_else(|| {
        format!("invalid duration {text:?}; use a number followed by s, m, h or d, like 90d")
    })
}

fn parse_patterns(texts: &[String]) -> Result<Vec<CollectionPattern>> {
    texts.iter().map(|text| CollectionPattern::parse(text)).collect()
}

fn parse_grant(text: &str) -> Result<Grant> {
    let (permissions, pattern) = text.split_once('@').unwrap_or((text, "*"));
    let permissions =
        permissions.split(',').map(|word| Permission::parse(word.trim())).collect::<Result<_>>()?;
    Ok(Grant { may: permissions, on: CollectionPattern::parse(pattern)? })
}

impl Cli {
    /// Runs `request` on the server, or on the folder of a database.
    fn manage_access(&self, request: &AccessRequest) -> CommandResult<AccessResult> {
        self.run_with_write_access(|db| {
            let result = db.manage_access(request)?;
            if matches!(request, AccessRequest::RevokeToken { .. }) {
                warn_if_server_stopped(db, self);
            }
            if let AccessResult::Tokens(tokens) = &result
                && let Some(cause) = tokens.iter().find_map(|token| token.backup_pending.as_ref())
            {
                print_pending_note(cause, self);
            }
            Ok(result)
        })
    }
}

fn unexpected_response_error() -> Error {
    Error::new(
        Code::Unsupported,
        "the server sent an unexpected response; it probably runs another version",
    )
}

fn comma_separated<T: ToString>(items: &[T]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl TokenCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let request = match &self.operation {
            TokenOp::Create { name, role, on, tenant, expires } => {
                AccessRequest::CreateToken(NewToken {
                    name: name.clone(),
                    roles: role.clone(),
                    on: (!on.is_empty()).then(|| parse_patterns(on)).transpose()?,
                    tenant: tenant.clone(),
                    expires_in_seconds: *expires,
                })
            }
            TokenOp::List => AccessRequest::Tokens {},
            TokenOp::Revoke { name } => AccessRequest::RevokeToken { name: name.clone() },
        };
        match cli.manage_access(&request)? {
            AccessResult::Issued(issued) if output.is_json() => Ok(output.write_object(&issued)?),
            AccessResult::Issued(issued) => {
                output.write_line(&issued.token)?;
                print_note(cli.output, "the token is not shown again; store it in a file");
                Ok(())
            }
            AccessResult::Tokens(tokens) => {
                Ok(output.write_list(&tokens, &TOKEN_HEADINGS, token_row)?)
            }
            _ => Err(unexpected_response_error().into()),
        }
    }
}

fn token_row(token: &TokenInfo) -> Vec<String> {
    vec![
        token.name.clone(),
        token.state.clone(),
        comma_separated(&token.roles),
        comma_separated(&token.on),
        token.tenant.clone().unwrap_or_default(),
        token.expires_at.clone().unwrap_or_default(),
    ]
}

impl RoleCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let request = match &self.operation {
            RoleOp::Set { name, grants } => {
                let grants = grants.iter().map(|text| parse_grant(text)).collect::<Result<_>>()?;
                AccessRequest::SetRole { name: name.clone(), grants }
            }
            RoleOp::List => AccessRequest::Roles {},
            RoleOp::Remove { name } => AccessRequest::RemoveRole { name: name.clone() },
        };
        let AccessResult::Roles(roles) = cli.manage_access(&request)? else {
            return Err(unexpected_response_error().into());
        };
        output.write_list(&roles, &ROLE_HEADINGS, role_row)?;
        if output.is_terminal() && matches!(self.operation, RoleOp::List) {
            output.write_line("")?;
            for (name, description, _) in BUILT_IN_ROLES {
                output.write_line(&format!("{name}: {description}"))?;
            }
        }
        Ok(())
    }
}

fn role_row(role: &RoleInfo) -> Vec<String> {
    let format_grant = |grant: &Grant| {
        let permissions: Vec<&str> =
            grant.may.iter().map(|permission| permission.as_str()).collect();
        format!("{}@{}", permissions.join(","), grant.on)
    };
    let grants: Vec<String> = role.grants.iter().map(format_grant).collect();
    vec![role.name.clone(), grants.join(" ")]
}

impl TenantCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let request = match &self.operation {
            TenantOp::Set { name, prefix, records, bytes, requests, feeds, take_over } => {
                AccessRequest::SetTenant(NewTenant {
                    name: name.clone(),
                    prefix: prefix.clone(),
                    records_max: records.map(|limit| limit.0),
                    bytes_max: bytes.map(|limit| limit.0),
                    requests_per_second: requests.map(|limit| limit.0),
                    feeds_max: feeds.map(|limit| limit.0),
                    take_over: *take_over,
                })
            }
            TenantOp::List => AccessRequest::Tenants {},
            TenantOp::Remove { name } => AccessRequest::RemoveTenant { name: name.clone() },
        };
        let AccessResult::Tenants(tenants) = cli.manage_access(&request)? else {
            return Err(unexpected_response_error().into());
        };
        output.write_list(&tenants, &TENANT_HEADINGS, tenant_row)?;
        for warning in tenants.iter().flat_map(|tenant| &tenant.warnings) {
            print_note(cli.output, warning);
        }
        Ok(())
    }
}

fn tenant_row(tenant: &TenantInfo) -> Vec<String> {
    let format_limit = |max: Option<u64>| max.map(|max| max.to_string()).unwrap_or_default();
    vec![
        tenant.name.clone(),
        tenant.prefix.clone(),
        tenant.records.to_string(),
        tenant.bytes.to_string(),
        format_limit(tenant.records_max),
        format_limit(tenant.bytes_max),
        format_limit(tenant.requests_per_second.map(u64::from)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_grants_are_read_or_refused() {
        assert_eq!(parse_seconds("90d"), Ok(90 * 24 * 3600));
        for invalid_text in ["", "d", "90", "0s", "-1d", "1w", "99999999999999999999d"] {
            assert!(parse_seconds(invalid_text).is_err(), "{invalid_text}");
        }
        let grant = parse_grant("read, write@acme.*").unwrap();
        assert_eq!(grant.may, [Permission::Read, Permission::Write]);
        assert_eq!(grant.on.to_string(), "acme.*");
        assert!(super::parse_grant("fly@*").is_err() && super::parse_grant("read@*x").is_err());
    }
}
