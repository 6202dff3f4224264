"""Items of feeds in which a test expects only records."""

from collections.abc import Iterable

from blockdb import Record, Removal


def record_of[D](item: Record[D] | Removal | None) -> Record[D]:
    assert isinstance(item, Record), item
    return item


def records_in[D](items: Iterable[Record[D] | Removal | None]) -> list[Record[D]]:
    return [record_of(item) for item in items]
