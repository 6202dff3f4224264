"""The queries of `queries.py`, for BlockDB and in SQL. Their numbers are those of the sources:

- ClickBench (https://github.com/ClickHouse/ClickBench), counted from 0.
- JSONBench (https://github.com/ClickHouse/JSONBench). Its fifth query sorts by a difference, which
  BlockDB cannot express. The third groups by the hour of the day, and the records span one day.
- TPC-H (https://www.tpc.org/tpch), for decimal text and arrays of objects. BlockDB has no joins and
  no arithmetic, and its filters choose whole orders. So these queries only follow the originals.

The queries about long texts and revisions are our own.
Sorts have further fields that decide ties, so that the results can be compared.
"""

from dataclasses import dataclass
from typing import Any

from datasets import LIKE, POST, REPOST


@dataclass(frozen=True)
class Query:
    dataset: str
    title: str
    body: dict[str, Any]
    """The request over HTTP."""
    values: str
    """The names of the values in BlockDB's result, in the order of the columns of `sql`."""
    sql: str

    @property
    def route(self) -> str:
        return "find" if "fields" in self.body else "aggregate"


def top(limit: int, order: str, *by: str) -> dict[str, Any]:
    return {"by": list(by), "sort": [order, *(f"by.{field}" for field in by)], "limit": limit}


SEARCHED = {"filter": {"SearchPhrase": {"$ne": ""}}}
CREATED = {"kind": "commit", "commit.operation": "create"}
CREATED_SQL = "kind = 'commit' AND commit.operation = 'create'"

# DuckDB's table has a row for each revision. `change` grows with each one.
NEWEST_SQL = "change IN (SELECT max(change) FROM events GROUP BY id)"

ANALYTICAL = [
    Query(
        "hits",
        "ClickBench 2: a sum and an average",
        {"sum": ["AdvEngineID"], "avg": ["ResolutionWidth"]},
        "sum.AdvEngineID count avg.ResolutionWidth",
        "SELECT sum(AdvEngineID), count(*), avg(ResolutionWidth) FROM events",
    ),
    Query(
        "hits",
        "ClickBench 4: distinct users",
        {"distinct": ["UserID"]},
        "distinct.UserID",
        "SELECT count(DISTINCT UserID) FROM events",
    ),
    Query(
        "hits",
        "ClickBench 5: distinct phrases",
        {"distinct": ["SearchPhrase"]},
        "distinct.SearchPhrase",
        "SELECT count(DISTINCT SearchPhrase) FROM events",
    ),
    Query(
        "hits",
        "ClickBench 6: first and last day",
        {"min": ["EventDate"], "max": ["EventDate"]},
        "min.EventDate max.EventDate",
        "SELECT min(EventDate), max(EventDate) FROM events",
    ),
    Query(
        "hits",
        "ClickBench 8: regions with most users",
        {"distinct": ["UserID"], **top(10, "-distinct.UserID", "RegionID")},
        "by.RegionID distinct.UserID",
        "SELECT RegionID, count(DISTINCT UserID) FROM events"
        " GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 9: four values for each region",
        {"sum": ["AdvEngineID"], "avg": ["ResolutionWidth"], "distinct": ["UserID"]}
        | top(10, "-count", "RegionID"),
        "by.RegionID count sum.AdvEngineID avg.ResolutionWidth distinct.UserID",
        "SELECT RegionID, count(*), sum(AdvEngineID), avg(ResolutionWidth), count(DISTINCT UserID)"
        " FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 12: top phrases",
        SEARCHED | top(10, "-count", "SearchPhrase"),
        "by.SearchPhrase count",
        "SELECT SearchPhrase, count(*) FROM events WHERE SearchPhrase <> ''"
        " GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 15: top users",
        top(10, "-count", "UserID"),
        "by.UserID count",
        "SELECT UserID, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 16: top pairs of user and phrase",
        top(10, "-count", "UserID", "SearchPhrase"),
        "by.UserID by.SearchPhrase count",
        "SELECT UserID, SearchPhrase, count(*) FROM events"
        " GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 20: addresses that contain a text",
        {"filter": {"URL": {"$contains": "google"}}},
        "count",
        "SELECT count(*) FROM events WHERE URL LIKE '%google%'",
    ),
    Query(
        "hits",
        "ClickBench 26: earliest phrases",
        SEARCHED | {"fields": ["SearchPhrase"], "sort": ["EventTime", "SearchPhrase"], "limit": 10},
        "SearchPhrase",
        "SELECT SearchPhrase FROM events WHERE SearchPhrase <> '' ORDER BY EventTime, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 30: top pairs of engine and client",
        SEARCHED
        | {"sum": ["IsRefresh"], "avg": ["ResolutionWidth"]}
        | top(10, "-count", "SearchEngineID", "ClientIP"),
        "by.SearchEngineID by.ClientIP count sum.IsRefresh avg.ResolutionWidth",
        "SELECT SearchEngineID, ClientIP, count(*), sum(IsRefresh), avg(ResolutionWidth)"
        " FROM events WHERE SearchPhrase <> '' GROUP BY 1, 2 ORDER BY 3 DESC, 1, 2 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 33: top addresses",
        top(10, "-count", "URL"),
        "by.URL count",
        "SELECT URL, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "ClickBench 42: views per minute",
        {
            "filter": {
                "CounterID": 62,
                "EventDate": {"$gte": "2013-07-14", "$lte": "2013-07-15"},
                "IsRefresh": 0,
                "DontCountHits": 0,
            },
            "per": "minute",
            "time": "EventTime",
            "limit": 1010,
        },
        "time count",
        "SELECT date_trunc('minute', EventTime), count(*) FROM events WHERE CounterID = 62"
        " AND EventDate BETWEEN '2013-07-14' AND '2013-07-15' AND IsRefresh = 0"
        " AND DontCountHits = 0 GROUP BY 1 ORDER BY 1 LIMIT 1010",
    ),
    Query(
        "bluesky",
        "JSONBench 1: events of each kind",
        {"by": ["commit.collection"], "sort": ["-count"]},
        "by.commit.collection count",
        "SELECT commit.collection, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC",
    ),
    Query(
        "bluesky",
        "JSONBench 2: users of each kind",
        {"filter": CREATED, "by": ["commit.collection"], "distinct": ["did"], "sort": ["-count"]},
        "by.commit.collection count distinct.did",
        "SELECT commit.collection, count(*), count(DISTINCT did) FROM events"
        f" WHERE {CREATED_SQL} GROUP BY 1 ORDER BY 2 DESC",
    ),
    Query(
        "bluesky",
        "JSONBench 3: three kinds per hour",
        {
            "filter": CREATED | {"commit.collection": {"$in": [POST, REPOST, LIKE]}},
            "by": ["commit.collection"],
            "per": "hour",
            "time": "time_us",
        },
        "by.commit.collection time count",
        "SELECT commit.collection, date_trunc('hour', make_timestamp(time_us)), count(*)"
        f" FROM events WHERE {CREATED_SQL}"
        f" AND commit.collection IN ('{POST}', '{REPOST}', '{LIKE}') GROUP BY 1, 2 ORDER BY 2, 1",
    ),
    Query(
        "bluesky",
        "JSONBench 4: earliest authors",
        {"filter": CREATED | {"commit.collection": POST}, "min": ["time_us"]}
        | top(3, "min.time_us", "did"),
        "by.did min.time_us",
        f"SELECT did, min(time_us) FROM events WHERE {CREATED_SQL}"
        f" AND commit.collection = '{POST}' GROUP BY 1 ORDER BY 2, 1 LIMIT 3",
    ),
    Query(
        "orders",
        "after TPC-H 1: sums of lines for each status",
        {
            "filter": {"orderdate": {"$lte": "1998-06-01"}},
            "by": ["orderstatus"],
            "sum": ["lines.quantity", "lines.extendedprice"],
            "avg": ["lines.discount"],
        },
        "by.orderstatus sum.lines.quantity sum.lines.extendedprice avg.lines.discount",
        "SELECT orderstatus, sum(line.quantity), sum(line.extendedprice), avg(line.discount)"
        " FROM (SELECT orderstatus, unnest(lines) AS line FROM events"
        " WHERE orderdate <= '1998-06-01') GROUP BY 1 ORDER BY 1",
    ),
    Query(
        "orders",
        "after TPC-H 6: orders with a discounted line",
        {
            "filter": {
                "lines": {
                    "$elemMatch": {
                        "shipdate": {"$gte": "1994-01-01", "$lt": "1995-01-01"},
                        "discount": {"$gte": 0.05, "$lte": 0.07},
                        "quantity": {"$lt": 24},
                    }
                }
            }
        },
        "count",
        "SELECT count(*) FROM events WHERE len(list_filter(lines, lambda line:"
        " line.shipdate >= '1994-01-01' AND line.shipdate < '1995-01-01'"
        " AND line.discount BETWEEN 0.05 AND 0.07 AND line.quantity < 24)) > 0",
    ),
    Query(
        "orders",
        "after TPC-H 10: top customers with returns",
        {
            "filter": {
                "orderdate": {"$gte": "1993-10-01", "$lt": "1994-01-01"},
                "lines.returnflag": "R",
            },
            "sum": ["totalprice"],
            **top(20, "-sum.totalprice", "custkey"),
        },
        "by.custkey sum.totalprice",
        "SELECT custkey, sum(totalprice) FROM events"
        " WHERE orderdate >= '1993-10-01' AND orderdate < '1994-01-01'"
        " AND list_contains([line.returnflag FOR line IN lines], 'R')"
        " GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 20",
    ),
    Query(
        "orders",
        "after TPC-H 12: urgent orders for each mode",
        {
            "filter": {"orderpriority": {"$in": ["1-URGENT", "2-HIGH"]}},
            "by": ["$each(lines.shipmode)"],
        },
        "by.$each(lines.shipmode) count",
        "SELECT mode, count(*) FROM"
        " (SELECT unnest(list_distinct([line.shipmode FOR line IN lines])) AS mode FROM events"
        " WHERE orderpriority IN ('1-URGENT', '2-HIGH')) GROUP BY 1 ORDER BY 1",
    ),
    Query(
        "orders",
        "after TPC-H 22: sums of large amounts",
        {
            "filter": {"totalprice": {"$gt": 150_000}},
            "by": ["orderpriority"],
            "sum": ["totalprice"],
        },
        "by.orderpriority count sum.totalprice",
        "SELECT orderpriority, count(*), sum(totalprice) FROM events WHERE totalprice > 150000"
        " GROUP BY 1 ORDER BY 1",
    ),
    Query(
        "orders",
        "after TPC-H 18: customers with most items",
        {"sum": ["lines.quantity"], **top(100, "-sum.lines.quantity", "custkey")},
        "by.custkey sum.lines.quantity",
        "SELECT custkey, sum(line.quantity) FROM (SELECT custkey, unnest(lines) AS line"
        " FROM events) GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 100",
    ),
]
# Few values of `Referer` repeat, and those of `Title` and `comment` are sentences.
LONG_TEXTS = [
    Query(
        "hits",
        "mostly different texts: a substring",
        {"filter": {"Referer": {"$contains": "garden"}}},
        "count",
        "SELECT count(*) FROM events WHERE Referer LIKE '%garden%'",
    ),
    Query(
        "hits",
        "mostly different texts: the top ten",
        top(10, "-count", "Referer"),
        "by.Referer count",
        "SELECT Referer, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "hits",
        "mostly different texts: a distinct count",
        {"distinct": ["Referer"]},
        "distinct.Referer",
        "SELECT count(DISTINCT Referer) FROM events",
    ),
    Query(
        "hits",
        "sentences: a substring",
        {"filter": {"Title": {"$contains": "garden hotel"}}},
        "count",
        "SELECT count(*) FROM events WHERE Title LIKE '%garden hotel%'",
    ),
    Query(
        "hits",
        "sentences: the top ten",
        top(10, "-count", "Title"),
        "by.Title count",
        "SELECT Title, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "orders",
        "sentences: a pattern, for each priority",
        {"filter": {"comment": {"$regex": "special.*requests"}}, "by": ["orderpriority"]},
        "by.orderpriority count",
        "SELECT orderpriority, count(*) FROM events"
        " WHERE regexp_matches(comment, 'special.*requests') GROUP BY 1",
    ),
]
REVISIONS = [
    Query(
        "accounts",
        "newest revisions: a sum for each status",
        {"by": ["status"], "sum": ["cents"]},
        "by.status count sum.cents",
        f"SELECT status, count(*), sum(cents) FROM events WHERE {NEWEST_SQL} GROUP BY 1",
    ),
    Query(
        "accounts",
        "all revisions: most changed keys",
        {"all_revisions": True, **top(10, "-count", "$key")},
        "by.$key count",
        "SELECT id, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "accounts",
        "newest revisions: largest blocked accounts",
        {
            "filter": {"status": "blocked"},
            "fields": ["id", "cents"],
            "sort": ["-cents", "change"],
            "limit": 10,
        },
        "id cents",
        f"SELECT id, cents FROM events WHERE status = 'blocked' AND {NEWEST_SQL}"
        " ORDER BY cents DESC, change LIMIT 10",
    ),
    Query(
        "accounts",
        "newest revisions: a substring",
        {"filter": {"reason": {"$contains": "deposit"}}},
        "count",
        f"SELECT count(*) FROM events WHERE reason LIKE '%deposit%' AND {NEWEST_SQL}",
    ),
    Query(
        "accounts",
        "all revisions: most changed values of the key field",
        {"all_revisions": True, **top(10, "-count", "id")},
        "by.id count",
        "SELECT id, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
    Query(
        "accounts",
        "all revisions: editors who have closed most keys",
        {"all_revisions": True, "filter": {"status": "closed"}, "distinct": ["$key"]}
        | top(10, "-distinct.$key", "editor"),
        "by.editor distinct.$key",
        "SELECT editor, count(DISTINCT id) FROM events WHERE status = 'closed'"
        " GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    ),
]
KINDS = {"analytical": ANALYTICAL, "long texts": LONG_TEXTS, "revisions": REVISIONS}
QUERIES = [query for queries in KINDS.values() for query in queries]
# Do not tune with these. They show whether a change also helps queries that it was not made for.
HELD_OUT = QUERIES[2::3]
# These also run without columns: two queries of each public data set, of which one is held out.
SCANNED = [ANALYTICAL[index] for index in (0, 11, 15, 17, 19, 20)]
