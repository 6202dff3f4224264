"""Gives a second import of the package the modules of the first one.

Reloaders and test runners delete entries of `sys.modules`, and import the package again. The native
part is loaded only once, and keeps using the first modules. With a second set of them, `except
blockdb.NotFound` would catch nothing, and transactions would not be repeated after conflicts.
"""

import sys
from types import ModuleType


def reinstate(module: ModuleType) -> None:
    """Puts `module` and its imported submodules back into `sys.modules`."""
    sys.modules[module.__name__] = module
    for name, member in list(vars(module).items()):
        if isinstance(member, ModuleType) and member.__name__ == f"{module.__name__}.{name}":
            reinstate(member)
