"""The groups of `aggregate`, and the values of each group."""

from collections.abc import Mapping, Sequence
from datetime import datetime, tzinfo
from typing import Any, Literal, TypedDict

from blockdb._zones import zone_name
from blockdb.filters import Filter


class Groups(TypedDict, total=False):
    """The groups of `aggregate`. Fields are one name or a list of names."""

    by: str | Sequence[str]
    """Fields. Records with equal values in all of them form a group."""
    per: Literal["minute", "hour", "day", "week", "month", "year"] | None
    """Also form a group for each period of time."""
    time: str | None
    """The field with the time for `per` (default: the collection's event time, or else `$time`)."""
    time_zone: str | tzinfo | None
    """The time zone in which periods begin, such as `Europe/Zurich` (default: the zone of the
    collection's event time, or else `UTC`)."""
    sum: str | Sequence[str]
    min: str | Sequence[str]
    max: str | Sequence[str]
    avg: str | Sequence[str]
    distinct: str | Sequence[str]
    """Fields whose different values are counted."""
    sort: str | Sequence[str]
    """Values of the result to sort by, such as `-count`, `by.user` or `sum.amount_cents`."""
    limit: int | None
    """The maximum number of groups."""
    as_of: datetime | str | None
    """Use the records of this time instead of the newest ones."""
    as_of_seq: int | None
    """Use the records up to this sequence number."""
    all_revisions: bool
    """Use all revisions of each key, not only the newest one."""


SINGLE = {"per", "time", "time_zone", "limit", "as_of", "as_of_seq"}


def described(filter: Filter | None, groups: Mapping[str, Any]) -> dict[str, Any]:
    """The description of the groups for the engine, which rejects names that it does not know."""
    query: dict[str, Any] = {"filter": filter or {}}
    for name, value in groups.items():
        query[name] = [value] if isinstance(value, str) and name not in SINGLE else value
    if isinstance(query.get("as_of"), datetime):
        query["as_of"] = query["as_of"].isoformat()
    if "time_zone" in query:
        query["time_zone"] = zone_name(query["time_zone"])
    return query
