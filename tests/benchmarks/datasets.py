"""Generates the records of `queries.py`. Three sets have the shape of public ones.

Each has the fields that the queries use, and some others. The number of users, addresses and
phrases grows with the count, and few of them are frequent. DuckDB writes the records, because it is
many times as fast as Python. All chance comes from hashes of the record's number, so the same count
and the same release of DuckDB give the same records.
"""

from dataclasses import dataclass
from pathlib import Path

import duckdb

WORDS = """account blue cheap city deposit express film final free game garden hotel map music news
online package photo price recipe regular requests school shop special ticket train video weather
window winter world""".split()
POST, REPOST, LIKE = "app.bsky.feed.post", "app.bsky.feed.repost", "app.bsky.feed.like"
FOLLOW = "app.bsky.graph.follow"
KINDS = [LIKE] * 45 + [FOLLOW] * 35 + [POST] * 10 + [REPOST] * 6
KINDS += ["app.bsky.graph.block"] * 2 + ["app.bsky.actor.profile", "app.bsky.graph.listitem"]
PRIORITIES = ["1-URGENT", "2-HIGH", "3-MEDIUM", "4-NOT SPECIFIED", "5-LOW"]
MODES = ["AIR", "FOB", "MAIL", "RAIL", "REG AIR", "SHIP", "TRUCK"]

# `n` is the number of a record, and each `draw` below 128 gives it an independent random value.
MACROS = f"""
    -- A different number of 63 bits for each number.
    CREATE MACRO scattered(number) AS (hash(number::BIGINT + 1) >> 1)::BIGINT;
    CREATE MACRO bits(n, draw) AS scattered(128 * n + draw + (1::BIGINT << 40));
    CREATE MACRO below(n, draw, count) AS bits(n, draw) % count;
    -- Half of the results are in the lowest eighth.
    CREATE MACRO skewed(n, draw, count) AS floor(count * (bits(n, draw) / 2 ** 63) ** 3)::BIGINT;
    CREATE MACRO hex_digits(number, count) AS right(printf('%016x', number), count);
    CREATE MACRO phrase(number, words) AS array_to_string(
        [{WORDS}[1 + (scattered(number) >> (5 * place)) % {len(WORDS)}] FOR place IN range(words)],
        ' '
    );
    CREATE MACRO account(number) AS
        'did:plc:' || hex_digits(scattered(number), 12) || hex_digits(scattered(-2 - number), 12);
    CREATE MACRO amount(cents) AS printf('%d.%02d', cents // 100, cents % 100);
    CREATE MACRO day_text(number) AS (DATE '1992-01-01' + number::INTEGER)::VARCHAR;
"""

# Page views of July 2013, as in ClickBench. One in eight has a search phrase. Nine in ten of the
# referring addresses are different.
HITS = """
    WITH drawn AS (
        SELECT
            n,
            TIMESTAMP '2013-07-01' + to_seconds(31 * 86400 * n // $count) AS moment,
            scattered(skewed(n, 0, $count // 5)) AS visitor,
            skewed(n, 1, $count // 5) AS page,
            if(below(n, 2, 8) = 0, skewed(n, 3, $count // 10), NULL) AS search,
            below(n, 4, 5 * $count) AS origin
        FROM range($count) AS numbers(n)
    )
    SELECT to_json({
        WatchID: bits(n, 5),
        EventTime: strftime(moment, '%Y-%m-%dT%H:%M:%SZ'),
        EventDate: strftime(moment, '%Y-%m-%d'),
        CounterID: 62 + skewed(n, 6, 6000),
        ClientIP: visitor >> 32,
        RegionID: floor(9000 * ((visitor >> 20) % 9973 / 9973) ** 4)::INTEGER,
        UserID: visitor,
        URL: printf(
            'https://%s/%s?id=%d',
            if(page % 500 = 7, 'www.google.example', printf('site-%d.example', page % 3001)),
            replace(phrase(page, 3), ' ', '/'),
            page
        ),
        Referer: printf(
            'https://from-%d.example/%s/%x', origin % 7001, phrase(origin, 1), origin
        ),
        Title: phrase(page, 7),
        IsRefresh: (below(n, 7, 15) = 0)::INTEGER,
        DontCountHits: (below(n, 8, 12) = 0)::INTEGER,
        ResolutionWidth: [1024, 1280, 1366, 1440, 1680, 1920, 2560][1 + visitor % 7],
        SearchEngineID: if(search IS NULL, 0, 1 + skewed(n, 9, 30)),
        SearchPhrase: if(search IS NULL, '', phrase(search, 3 + search % 4)),
        AdvEngineID: if(below(n, 10, 150) = 0, 1 + skewed(n, 11, 20), 0)
    })
    FROM drawn
"""

# Events of Bluesky within one day, as in JSONBench.
BLUESKY = f"""
    WITH drawn AS (
        SELECT
            n,
            account(skewed(n, 0, $count // 4)) AS did,
            account(skewed(n, 1, $count // 4)) AS other,
            1732147200000000 + 86400000000 * n // $count AS time_us,
            strftime(make_timestamp(time_us), '%Y-%m-%dT%H:%M:%S.%fZ') AS moment,
            {KINDS}[1 + below(n, 2, {len(KINDS)})] AS kind,
            hex_digits(bits(n, 3), 13) AS rkey
        FROM range($count) AS numbers(n)
    )
    SELECT CASE
        WHEN below(n, 4, 200) = 0 THEN to_json({{
            did: did, time_us: time_us, kind: 'identity', identity: {{seq: n, time: moment}}
        }})
        WHEN below(n, 5, 25) = 0 THEN to_json({{
            did: did, time_us: time_us, kind: 'commit',
            commit: {{operation: 'delete', collection: kind, rkey: rkey}}
        }})
        ELSE to_json({{
            did: did, time_us: time_us, kind: 'commit',
            commit: {{
                operation: 'create', collection: kind, rkey: rkey,
                record: CASE
                    WHEN kind = '{POST}' THEN to_json({{
                        '$type': kind, createdAt: moment, langs: ['en'], text: phrase(n, 3 + n % 9)
                    }})
                    WHEN kind IN ('{LIKE}', '{REPOST}') THEN to_json({{
                        '$type': kind, createdAt: moment,
                        subject: {{uri: 'at://' || other || '/{POST}/' || reverse(rkey)}}
                    }})
                    ELSE to_json({{'$type': kind, createdAt: moment, subject: other}})
                END,
                cid: 'bafyrei' || hex_digits(bits(n, 6), 13) || hex_digits(bits(n, 7), 13)
                    || hex_digits(bits(n, 8), 13) || hex_digits(bits(n, 9), 13)
            }}
        }})
    END
    FROM drawn
"""

# Orders as in TPC-H, each with its one to seven lines. Amounts and days are texts.
ORDERS = f"""
    WITH drawn AS (
        SELECT
            n,
            below(n, 0, 2406) AS ordered,
            [
                {{
                    quantity: 1 + below(n, 8 * line, 50),
                    unit_cents: 90000 + below(n, 8 * line + 1, 120000),
                    discount: below(n, 8 * line + 2, 11),
                    flag: ['R', 'A'][1 + below(n, 8 * line + 3, 2)],
                    days: 1 + below(n, 8 * line + 4, 121),
                    mode: {MODES}[1 + below(n, 8 * line + 5, {len(MODES)})]
                }}
                FOR line IN range(1, 2 + below(n, 1, 7))
            ] AS items
        FROM range($count) AS numbers(n)
    )
    SELECT to_json({{
        orderkey: n,
        custkey: below(n, 2, $count // 10),
        orderstatus: CASE WHEN ordered < 1200 THEN 'F' WHEN ordered < 1263 THEN 'P' ELSE 'O' END,
        totalprice: amount(list_sum([item.quantity * item.unit_cents FOR item IN items])::BIGINT),
        orderdate: day_text(ordered),
        orderpriority: {PRIORITIES}[1 + below(n, 3, {len(PRIORITIES)})],
        comment: phrase(n, 6),
        lines: [
            {{
                quantity: item.quantity,
                extendedprice: amount(item.quantity * item.unit_cents),
                discount: amount(item.discount),
                returnflag: if(ordered + item.days > 1263, 'N', item.flag),
                shipdate: day_text(ordered + item.days),
                shipmode: item.mode
            }}
            FOR item IN items
        ]
    }})
    FROM drawn
"""

# Revisions of accounts. An account has five on average, and a few have thousands.
ACCOUNTS = """
    WITH drawn AS (SELECT n, skewed(n, 0, $count // 5) AS number FROM range($count) AS numbers(n))
    SELECT to_json({
        id: printf('account-%08d', scattered(number) % 100000000),
        change: n,
        status: ['active', 'active', 'active', 'blocked', 'closed'][1 + below(n, 1, 5)],
        cents: below(n, 2, 10000000),
        region: scattered(number) % 50,
        editor: printf('user-%04d', skewed(n, 3, 2000)),
        reason: phrase(n, 4)
    })
    FROM drawn
"""


def quoted(path: Path) -> str:
    """A path as a text in SQL."""
    return "'" + str(path).replace("'", "''") + "'"


@dataclass(frozen=True)
class Dataset:
    sql: str
    """Returns `$count` records as JSON."""
    types: dict[str, str]
    """The columns in DuckDB."""
    key_field: str | None = None
    """If set, records with the same value in this field are the revisions of one key."""

    def write(self, count: int, path: Path) -> None:
        """Writes a file of JSON lines."""
        records = self.sql.replace("$count", f"{count}::BIGINT")
        plain = "FORMAT csv, HEADER false, QUOTE '', ESCAPE '', DELIMITER '\t'"
        with duckdb.connect() as db:
            db.execute(f"SET enable_progress_bar = false; {MACROS}")
            db.execute(f"COPY ({records}) TO {quoted(path)} ({plain})")

    def reader(self, path: Path) -> str:
        """The function in SQL that reads such a file."""
        return f"read_json({quoted(path)}, columns = {self.types}, format = 'newline_delimited')"


DATASETS = {
    "hits": Dataset(
        HITS,
        {
            **dict.fromkeys(("WatchID", "UserID"), "BIGINT"),
            **dict.fromkeys(("CounterID", "ClientIP", "RegionID"), "INTEGER"),
            **dict.fromkeys(("IsRefresh", "DontCountHits", "ResolutionWidth"), "SMALLINT"),
            **dict.fromkeys(("SearchEngineID", "AdvEngineID"), "SMALLINT"),
            **dict.fromkeys(("URL", "Referer", "Title", "SearchPhrase"), "VARCHAR"),
            "EventTime": "TIMESTAMP",
            "EventDate": "DATE",
        },
    ),
    "bluesky": Dataset(
        BLUESKY,
        {
            "did": "VARCHAR",
            "time_us": "BIGINT",
            "kind": "VARCHAR",
            "identity": "JSON",
            "commit": "STRUCT(operation VARCHAR, collection VARCHAR, rkey VARCHAR, record JSON, "
            "cid VARCHAR)",
        },
    ),
    "orders": Dataset(
        ORDERS,
        {
            **dict.fromkeys(("orderkey", "custkey"), "BIGINT"),
            **dict.fromkeys(("orderstatus", "orderpriority", "comment"), "VARCHAR"),
            "totalprice": "DECIMAL(15, 2)",
            "orderdate": "DATE",
            "lines": "STRUCT(quantity INTEGER, extendedprice DECIMAL(15, 2), "
            "discount DECIMAL(15, 2), returnflag VARCHAR, shipdate DATE, shipmode VARCHAR)[]",
        },
    ),
    "accounts": Dataset(
        ACCOUNTS,
        {
            **dict.fromkeys(("id", "status", "editor", "reason"), "VARCHAR"),
            **dict.fromkeys(("change", "cents"), "BIGINT"),
            "region": "INTEGER",
        },
        key_field="id",
    ),
}
