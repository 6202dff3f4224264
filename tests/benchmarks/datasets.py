"""Generates the records of `queries.py`. They have the shape of three public data sets.

Each has the fields that the queries use, and some others. The same count gives the same records.
The number of users, addresses and phrases grows with the count, and few of them are frequent.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from typing import Any

WORDS = """account blue cheap city deposit express film final free game garden hotel map music news
online package photo price recipe regular requests school shop special ticket train video weather
window winter world""".split()
POST, REPOST, LIKE = "app.bsky.feed.post", "app.bsky.feed.repost", "app.bsky.feed.like"
FOLLOW = "app.bsky.graph.follow"
KINDS = [LIKE] * 45 + [FOLLOW] * 35 + [POST] * 10 + [REPOST] * 6
KINDS += ["app.bsky.graph.block"] * 2 + ["app.bsky.actor.profile", "app.bsky.graph.listitem"]
PRIORITIES = ("1-URGENT", "2-HIGH", "3-MEDIUM", "4-NOT SPECIFIED", "5-LOW")
MODES = ("AIR", "FOB", "MAIL", "RAIL", "REG AIR", "SHIP", "TRUCK")


class Chance(random.Random):
    def below(self, count: int) -> int:
        """Several times as fast as `randrange`."""
        return int(count * self.random())

    def skewed(self, count: int) -> int:
        """A number below `count`. Half of the results are in the lowest eighth."""
        return int(count * self.random() ** 3)


def scattered(number: int) -> int:
    """A different number of 63 bits for each number."""
    return (number + 1) * 0x9E3779B97F4A7C15 % 2**63


def phrase(number: int, words: int) -> str:
    bits = scattered(number) >> 8
    return " ".join([WORDS[(bits >> 5 * place) % len(WORDS)] for place in range(words)])


def amount(cents: int) -> str:
    return f"{cents // 100}.{cents % 100:02}"


def hits(count: int) -> Iterator[dict[str, Any]]:
    """Page views of July 2013, as in ClickBench. One in eight has a search phrase."""
    chance = Chance(1)
    for number in range(count):
        at = (datetime(2013, 7, 1) + timedelta(seconds=31 * 86_400 * number // count)).isoformat()
        user, page = scattered(chance.skewed(count // 5)), chance.skewed(count // 5)
        host = "www.google.example" if page % 500 == 7 else f"site-{page % 3001}.example"
        search = chance.skewed(count // 10) if chance.below(8) == 0 else None
        yield {
            "WatchID": chance.getrandbits(63),
            "EventTime": f"{at}Z",
            "EventDate": at[:10],
            "CounterID": 62 + chance.skewed(6000),
            "ClientIP": user >> 32,
            "RegionID": int(9000 * ((user >> 20) % 9973 / 9973) ** 4),
            "UserID": user,
            "URL": f"https://{host}/{phrase(page, 3).replace(' ', '/')}?id={page}",
            "Title": phrase(page, 7),
            "IsRefresh": int(chance.below(15) == 0),
            "DontCountHits": int(chance.below(12) == 0),
            "ResolutionWidth": (1024, 1280, 1366, 1440, 1680, 1920, 2560)[user % 7],
            "SearchEngineID": 0 if search is None else 1 + chance.skewed(30),
            "SearchPhrase": "" if search is None else phrase(search, 3 + search % 4),
            "AdvEngineID": 1 + chance.skewed(20) if chance.below(150) == 0 else 0,
        }


def bluesky(count: int) -> Iterator[dict[str, Any]]:
    """Events of Bluesky within one day, as in JSONBench."""
    chance = Chance(2)

    def account() -> str:
        return f"did:plc:{scattered(chance.skewed(count // 4)) ** 2 % 2**96:024x}"

    for number in range(count):
        since_us = 86_400_000_000 * number // count
        at = (datetime(2024, 11, 21) + timedelta(microseconds=since_us)).isoformat() + "Z"
        event: dict[str, Any] = {"did": account(), "time_us": 1_732_147_200_000_000 + since_us}
        if chance.below(200) == 0:
            yield event | {"kind": "identity", "identity": {"seq": number, "time": at}}
            continue
        kind, key = KINDS[chance.below(len(KINDS))], f"{chance.getrandbits(52):013x}"
        commit: dict[str, Any] = {"operation": "delete", "collection": kind, "rkey": key}
        if chance.below(25) > 0:
            record: dict[str, Any] = {"$type": kind, "createdAt": at}
            if kind == POST:
                record |= {"langs": ["en"], "text": phrase(number, 3 + number % 9)}
            elif kind in (LIKE, REPOST):
                record["subject"] = {"uri": f"at://{account()}/{POST}/{key[::-1]}"}
            else:
                record["subject"] = account()
            cid = f"bafyrei{chance.getrandbits(208):052x}"
            commit |= {"operation": "create", "record": record, "cid": cid}
        yield event | {"kind": "commit", "commit": commit}


def orders(count: int) -> Iterator[dict[str, Any]]:
    """Orders as in TPC-H, each with its one to seven lines. Amounts and days are texts."""
    chance = Chance(3)
    days = [(date(1992, 1, 1) + timedelta(days=number)).isoformat() for number in range(2530)]
    for number in range(count):
        day, total_cents = chance.below(2406), 0
        lines: list[dict[str, Any]] = []
        for _ in range(1 + chance.below(7)):
            quantity, shipped = 1 + chance.below(50), days[day + 1 + chance.below(121)]
            cents = quantity * (90_000 + chance.below(120_000))
            total_cents += cents
            lines.append(
                {
                    "quantity": quantity,
                    "extendedprice": amount(cents),
                    "discount": amount(chance.below(11)),
                    "returnflag": "N" if shipped > "1995-06-17" else "RA"[chance.below(2)],
                    "shipdate": shipped,
                    "shipmode": MODES[chance.below(len(MODES))],
                }
            )
        yield {
            "orderkey": number,
            "custkey": chance.below(count // 10),
            "orderstatus": "F" if day < 1200 else "P" if day < 1263 else "O",
            "totalprice": amount(total_cents),
            "orderdate": days[day],
            "orderpriority": PRIORITIES[chance.below(len(PRIORITIES))],
            "comment": phrase(number, 6),
            "lines": lines,
        }


@dataclass(frozen=True)
class Dataset:
    generate: Callable[[int], Iterator[dict[str, Any]]]
    types: dict[str, str]
    """The columns in DuckDB."""


DATASETS = {
    "hits": Dataset(
        hits,
        {
            **dict.fromkeys(("WatchID", "UserID"), "BIGINT"),
            **dict.fromkeys(("CounterID", "ClientIP", "RegionID"), "INTEGER"),
            **dict.fromkeys(("IsRefresh", "DontCountHits", "ResolutionWidth"), "SMALLINT"),
            **dict.fromkeys(("SearchEngineID", "AdvEngineID"), "SMALLINT"),
            **dict.fromkeys(("URL", "Title", "SearchPhrase"), "VARCHAR"),
            "EventTime": "TIMESTAMP",
            "EventDate": "DATE",
        },
    ),
    "bluesky": Dataset(
        bluesky,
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
        orders,
        {
            **dict.fromkeys(("orderkey", "custkey"), "BIGINT"),
            **dict.fromkeys(("orderstatus", "orderpriority", "comment"), "VARCHAR"),
            "totalprice": "DECIMAL(15, 2)",
            "orderdate": "DATE",
            "lines": "STRUCT(quantity INTEGER, extendedprice DECIMAL(15, 2), "
            "discount DECIMAL(15, 2), returnflag VARCHAR, shipdate DATE, shipmode VARCHAR)[]",
        },
    ),
}
