"""A handler that stores the lines of Python's `logging` in a collection.

>>> import logging
>>> from blockdb.logging import Handler
>>> log, handler = logging.Logger("shop"), Handler(db)
>>> log.addHandler(handler)
>>> log.warning("order %s is late", "o-1", extra={"days": 3})
>>> handler.close()
>>> db["logs"].find_one({"days": 3})["message"]
'order o-1 is late'

The calling thread converts a line to a document (`_lines`, `_values`) and adds it to a buffer.
A native thread writes the buffer to the database (`bindings/logs` of the sources).
"""

from blockdb.logging._handler import Handler
from blockdb.logging._values import to_document

__all__ = ["Handler", "to_document"]
