"""Documents as objects of the caller's classes: pydantic models, dataclasses and TypedDicts.

`db.collection("events", Event)` returns such objects and accepts them. pydantic is not required.

| module | job |
|---|---|
| `conversion` | converts objects and values to what a document stores |
| `building` | converts a document to an object |
| `changes` | limits a difference to the fields that a model shows |
| `declared` | limits a record that the model cannot read to the declared fields |
| `merging` | prepares the change of an object for the engine's three-way merge |
| `naming` | knows the stored names and the types of a model's fields |
| `pairing` | finds the items of a list in its stored form |
| `view` | has the fields that a record with a model shows |
| `writing` | decides what a write stores, and refuses one that would lose a value |

The native part calls the names of this module.
"""

from blockdb.models.building import build, is_same_model, reader
from blockdb.models.building import validate as _validate  # Pickled records have this name.
from blockdb.models.conversion import fields
from blockdb.models.view import View
from blockdb.models.writing import before_update, edited, refuse_lost, validated, whole

__all__ = [
    "View",
    "_validate",
    "before_update",
    "build",
    "edited",
    "fields",
    "is_same_model",
    "reader",
    "refuse_lost",
    "validated",
    "whole",
]
