"""Uses the drivers of Python as their manuals show. All checks also hold for PostgreSQL with the same table.

The arguments are a connection string and the name of a function below. The password is in PGPASSWORD.
"""

import asyncio
import io
import os
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from urllib.parse import quote, urlencode

options = dict(word.split("=") for word in sys.argv[1].split())
address = "{user}:{0}@{host}:{port}/{dbname}".format(quote(os.environ["PGPASSWORD"], safe=""), **options)
uri = f"postgresql://{address}?" + urlencode({name: options[name] for name in options if name.startswith("ssl")})

FIRST = datetime(2026, 3, 1, 10, tzinfo=UTC)
KEYS = "select _key from events where {} order by 1"
# A condition with a list, the list, and the numbers of the keys that match.
LISTS = [
    ('"user" = any({})', ["ada", "o'neil", 'a,"b"\\', "NULL"], "024"),
    ('"user" = any({}::text[])', ["zoë", None], "3"),
    ('"user" <> all({})', ["ada"], "134"),
    ('"user" <> all({})', ["ada", None], ""),
    ('not ("user" = any({}))', ["ada", None], ""),
    ("cents = any({})", [50, 800], "14"),
    ("cents = any({}::bigint[])", [50, 2**40], "4"),
    ("cents = any({})", [], ""),
    ("cents <> all({})", [], "01234"),
    ("cents <> all({})", None, ""),
    ("cents = any({})", list(range(5000)), "0124"),
    ("rate = any({})", [0.5, 2.0], "02"),
    ("cents = any({}::numeric[])", [Decimal("50.0"), Decimal("800.5")], "4"),
    ("at = any({})", [FIRST], "0"),
    ("at::date = any({})", [date(2026, 3, 3)], "34"),
    ("cents in (select unnest({}::bigint[]))", [300, 7], "2"),
]
TYPED = 'select "user", cents, rate, rush, at from events where _key in (\'k0\', \'k3\') order by _key'
COLUMNS = {
    "user": ["ada", "zoë"],
    "cents": [1200, None],
    "rate": [0.5, None],
    "rush": [True, None],
    "at": [FIRST, datetime(2026, 3, 3, 9, tzinfo=UTC)],
}


def same(found, expected, about=None):
    assert found == expected, (about, found, expected)


def numbers(rows):
    return "".join(row[0][1:] for row in rows)


def with_asyncpg():
    import asyncpg

    async def run():
        async with asyncpg.create_pool(uri, min_size=1, max_size=1, server_settings={"jit": "on"}) as pool:
            # The pool resets its connection after each call.
            await pool.execute("set time zone 'Asia/Kolkata'")
            same(await pool.fetchval("select extract(hour from at)::int from events where _key = 'k0'"), 10)
            for condition, values, keys in LISTS:
                same(numbers(await pool.fetch(KEYS.format(condition.format("$1")), values)), keys, condition)
            same(await pool.fetchval("select array_agg(cents order by cents) from events where cents < 500"), [50, 300])
            out = io.BytesIO()
            await pool.copy_from_table("events", columns=["_key", "cents"], output=out, format="csv", header=True)
            same(sorted(out.getvalue().split()), b"_key,cents k0,1200 k1,800 k2,300 k3, k4,50".split())

    asyncio.run(run())


def with_psycopg():
    import psycopg
    import psycopg2

    with psycopg.connect(uri) as connection:
        connection.execute("set time zone 'UTC'")
        for condition, values, keys in LISTS:
            for mark in ["%s", "%t"]:
                same(numbers(connection.execute(KEYS.format(condition.format(mark)), [values])), keys, condition)
        for is_binary in [False, True]:
            with connection.cursor("part", binary=is_binary) as cursor:
                cursor.execute("select _key, cents from events where _key >= %s order by 1", ["k1"])
                same([column.name for column in cursor.description], ["_key", "cents"])
                same(cursor.fetchmany(2), [("k1", 800), ("k2", 300)])
                cursor.scroll(1)
                same(cursor.fetchall(), [("k4", 50)])
        with connection.cursor().copy(f"copy ({TYPED}) to stdout (format binary)") as copy:
            copy.set_types(["text", "int8", "float8", "bool", "timestamptz"])
            same(list(copy.rows()), list(zip(*COLUMNS.values())))
    with psycopg2.connect(uri) as connection, connection.cursor("part") as cursor:
        cursor.itersize = 2
        cursor.execute(KEYS.format('"user" = any(%s) and cents <> all(%s)'), [["ada", "bob"], []])
        same(numbers(cursor), "012")


def with_sqlalchemy():
    import pandas
    import sqlalchemy

    for driver in ["psycopg", "psycopg2"]:
        engine = sqlalchemy.create_engine(f"postgresql+{driver}://", connect_args=options)
        metadata = sqlalchemy.MetaData()
        metadata.reflect(engine)
        events = metadata.tables["events"]
        types = [(str(events.c[name].type), events.c[name].nullable) for name in ["_key", *COLUMNS]]
        names = ["TEXT", "BIGINT", "DOUBLE PRECISION", "BOOLEAN", "TIMESTAMP"]
        same(types, [("TEXT", False)] + [(name, True) for name in names])
        inspector = sqlalchemy.inspect(engine)
        same([inspector.has_table(name) for name in ["events", "missing"]], [True, False])
        same(inspector.get_pk_constraint("events")["constrained_columns"], [])
        same(inspector.get_indexes("events") + inspector.get_foreign_keys("events") + inspector.get_view_names(), [])
        query = sqlalchemy.select(events.c._key).where(events.c.user.in_(["ada", "zoë"])).order_by(events.c._key)
        with engine.connect() as connection:
            same(numbers(connection.execution_options(yield_per=2).execute(query)), "023")
        for read in [pandas.read_sql_table, pandas.read_sql]:
            frame = read("events", engine).set_index("_key")
            same((len(frame), frame["cents"].sum(), frame["at"]["k0"]), (5, 2350, FIRST))


def with_sqlalchemy_and_asyncpg():
    import sqlalchemy
    from sqlalchemy.ext.asyncio import create_async_engine

    async def run():
        engine = create_async_engine("postgresql+asyncpg://", connect_args={"dsn": uri})
        metadata = sqlalchemy.MetaData()
        async with engine.connect() as connection:
            await connection.run_sync(metadata.reflect)
        await engine.dispose()
        same(str(metadata.tables["events"].c.cents.type), "BIGINT")

    asyncio.run(run())


def with_connectorx():
    import polars

    # It knows the modes `require`, `prefer` and `disable`, and verifies the certificate if it has a root.
    required = uri.replace("verify-full", "require")
    for protocol in ["binary", "csv", "cursor"]:
        same(polars.read_database_uri(TYPED, required, protocol=protocol).to_dict(as_series=False), COLUMNS, protocol)
    parts = polars.read_database_uri("select _seq, cents from events", required, partition_on="_seq", partition_num=2)
    same((len(parts), parts["cents"].sum()), (5, 2350))


def with_adbc():
    from adbc_driver_postgresql import dbapi

    with dbapi.connect(uri) as connection, connection.cursor() as cursor:
        cursor.execute(TYPED)
        same(cursor.fetch_arrow_table().to_pydict(), COLUMNS)
        cursor.execute(KEYS.format("cents > $1"), [500])
        same(numbers(cursor.fetchall()), "01")
        same(str(connection.adbc_get_table_schema("events").field("cents").type), "int64")
        (catalog,) = connection.adbc_get_objects(catalog_filter="blockdb").read_all().to_pylist()
        (table,) = [table for schema in catalog["catalog_db_schemas"] for table in schema["db_schema_tables"]]
        names = {column["ordinal_position"]: column["column_name"] for column in table["table_columns"]}
        same((table["table_name"], names[1], names[2]), ("events", "_key", "_seq"))


globals()[sys.argv[2]]()
print("done")
