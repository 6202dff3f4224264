"""The settings of collections."""

from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from blockdb._native import mapping
from blockdb.models.naming import stored_path

_FIELD_SETTINGS = ("key_field", "ended_field", "time_field")


class Settings(TypedDict, total=False):
    """Settings of a collection. `None` restores a default."""

    revisions: bool
    """Whether `put` may append further revisions of a key (default: no)."""
    key_field: str | None
    """The field from which the key is taken if a document is inserted without one."""
    block_records: int | None
    """Number of records after which a block is sealed (default 1,024)."""
    seal_interval_ms: int | None
    """Time in milliseconds after which a record is sealed (default 1,000; 0 disables this)."""
    compression: Literal["lz4", "none"] | None
    flush_bytes: int | None
    flush_interval_ms: int | None
    description: str | None
    """A description for users."""
    retain_min_days: int
    """Days for which nobody can erase a record (default 0). The number can only be raised."""
    retain_max_days: int | None
    """Days after which records are erased by themselves (default 0, which means never)."""
    personal_keys: bool
    """Whether `erase` removes keys too (default: no). Only for new collections."""
    ended_field: str | None
    """The field that marks ended records. Scans, queries and counts leave them out."""
    time_field: str | None
    """The field that says when an event happened. Queries read its values as times."""
    time_format: str | None
    """The notation of these times, such as `"%d.%m.%Y"`, if it is not ISO 8601."""
    time_zone: str | None
    """The zone of those times that have no offset (default: UTC)."""
    columns: str | None
    """Fields that always have columns, such as `"action,user"`. A leading `-` forbids a field, and
    `-*` all others."""
    provable: bool
    """Whether it can prove that an answer is complete (default: no)."""
    confirm: bool
    """Not stored. Confirms a change that erases records at once, hides held records, or sets a
    minimum of more than ten years."""


def stored_settings(model: type[Any] | None, settings: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns settings for the engine, with the names under which the model stores its fields."""
    stored = dict(settings)
    for name in _FIELD_SETTINGS:
        if isinstance(stored.get(name), str):
            stored[name] = stored_path(model, stored[name])
    return mapping("settings", stored)
