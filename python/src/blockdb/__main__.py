"""Runs the command `blockdb`, for example `python -m blockdb serve`. Wheels contain the program."""

import os
import subprocess
import sys
from pathlib import Path
lazy from importlib import metadata  # The import is slow, and only `sql` needs it.


def _add_sql_to_path() -> None:
    """Lets the command find the program of the extra `sql`, also in an inactive environment."""
    try:
        files = metadata.files("blockdb-sql") or []
    except metadata.PackageNotFoundError:
        return  # The command searches PATH, and reports how to install the program.
    for file in files:
        if file.stem == "blockdb-sql":
            folder = Path(str(file.locate())).resolve().parent
            os.environ["PATH"] = os.pathsep.join([str(folder), *os.get_exec_path()])


def main() -> None:
    """Replaces this process by the command, with the same arguments."""
    program = Path(__file__).with_name("command") / f"blockdb{'.exe' * (os.name == 'nt')}"
    if not program.exists():
        sys.exit(
            f"blockdb: the command is missing: {program}; only wheels contain it. Install one, or "
            "build the command from BlockDB's source: cargo build --release -p blockdb-cli"
        )
    if "sql" in sys.argv[1:]:
        _add_sql_to_path()
    arguments = [str(program), *sys.argv[1:]]
    if os.name == "nt":
        sys.exit(subprocess.run(arguments, check=False).returncode)
    os.execv(program, arguments)


if __name__ == "__main__":
    main()
