"""`skip`, slices and the length of a query, also as Django uses them."""

import asyncio
from collections.abc import Iterable
from typing import Any
from unittest.mock import Mock

import pytest

import blockdb
from blockdb import aio


@pytest.fixture
def numbers(db: blockdb.Database) -> blockdb.Collection:
    numbers = db.create_collection("numbers")
    numbers.insert_many({"n": n} for n in range(25))
    return numbers


def values(records: Iterable[blockdb.Record]) -> list[int]:
    return [record["n"] for record in records]


def watch_calls(collection: Any) -> list[str]:
    """Returns a list that gets a name for each query and each count that the engine runs."""
    native = collection._native
    calls: list[str] = []

    def count(*arguments: object) -> object:
        calls.append("count")
        return native.count(*arguments)

    def find(*arguments: object) -> Mock:
        def pages(limit: int | None) -> object:
            calls.append("query")
            return native.find(*arguments).pages(limit)

        return Mock(pages=pages)

    collection._native = Mock(count=count, find=find)
    return calls


def test_a_slice_has_the_records_of_the_slice_of_a_list(
    db: blockdb.Database, numbers: blockdb.Collection
) -> None:
    with db.transaction() as tx:
        for limit in (None, 10):
            expected = list(range(25))[3:][:limit]
            for query in (
                numbers.find(sort="n", skip=3, limit=limit),
                tx[numbers].find(sort="n", skip=3, limit=limit),
            ):
                for part in (slice(None), slice(2, 5), slice(8, 99), slice(5, 2), slice(30, None)):
                    assert values(query[part]) == expected[part]
                    assert values(query[part][1:]) == expected[part][1:]
                    assert len(query[part]) == len(expected[part])
                    assert bool(query[part]) == bool(expected[part])
                assert query[4]["n"] == query[2:6][2]["n"] == 7
    with pytest.raises(IndexError):
        numbers.find()[25]
    for part in (slice(-3, None), slice(0, 9, 2)):
        with pytest.raises(blockdb.InvalidArgument):
            numbers.find()[part]


def test_a_slice_counts_its_own_records(numbers: blockdb.Collection) -> None:
    query = numbers.find(sort="n", skip=3, limit=10)
    assert [it.count() for it in (query, query[:4], query[8:], query[30:])] == [25, 4, 2, 0]
    assert (numbers.find()[20:].count(), numbers.find()[20:99].count()) == (5, 5)


def test_the_length_is_never_out_of_date(numbers: blockdb.Collection) -> None:
    query, scan = numbers.find(), numbers.scan()
    assert (len(query), len(scan)) == (25, 25)
    numbers.insert({"n": 25})
    assert (len(query), len(list(query)), len(scan), len(list(scan))) == (26, 26, 26, 26)


def test_list_runs_a_query_once(numbers: blockdb.Collection) -> None:
    calls = watch_calls(numbers)
    assert values(list(numbers.find(sort="n"))) == list(range(25))
    assert calls == ["query"]


def test_a_page_of_django_needs_one_count_and_one_query(numbers: blockdb.Collection) -> None:
    paginator = pytest.importorskip("django.core.paginator")
    template = pytest.importorskip("django.template")

    def render(text: str, records: object) -> object:
        context = template.Context({"records": records}, use_l10n=False)
        return template.Engine().from_string(text).render(context)

    length = "{% if records %}{{ records|length }}{% else %}none{% endif %}"
    assert (render(length, numbers.find()), render(length, numbers.find({"n": -1}))) == (
        "25",
        "none",
    )
    calls = watch_calls(numbers)
    page = paginator.Paginator(numbers.find(sort="n"), 10).page(3)
    loop = "{% for record in records %} {{ record.n }}{% endfor %}"
    assert render(length + loop, page) == "5 20 21 22 23 24"
    assert calls == ["count", "query"]


def test_an_awaited_query_has_slices_but_no_length() -> None:
    async def run() -> None:
        async with aio.open(":memory:") as db:
            numbers = await db.create_collection("numbers")
            await numbers.insert_many({"n": n} for n in range(9))
            assert values(await numbers.find(sort="n", skip=2)[1:3].all()) == [3, 4]
            assert await numbers.find()[7:20].count() == 2
            async with db.transaction() as tx:
                assert values(await tx[numbers].find(sort="n")[7:].all()) == [7, 8]
            with pytest.raises(blockdb.Unsupported, match="await records.all"):
                bool(numbers.find())

    asyncio.run(run())
