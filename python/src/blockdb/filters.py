"""The types of filters, for type checkers. They refuse a misspelt operator."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any, TypedDict

from blockdb._types import Key

type Scalar = Key | bool | int | float | bytes | datetime | Decimal | None
"""A value that is neither an array nor an object."""

Operators = TypedDict(
    "Operators",
    {
        "$eq": Any,
        "$ne": Any,
        "$gt": Scalar,
        "$gte": Scalar,
        "$lt": Scalar,
        "$lte": Scalar,
        "$in": Sequence[Any],
        "$nin": Sequence[Any],
        "$exists": bool,
        "$prefix": str,
        "$contains": str,
        "$icontains": str,
        "$regex": str,
        "$cidr": Key | Sequence[Key],
        "$words": str,
        "$elemMatch": "Operators | Filter",
        "$not": "Operators",
    },
    total=False,
)
"""The conditions on one field. To compare the field with a dict, use `$eq`."""

Negation = TypedDict("Negation", {"$not": "Filter"})
"""A filter that matches if another one does not. Use `$and` to add further conditions."""

type Filter = Mapping[str, Scalar | Operators | Sequence[Scalar | Filter]] | Negation
"""The conditions of a query, by the paths of their fields. A `dict[str, Any]` is one too."""
