//! Lists as parameters, `COPY`, cursors, and the functions that drivers call. The expected values are those of PostgreSQL 15.

use std::io::Read;

use postgres::Client;
use postgres::types::Type;

use crate::fixture::{
    ServerFixture, assert_query_fails, query_rows, run_for_stdout, sqlstate_and_message,
};

fn copy_out_bytes(client: &mut Client, statement: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    client.copy_out(statement).unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn copy_writes_text_csv_and_binary() {
    let fixture = ServerFixture::new();
    fixture.create_collection_with_documents(
        "t",
        &[r#"{"a": "x\ty\\\n", "b": 1}"#, r#"{"a": ""}"#, r#"{"a": "q\",|", "b": 3}"#],
    );
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for (options, expected) in [
        ("", "x\\ty\\\\\\n\t1\n\t\\N\nq\",|\t3\n"),
        ("(delimiter '|', null '-', header on)", "a|b\nx\\ty\\\\\\n|1\n|-\nq\",\\||3\n"),
        ("with csv header", "a,b\n\"x\ty\\\n\",1\n\"\",\n\"q\"\",|\",3\n"),
        (
            "(format 'csv', header 0, force_quote *, escape '\\', delimiter ';')",
            "\"x\ty\\\\\n\";\"1\"\n\"\";\n\"q\\\",|\";\"3\"\n",
        ),
    ] {
        let statement = format!("copy (select a, b from t order by _key) to stdout {options}");
        assert_eq!(String::from_utf8(copy_out_bytes(&mut client, &statement)).unwrap(), expected);
        assert_eq!(
            run_for_stdout(
                fixture.sql_command().env("BLOCKDB_TOKEN", &fixture.reader_token).arg(statement)
            ),
            expected
        );
    }
    let header = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0".as_slice();
    for (key, row) in [("k0", b"\0\x01\0\0\0\x08\0\0\0\0\0\0\0\x01".as_slice()), ("none", b"")] {
        let statement = format!("copy (select b from t where _key = '{key}') to stdout binary");
        assert_eq!(copy_out_bytes(&mut client, &statement), [header, row, b"\xff\xff"].concat());
    }
    assert_eq!(
        copy_out_bytes(&mut client, "copy (select a from t limit 0) to stdout csv header"),
        b"a\n"
    );
}

#[test]
fn copy_neither_writes_nor_hides_an_error() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    for (statement, sqlstate) in [
        ("events from stdin", "25006"),
        ("events to program 'true'", "25006"),
        ("(delete from events returning *) to stdout", "25006"),
        ("(select * into other from events) to stdout", "25006"),
        ("events to stdout (format json)", "22023"),
        ("events to stdout (format binary, header)", "22023"),
        ("events to stdout (delimiter 'n')", "22023"),
        ("events to stdout (format csv, force_quote (missing))", "42703"),
        ("events to stdout (format csv) now", "42601"),
    ] {
        assert_query_fails(&mut client, &format!("copy {statement}"), sqlstate);
    }
    let mut reader =
        client.copy_out("copy (select 1 / (cents - 50) from events) to stdout").unwrap();
    assert!(reader.read_to_end(&mut Vec::new()).is_err());
    drop(reader);
    assert_eq!(query_rows(&mut client, "select count(*) from events"), ["5"]);
}

#[test]
fn a_cursor_moves_forward_until_its_transaction_ends() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let declare = "declare c cursor for select _key from events order by 1";
    assert_query_fails(&mut client, declare, "25P01");
    assert_eq!(
        query_rows(&mut client, &format!("begin; {declare}; fetch c; fetch 2 in c")),
        ["k0", "k1", "k2"]
    );
    assert_eq!(client.execute("move forward 1 from c", &[]).unwrap(), 1);
    assert_eq!(client.query_one("fetch all from c", &[]).unwrap().get::<_, &str>(0), "k4");
    assert_eq!(query_rows(&mut client, "fetch next from c; commit"), [""; 0]);
    assert_query_fails(&mut client, "fetch c", "34000");

    query_rows(&mut client, &declare.replace("for", "with hold for"));
    assert_eq!(query_rows(&mut client, "begin; commit; fetch c"), ["k0"]);
    assert_query_fails(&mut client, &declare.replace("for", "with hold for"), "42P03");
    for statement in
        ["fetch prior from c", "fetch -1 c", "fetch 0 c", "declare s scroll cursor for select 1"]
    {
        assert_query_fails(&mut client, statement, "0A000");
    }
    query_rows(&mut client, "select pg_advisory_unlock_all(); close all; unlisten *; reset all");
    assert_query_fails(&mut client, "close c", "34000");

    let declarations =
        (0..9).map(|number| format!("declare c{number} cursor with hold for select 1;"));
    assert_query_fails(&mut client, &declarations.collect::<String>(), "54000");
}

#[test]
fn a_list_is_a_parameter_or_a_text_and_reaches_the_index() {
    let fixture = ServerFixture::new();
    let events = fixture.db.collection("events");
    events.create_index("by_cents", &["cents"], Default::default()).unwrap();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let query = "select count(*) from events where cents = any($1) and state <> all($2)";
    let statement = client.prepare(query).unwrap();
    assert_eq!(statement.params(), [Type::INT8_ARRAY, Type::TEXT_ARRAY]);
    let row = client.query_one(&statement, &[&vec![50_i64, 800], &vec!["open"]]).unwrap();
    assert_eq!(row.get::<_, i64>(0), 1);
    let plan =
        query_rows(&mut client, "explain select _key from events where cents = any('{1,2,3,4}')");
    assert!(plan.concat().contains(r#"{"cents":{"$in":[1,2,3,4]}}"#), "{plan:?}");
    assert_eq!(
        sqlstate_and_message(client.query(&statement, &[&vec![1_i64; 66_000], &vec![""]])).0,
        "54000"
    );

    let query = r#"select 'a b' = any('{ a b , c }'), 'x",}' = any('{"x\",}"}'), 'NULL' = any('{null}'),
        'NULL' = any('{"NULL"}'), '' = any('{""}'), null::text = any('{}'), 2 <> all('{1}'::int[])"#;
    assert_eq!(query_rows(&mut client, query), ["t|t|NULL|t|t|f|t"]);
    for list in ["a", "{a", "{a,}", "{a}b", "{\"a\"b}", "{{a}}"] {
        assert_query_fails(&mut client, &format!("select 'a' = any('{list}')"), "22P02");
    }
}

#[test]
fn set_config_changes_a_setting_as_set_does() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let query = "select current_setting('timezone'), set_config('timezone', 'Asia/Kolkata', false), \
                 current_setting('timezone')";
    assert_eq!(query_rows(&mut client, query), ["UTC|Asia/Kolkata|Asia/Kolkata"]);
    let local =
        "begin; select set_config('jit', 'on', true); show jit; commit; show jit; show timezone";
    assert_eq!(query_rows(&mut client, local), ["on", "on", "off", "Asia/Kolkata"]);
    assert_query_fails(
        &mut client,
        "select set_config('timezone', 'Mars/Olympus', false)",
        "22023",
    );
    assert_query_fails(&mut client, "select set_config('jit', state, false) from events", "0A000");
}

/// These queries have the functions, casts and joins with which Metabase reads tables, columns, keys and rights.
#[test]
fn the_catalogue_has_columns_and_rights_but_no_keys_or_comments() {
    let fixture = ServerFixture::new();
    let (_listener, mut client) = fixture.start_listener_and_connect(&[]);
    let tables = "select c.relname, d.description, nullif(s.n_live_tup, 0) from pg_class c \
        left join pg_description d on d.objoid = c.oid and d.classoid = 'pg_class'::regclass \
        left join pg_stat_user_tables s on s.relname = c.relname where c.relkind in ('r', 'v')";
    assert_eq!(query_rows(&mut client, tables), ["events|NULL|NULL"]);
    let columns = "select format('%s', udt_name), format('%I.%I 100%%', table_name, column_name), \
        col_description(format('%I', table_name)::regclass::oid, ordinal_position) \
        from information_schema.columns where column_name = 'cents' \
        union all select format('\"%s\"', attname), null, col_description(attrelid, attnum) \
        from pg_attribute where attname = 'rush' order by 2";
    assert_eq!(
        query_rows(&mut client, columns),
        ["int8|events.cents 100%|NULL", "\"rush\"|NULL|NULL"]
    );
    let keys = "select a.attname from pg_constraint k join pg_attribute a on a.attrelid = k.conrelid \
        where k.contype = 'f'::char and a.attnum = any(k.conkey) order by k.conname";
    assert_eq!(query_rows(&mut client, keys), [""; 0]);
    let counts = "select (select count(*) from pg_index), count(*), count(k.oid) from pg_class c \
        left join pg_constraint k on k.conrelid = c.oid where not exists (select 1 from pg_enum)";
    assert_eq!(query_rows(&mut client, counts), ["0|1|0"]);
    let rights = "select has_any_column_privilege(current_user, tablename, 'select') as select, \
        has_table_privilege(current_user, tablename, 'delete') as delete from pg_tables";
    assert_eq!(query_rows(&mut client, rights), ["t|f"]);
    assert_eq!(query_rows(&mut client, "set role none; show role"), ["none"]);
    assert_query_fails(&mut client, "set role admin", "0A000");
    assert_query_fails(&mut client, "select format('%5s', state) from events", "0A000");
}
