"""Time zones as options. The engine takes their names."""

from datetime import UTC, tzinfo
from typing import Any

from blockdb.errors import InvalidArgument


def zone_name(zone: Any) -> Any:
    """Returns the name of a `tzinfo`. The engine checks all other values."""
    if not isinstance(zone, tzinfo):
        return zone
    name = "UTC" if zone == UTC else getattr(zone, "key", None)
    if not isinstance(name, str):
        raise InvalidArgument(
            f"time_zone has no name, got {zone!r}; "
            'use a name such as "Europe/Zurich", a ZoneInfo or timezone.utc'
        )
    return name
