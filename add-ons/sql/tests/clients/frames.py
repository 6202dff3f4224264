"""Reads frames with `pandas.read_sql`, through SQLAlchemy with psycopg 3 and psycopg2.

The argument is a connection string. The password is in PGPASSWORD.
"""

import sys
from datetime import UTC, datetime

import pandas
import sqlalchemy

options = dict(word.split("=") for word in sys.argv[1].split())
for driver in ["psycopg", "psycopg2"]:
    engine = sqlalchemy.create_engine(f"postgresql+{driver}://", connect_args=options)

    sums = pandas.read_sql("select state, count(*), sum(cents) from events group by 1 order by 1", engine)
    assert sums.to_dict("list") == {"state": ["open", "paid"], "count": [2, 3], "sum": [350, 2000]}, sums

    query = sqlalchemy.text("select * from events where at >= :since and cents > :cents and user <> :user order by _seq")
    since = datetime(2026, 3, 1, 12, tzinfo=UTC)
    frame = pandas.read_sql(query, engine, params={"since": since, "cents": 10, "user": "o'neil"})
    assert list(frame["_key"]) == ["k1", "k2"], frame
    assert list(frame["cents"]) == [800, 300] and frame["cents"].dtype == "int64", frame.dtypes
    assert frame["at"][1] == pandas.Timestamp("2026-03-02T08:00:00.250Z"), frame["at"]

    parts = pandas.read_sql("select _key from events", engine, chunksize=2)
    assert [len(part) for part in parts] == [2, 2, 1]
    assert sqlalchemy.inspect(engine).get_table_names() == ["events"]
print("done")
