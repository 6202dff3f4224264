//! Collects the statements that an administrator must run before the role may read and publish the tables, so that one
//! round is enough.

use super::selection::{SelectedTable, TableSelection};
use crate::history::gaps::ReplicationState;
use crate::source::catalog::PermissionProblem;
use crate::source::publication;
use crate::source::server::ServerInfo;

/// Statements in the order in which they must run.
#[derive(Default)]
struct Script {
    role_problem: Option<PermissionProblem>,
    faults: Vec<String>,
    grants: Vec<String>,
    publication_statements: Vec<String>,
    needs_administrator_to_publish: bool,
}

impl Script {
    /// `None` if the role needs nothing.
    fn into_problem(mut self, role: &str) -> Option<String> {
        // The faults of many tables differ only in names that the statements have too.
        if self.faults.len() > 1 {
            self.faults = vec![format!("the role {role} may not read all rows of the tables")];
        }
        let mut statements = self.grants;
        if let Some(PermissionProblem { fault, statement }) = self.role_problem {
            self.faults.insert(0, fault);
            statements.insert(0, statement);
        }
        if self.needs_administrator_to_publish {
            self.faults.push(format!("the role {role} may not publish the tables"));
            statements.extend(self.publication_statements);
        }
        (!statements.is_empty()).then(|| {
            let faults = self.faults.join(", and ");
            format!("{faults}; as an administrator, run `{}`", statements.join(" "))
        })
    }

    fn append(&mut self, other: Script) {
        self.faults.extend(other.faults);
        for grant in other.grants {
            if !self.grants.contains(&grant) {
                self.grants.push(grant);
            }
        }
        self.publication_statements.extend(other.publication_statements);
        self.needs_administrator_to_publish |= other.needs_administrator_to_publish;
    }
}

/// Returns the problem if missing rights prevent the start. If the start is possible, the tables that need rights are
/// left out instead, each with its own statements.
///
/// Tables with other problems are never in the statements, because publishing them can make the application's writes fail.
pub(super) fn check_permissions(
    server: &ServerInfo,
    ReplicationState { name, publication, .. }: &ReplicationState,
    server_version: u32,
    is_start_refused: bool,
    selection: &mut TableSelection,
) -> Option<String> {
    let publication = publication.as_ref();
    let may_alter = publication.map_or(server.may_create, |it| it.is_owned);
    let create_statement = publication::create_statement(publication, name, server_version);
    let mut script = Script {
        role_problem: server.role_problem(),
        needs_administrator_to_publish: create_statement.is_some() && !may_alter,
        publication_statements: Vec::from_iter(create_statement),
        ..Script::default()
    };
    let readable = std::mem::take(&mut selection.tables).into_iter().map(|it| (it, Vec::new()));
    let mut tables: Vec<(SelectedTable, Script)> = Vec::new();
    for (selected, problems) in readable.chain(std::mem::take(&mut selection.unreadable_tables)) {
        let add_statement =
            publication::add_table_statement(publication, name, &selected.description.table);
        let table_script = Script {
            role_problem: None,
            faults: problems.iter().map(|it| it.fault.clone()).collect(),
            grants: problems.into_iter().map(|it| it.statement).collect(),
            needs_administrator_to_publish: add_statement.is_some()
                && !(may_alter && selected.description.is_owned_by_role),
            publication_statements: Vec::from_iter(add_statement),
        };
        tables.push((selected, table_script));
    }

    let is_blocked = |it: &Script| it.needs_administrator_to_publish || !it.grants.is_empty();
    let is_start_refused = is_start_refused
        || script.role_problem.is_some()
        || is_blocked(&script)
        || !selection.fatal_problems.is_empty()
        || tables.iter().any(|(selected, it)| selected.is_newly_named && is_blocked(it))
        || publication.is_none() && tables.iter().all(|(_, it)| is_blocked(it));
    for (selected, table_script) in tables {
        if is_start_refused {
            script.append(table_script);
            selection.tables.push(selected);
        } else {
            let problems = Vec::from_iter(table_script.into_problem(&server.role));
            selection.admit_or_reject(selected, problems);
        }
    }
    script.into_problem(&server.role)
}
