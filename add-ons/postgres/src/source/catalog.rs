//! Reads tables from the catalog, and finds what prevents following them. Above all, a published table must not make
//! PostgreSQL refuse the application's updates and deletes.

use blockdb::Result;
use serde::Deserialize;

use super::server::ServerInfo;
use super::table::{Column, DefinitionChange, Partition, Table};
use super::{is_lock_not_available, query_rows};
use crate::client::{Connection, quote_identifier, quote_literal};
use crate::settings::TableName;

/// The first version that sends stored generated columns. It also refuses writes if `REPLICA IDENTITY FULL` includes a
/// generated column that is not sent.
pub(crate) const GENERATED_COLUMNS_VERSION: u32 = 180_000;

/// The types within that of the attribute `a`. The types of PostgreSQL itself have lower OIDs.
const NESTED_TYPES_SQL: &str = "WITH RECURSIVE nested (oid) AS (SELECT a.atttypid WHERE a.atttypid >= 16384
        UNION SELECT part FROM nested JOIN pg_type t USING (oid), LATERAL (VALUES (t.typelem), (t.typbasetype)
            UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
            UNION ALL SELECT f.atttypid FROM pg_attribute f WHERE f.attrelid = t.typrelid) parts (part) WHERE part >= 16384)";
/// The query for [`Column::labels`]: one hash of the enum values and composite fields of these types.
const LABELS_SQL: &str = "SELECT hashtextextended(string_agg(label, ' ' ORDER BY label), 0) FROM nested JOIN pg_type t USING (oid), LATERAL (
        SELECT e.oid || ' ' || enumlabel FROM pg_enum e WHERE enumtypid = t.oid
        UNION ALL SELECT f.attnum || ' ' || f.atttypid FROM pg_attribute f WHERE f.attrelid = t.typrelid) labels (label)";
/// The query for [`Column::label_parts`]: a hash of each enum value and of each composite type.
const LABEL_PARTS_SQL: &str = "SELECT hashtextextended(label, 0) FROM nested JOIN pg_type t USING (oid), LATERAL (
        SELECT e.oid || ' ' || enumlabel FROM pg_enum e WHERE enumtypid = t.oid
        UNION ALL SELECT t.oid || string_agg(' ' || f.attnum || ' ' || f.atttypid, '' ORDER BY f.attnum)
        FROM pg_attribute f WHERE f.attrelid = t.typrelid) labels (label) WHERE label IS NOT NULL ORDER BY 1";
/// The query for [`Column::label_versions`].
const LABEL_VERSIONS_SQL: &str = "SELECT hashtextextended(e.oid || ' ' || e.xmin::text, 0)
        FROM nested JOIN pg_enum e ON enumtypid = nested.oid ORDER BY 1";

/// A table, and what the catalog knows about its use.
#[derive(Clone, Debug)]
pub(crate) struct TableDescription {
    pub table: Table,
    /// Why it must not be published, with the statements that help.
    pub problems: Vec<String>,
    /// Why the role cannot read its rows. The stream does not need this.
    pub permission_problems: Vec<PermissionProblem>,
    /// Whether the role may read the table as a whole, which `LOCK TABLE` requires.
    may_lock: bool,
    pub unreadable_columns: Vec<String>,
    /// The tables that name it in `INHERITS`. The stream has their rows under their own names.
    pub child_tables: Vec<TableName>,
    pub is_owned_by_role: bool,
    /// The transaction that gave it its name.
    pub named_by_xid: Option<String>,
    /// The transaction that created it.
    pub created_by_xid: Option<String>,
    /// False for a view and other relations without a stream of changes.
    pub is_table: bool,
    pub rows_estimated: u64,
}

/// A right that the role lacks.
#[derive(Clone, Debug)]
pub(crate) struct PermissionProblem {
    pub fault: String,
    /// The statement that grants it.
    pub statement: String,
}

impl std::fmt::Display for PermissionProblem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}; run `{}`", self.fault, self.statement)
    }
}

impl TableDescription {
    pub fn all_problems(&self) -> Vec<String> {
        let permission_problems = self.permission_problems.iter().map(ToString::to_string);
        self.problems.iter().cloned().chain(permission_problems).collect()
    }

    /// Whether the role may read all rows and columns.
    pub fn is_readable(&self) -> bool {
        self.permission_problems.is_empty() && self.unreadable_columns.is_empty()
    }

    /// Statements after which a read of the table fails instead of waiting for a lock, so that it cannot be a part of a
    /// deadlock.
    pub fn lock_sql(&self) -> String {
        let lock = format!(
            "LOCK TABLE {} IN ACCESS SHARE MODE NOWAIT;",
            self.table.sql_table_expression()
        );
        format!("SET LOCAL lock_timeout = 1; {}", if self.may_lock { &lock } else { "" })
    }

    /// Whether a later description has no difference that matters to a follower.
    pub fn is_equivalent(&self, later: &TableDescription) -> bool {
        let summary =
            |it: &TableDescription| (it.table.oid, it.is_owned_by_role, it.all_problems());
        summary(self) == summary(later)
            && (&self.table.name, &self.unreadable_columns)
                == (&later.table.name, &later.unreadable_columns)
            && self.table.definition_change(&later.table, &Default::default())
                == DefinitionChange::None
    }
}

/// The tables that have one of the names or OIDs, or are in one of the schemas.
#[derive(Default)]
pub(crate) struct TableSearch {
    pub names: Vec<TableName>,
    pub oids: Vec<u32>,
    pub schemas: Vec<String>,
}

impl TableSearch {
    /// The tables in the order of their OIDs.
    pub fn run(&self, conn: &mut Connection, server: &ServerInfo) -> Result<Vec<TableDescription>> {
        let sql_list = |texts: Vec<String>| [texts, vec!["NULL".to_owned()]].concat().join(", ");
        let pair = |it: &TableName| {
            format!(", ({}, {})", quote_literal(&it.schema), quote_literal(&it.table))
        };
        let condition = format!(
            "(n.nspname, c.relname) IN (('', ''){}) OR c.oid IN ({}) \
             OR n.nspname IN ({}) AND c.relkind IN ('r', 'p') AND NOT c.relispartition",
            self.names.iter().map(pair).collect::<String>(),
            sql_list(self.oids.iter().map(|oid| format!("'{oid}'")).collect()),
            sql_list(self.schemas.iter().map(|schema| quote_literal(schema)).collect()),
        );
        let catalog_rows = query_catalog_rows(conn, &condition)?;
        let sends_generated_columns = conn.server_version() >= GENERATED_COLUMNS_VERSION;
        let describe = |root: &CatalogRow| TableDescription {
            table: build_table(root, &catalog_rows),
            problems: publication_problems(root, &catalog_rows, sends_generated_columns),
            permission_problems: permission_problems(root, server),
            may_lock: root.may_lock,
            unreadable_columns: root.unreadable.clone(),
            child_tables: root.heirs.clone(),
            is_owned_by_role: root.is_owned,
            named_by_xid: root.named_by.clone(),
            created_by_xid: root.created_by.clone(),
            is_table: matches!(root.kind, 'r' | 'p'),
            rows_estimated: partition_tree(root, &catalog_rows)
                .filter(|m| m.kind == 'r')
                .map(|m| m.rows)
                .sum(),
        };
        Ok(catalog_rows.iter().filter(|member| member.root == member.oid).map(describe).collect())
    }
}

/// A table or one of its partitions.
#[derive(Deserialize)]
struct CatalogRow {
    /// The OID of the table that the search has found, of which this row can be a partition.
    root: u32,
    oid: u32,
    schema: String,
    name: String,
    /// The name in statements.
    sql: String,
    /// `relkind` of `pg_class`.
    kind: char,
    persistence: char,
    /// The replica identity: `relreplident` of `pg_class`.
    identity: char,
    /// `relfilenode` of `pg_class`.
    #[serde(rename = "file")]
    relfilenode: u32,
    /// The highest attribute number that a column has had.
    #[serde(rename = "last_number")]
    last_attribute_number: i16,
    /// The id of the transaction that attached the partition.
    attached_by: Option<String>,
    /// Whether the partition was created empty with `PARTITION OF`, and was not truncated since.
    was_new: bool,
    /// PostgreSQL's estimate.
    rows: u64,
    /// Columns of the index that is the replica identity, or else of the primary key.
    key: Vec<String>,
    /// The columns of the key in the order of its index, each with the schema of its operator class.
    #[serde(rename = "order")]
    key_index_columns: Vec<(String, String)>,
    may_lock: bool,
    has_identity_index: bool,
    is_deferrable: bool,
    /// Whether it has a virtual generated column.
    has_virtual: bool,
    /// The columns that were added with a default, which older rows show although they were not written.
    filled: Vec<String>,
    columns: Vec<Column>,
    /// The columns that the role may not read.
    unreadable: Vec<String>,
    /// The tables that name it in `INHERITS`.
    heirs: Vec<TableName>,
    is_owned: bool,
    /// Whether the role may use its schema.
    is_reachable: bool,
    /// The id of the transaction that gave it its name.
    named_by: Option<String>,
    /// The id of the transaction that wrote its system columns.
    created_by: Option<String>,
    /// A unique index that could be its replica identity, as in statements.
    usable_index: Option<String>,
    /// Whether row security applies to the role.
    hides_rows: bool,
}

/// The tables with these names, in their order. Missing ones are `None`.
pub(crate) fn describe_by_names(
    conn: &mut Connection,
    server: &ServerInfo,
    names: &[TableName],
) -> Result<Vec<Option<TableDescription>>> {
    let found =
        TableSearch { names: names.to_vec(), ..TableSearch::default() }.run(conn, server)?;
    Ok(names.iter().map(|name| found.iter().find(|it| it.table.name == *name).cloned()).collect())
}

/// The current definition of a table; `None` if it was dropped.
pub(crate) fn read_table_by_oid(conn: &mut Connection, oid: u32) -> Result<Option<Table>> {
    let catalog_rows = query_catalog_rows(conn, &format!("c.oid = {oid}"))?;
    Ok(catalog_rows
        .iter()
        .find(|member| member.oid == oid)
        .map(|root| build_table(root, &catalog_rows)))
}

/// Sets [`Partition::was_new`] of the partitions that were attached since the `known` definition and have never had a row, as those
/// that pg_partman makes in advance. A file only becomes empty again by a truncation, which replaces it, or by a vacuum, which sets
/// `reltuples`. Reading its size needs a lock, so a locked partition counts as one with rows.
pub(crate) fn mark_unused_partitions(
    conn: &mut Connection,
    known: &Table,
    table: &mut Table,
) -> Result<()> {
    for partition in
        table.partitions.iter_mut().filter(|it| !it.was_new && !known.has_partition(it.oid))
    {
        let oid = partition.oid;
        let query = format!(
            "SET LOCAL lock_timeout = 1; SELECT WHERE pg_relation_size({oid}::oid) = 0; \
             SELECT FROM pg_class WHERE oid = {oid} AND relfilenode = oid AND reltuples < 0"
        );
        partition.was_new = match conn.query(&query) {
            Err(_) if is_lock_not_available(conn) => false,
            rows => rows?.len() == 2,
        };
    }
    Ok(())
}

/// One statement sees one state of the catalog. It locks no table, so it never waits for a migration.
///
/// `PARTITION OF` writes the columns of a partition with the same command as its system columns. `ATTACH PARTITION` writes
/// them again, and a truncation gives it another file.
fn query_catalog_rows(conn: &mut Connection, condition: &str) -> Result<Vec<CatalogRow>> {
    let unsent_generated_kind =
        if conn.server_version() >= GENERATED_COLUMNS_VERSION { "'v'" } else { "'s'" };
    let live_attributes_sql =
        "FROM pg_attribute a WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped";
    let query = format!(
        "WITH RECURSIVE tree (root, oid, attached_by) AS (
            SELECT c.oid, c.oid, NULL::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE {condition}
            UNION ALL SELECT root, inhrelid, i.xmin::text FROM tree JOIN pg_inherits i ON inhparent = tree.oid
                JOIN pg_class parent ON parent.oid = inhparent AND parent.relkind = 'p')
        SELECT root::int8, c.oid::int8, nspname AS schema, relname AS name, format('%I.%I', nspname, relname) AS sql,
            relkind AS kind, relpersistence AS persistence, relreplident AS identity, relfilenode::int8 AS file, attached_by,
            relfilenode IN (0, c.oid) AND EXISTS (SELECT {live_attributes_sql} AND a.xmin::text = attached_by AND EXISTS (
                SELECT FROM pg_attribute s WHERE s.attrelid = c.oid AND s.attnum = -1
                AND s.xmin = a.xmin AND s.cmin = a.cmin)) AS was_new,
            ARRAY(SELECT json_build_array(attname, ops.nspname)
                FROM unnest(k.indkey::int2[], k.indclass::oid[]) WITH ORDINALITY part (number, class, place)
                JOIN pg_attribute a ON attrelid = c.oid AND attnum = number JOIN pg_opclass o ON o.oid = class
                JOIN pg_namespace ops ON ops.oid = opcnamespace WHERE c.oid = root ORDER BY place) AS order,
            coalesce(has_table_privilege(c.oid, 'SELECT'), false) AS may_lock,
            greatest(reltuples, 0)::int8 AS rows, relnatts AS last_number,
            ARRAY(SELECT attname {live_attributes_sql} AND attnum = ANY ((k.indkey::int2[])[0:k.indnkeyatts - 1]) ORDER BY attnum) AS key,
            coalesce(k.indisreplident, false) AS has_identity_index, coalesce(NOT k.indimmediate, false) AS is_deferrable,
            EXISTS (SELECT {live_attributes_sql} AND attgenerated = 'v') AS has_virtual,
            ARRAY(SELECT attname {live_attributes_sql} AND atthasmissing) AS filled,
            ARRAY(SELECT json_build_object('number', attnum, 'name', attname, 'type_oid', atttypid::int8,
                'type_name', format_type(atttypid, atttypmod), 'is_sent', attgenerated <> {unsent_generated_kind}, 'fills_old_rows', false,
                'changed_by', a.xmin::text, 'labels', CASE WHEN atttypid >= 16384 THEN ({NESTED_TYPES_SQL} {LABELS_SQL}) END,
                'label_parts', CASE WHEN atttypid >= 16384 THEN ARRAY({NESTED_TYPES_SQL} {LABEL_PARTS_SQL}) ELSE '{{}}' END,
                'label_versions', CASE WHEN atttypid >= 16384 THEN ARRAY({NESTED_TYPES_SQL} {LABEL_VERSIONS_SQL}) ELSE '{{}}' END)
                {live_attributes_sql} AND c.oid = root ORDER BY attnum) AS columns,
            ARRAY(SELECT attname {live_attributes_sql} AND c.oid = root AND NOT has_column_privilege(c.oid, attnum, 'SELECT')) AS unreadable,
            ARRAY(SELECT json_build_object('schema', hn.nspname, 'table', h.relname) FROM pg_inherits
                JOIN pg_class h ON h.oid = inhrelid JOIN pg_namespace hn ON hn.oid = h.relnamespace
                WHERE inhparent = c.oid AND c.relkind = 'r' ORDER BY h.oid) AS heirs,
            pg_has_role(relowner, 'USAGE') AS is_owned, coalesce(has_schema_privilege(n.oid, 'USAGE'), true) AS is_reachable,
            row_security_active(c.oid) AS hides_rows, (SELECT t.xmin::text FROM pg_type t WHERE t.oid = reltype) AS named_by,
            (SELECT s.xmin::text FROM pg_attribute s WHERE s.attrelid = c.oid AND s.attnum = -1) AS created_by,
            (SELECT min(quote_ident(x.relname)) FROM pg_index u JOIN pg_class x ON x.oid = u.indexrelid
                WHERE k.indrelid IS NULL AND u.indrelid = c.oid AND u.indisunique AND u.indimmediate AND u.indisvalid
                AND u.indpred IS NULL AND u.indexprs IS NULL
                AND NOT EXISTS (SELECT {live_attributes_sql} AND attnum = ANY (u.indkey::int2[]) AND NOT attnotnull)) AS usable_index
        FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace
        LEFT JOIN LATERAL (SELECT * FROM pg_index WHERE indrelid = c.oid
            AND (indisprimary OR indisreplident AND relreplident = 'i') ORDER BY indisreplident DESC LIMIT 1) k ON true
        ORDER BY c.oid"
    );
    query_rows(conn, &query)
}

fn partition_tree<'m>(
    root: &CatalogRow,
    catalog_rows: &'m [CatalogRow],
) -> impl Iterator<Item = &'m CatalogRow> + use<'m> {
    let root = root.oid;
    catalog_rows.iter().filter(move |member| member.root == root)
}

fn build_table(root: &CatalogRow, catalog_rows: &[CatalogRow]) -> Table {
    let mut columns = root.columns.clone();
    for column in &mut columns {
        column.fills_old_rows =
            partition_tree(root, catalog_rows).any(|m| m.filled.contains(&column.name));
    }
    let partitions = partition_tree(root, catalog_rows).filter_map(|member| {
        let CatalogRow { oid, relfilenode: file, was_new, .. } = *member;
        Some(Partition {
            oid,
            relfilenode: file,
            was_new,
            attached_by: member.attached_by.clone()?,
        })
    });
    Table {
        name: TableName { schema: root.schema.clone(), table: root.name.clone() },
        oid: root.oid,
        is_partitioned: root.kind == 'p',
        relfilenode: root.relfilenode,
        last_attribute_number: Some(root.last_attribute_number),
        columns,
        key: root.key.clone(),
        key_index_columns: root.key_index_columns.clone(),
        partitions: partitions.collect(),
    }
}

fn publication_problems(
    root: &CatalogRow,
    catalog_rows: &[CatalogRow],
    sends_generated_columns: bool,
) -> Vec<String> {
    let name = &root.sql;
    let mut problems = Vec::new();
    match relation_problem(root, root, sends_generated_columns) {
        Some(problem) => problems.push(problem),
        None => problems.extend(
            partition_tree(root, catalog_rows)
                .filter_map(|m| relation_problem(m, root, sends_generated_columns)),
        ),
    }
    if let Some(column) =
        root.columns.iter().find(|c| !c.is_in_stream && root.key.contains(&c.name))
    {
        problems.push(format!(
            "the key of {name} has the generated column {}, which this version of PostgreSQL does not send; \
             use another key",
            column.name
        ));
    }
    if catalog_rows.iter().any(|member| member.oid == root.oid && member.root != root.oid) {
        problems
            .push(format!("{name} is a partition of another followed table; name only that table"));
    }
    problems
}

fn permission_problems(root: &CatalogRow, server: &ServerInfo) -> Vec<PermissionProblem> {
    let name = &root.sql;
    let role = &server.role;
    let mut problems = Vec::new();
    if !root.is_reachable {
        let schema = quote_identifier(&root.schema);
        problems.push(PermissionProblem {
            fault: format!("the role {role} may not use the schema of {name}"),
            statement: format!("GRANT USAGE ON SCHEMA {schema} TO {role};"),
        });
    }
    if root.hides_rows {
        problems.push(PermissionProblem {
            fault: format!("row security can hide rows of {name} from the role {role}"),
            statement: format!("ALTER ROLE {role} BYPASSRLS;"),
        });
    }
    problems
}

/// The first reason why `member` cannot be published.
fn relation_problem(
    member: &CatalogRow,
    root: &CatalogRow,
    sends_generated_columns: bool,
) -> Option<String> {
    const REFUSES_WRITES_TEXT: &str =
        "so PostgreSQL refuses updates and deletes while it is published";
    let name = &member.sql;
    let reset_advice = format!("run `ALTER TABLE {name} REPLICA IDENTITY DEFAULT;`");
    let has_key_of_root = root.key.iter().all(|column| member.key.contains(column));
    Some(match member.identity {
        _ if !matches!(member.kind, 'r' | 'p') => {
            format!(
                "{name} is not an ordinary table, so it has no stream of changes; name the tables that it reads"
            )
        }
        _ if member.persistence != 'p' => {
            format!(
                "{name} is unlogged, so it has no stream of changes; run `ALTER TABLE {name} SET LOGGED;`"
            )
        }
        _ if member.usable_index.is_some() => format!(
            "{name} has no primary key, which identifies the history of a row; to use its unique index, run \
             `ALTER TABLE {name} REPLICA IDENTITY USING INDEX {};`",
            member.usable_index.as_ref()?
        ),
        _ if member.key.is_empty() => format!(
            "{name} has no primary key, which identifies the history of a row; add one, for example with \
             `ALTER TABLE {name} ADD COLUMN row_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY;`"
        ),
        _ if member.is_deferrable => format!(
            "the primary key of {name} is deferrable, so two rows can have the same key for a moment; \
             create it again without DEFERRABLE"
        ),
        'n' => {
            format!("{name} has REPLICA IDENTITY NOTHING, {REFUSES_WRITES_TEXT}; {reset_advice}")
        }
        'i' if !member.has_identity_index => {
            format!(
                "the index of the replica identity of {name} was dropped, {REFUSES_WRITES_TEXT}; {reset_advice}"
            )
        }
        'f' if sends_generated_columns && member.has_virtual => {
            format!(
                "{name} has REPLICA IDENTITY FULL and a virtual generated column, {REFUSES_WRITES_TEXT}; {reset_advice}"
            )
        }
        'd' | 'i' if !has_key_of_root => format!(
            "the replica identity of the partition {name} lacks the key of {}; \
             run `ALTER TABLE {name} REPLICA IDENTITY FULL;`",
            root.sql
        ),
        _ => return None,
    })
}
