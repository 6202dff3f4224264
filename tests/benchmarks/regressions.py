"""Compares the figures that two builds of one benchmark program print.

    python tests/benchmarks/regressions.py "EARLIER/proofs" "LATER/proofs" --rounds 5

Each command must print Markdown tables, as all programs of this folder do. The commands take turns,
and the one that runs first changes in each round, so that a machine that gets slower or faster
affects both alike. The result has the medians of each cell that both print, and their ratio.

To see how much of a difference is noise, give the same command twice.
"""

import argparse
import re
import shlex
import statistics
import subprocess
from collections.abc import Iterator
from typing import NamedTuple

# A cell such as "6,241", "0.96 (0.88 to 0.99)" or "4.9 ±1 %" counts with its first number.
LEADING_NUMBER = re.compile(r"\d[\d,]*(?:\.\d+)?(?= |$)")


class CellName(NamedTuple):
    """Identifies a figure in the output of a program."""

    table: int
    row: str
    column: str


def parse_tables(output: str) -> Iterator[list[list[str]]]:
    """Yields each Markdown table as rows of cells, with the header first."""
    for table in re.findall(r"(?:^\|.*\n?)+", output, re.MULTILINE):
        lines = [line for line in table.splitlines() if not line.startswith("|---")]
        yield [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]


def parse_figures(output: str) -> dict[CellName, float]:
    """Returns the figures of all tables. The cells before a row's first figure name the row."""
    figures: dict[CellName, float] = {}
    for table_index, (header, *rows) in enumerate(parse_tables(output)):
        for row in rows:
            # The first cell is always a name, also if it begins with a number.
            numbers = [None, *(LEADING_NUMBER.match(cell) for cell in row[1:])]
            name_length = next((i for i, number in enumerate(numbers) if number), len(row))
            row_name = ", ".join(row[:name_length])
            for column, number in zip(header, numbers, strict=True):
                if number:
                    name = CellName(table_index, row_name, column)
                    figures[name] = float(number[0].replace(",", ""))
    return figures


def measure(command: str) -> dict[CellName, float]:
    process = subprocess.run(shlex.split(command), check=True, stdout=subprocess.PIPE, text=True)
    figures = parse_figures(process.stdout)
    if not figures:
        raise SystemExit(f"{command} has printed no table with figures")
    return figures


def format_row(name: CellName, earlier: list[float], later: list[float]) -> str:
    earlier_median = statistics.median(earlier)
    later_median = statistics.median(later)
    ratio = ""
    if all(earlier):
        ratios = [new / old for old, new in zip(earlier, later, strict=True)]
        ratio = f"{later_median / earlier_median:.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    medians = f"{earlier_median:,.10g} | {later_median:,.10g}"
    return f"| {name.row} | {name.column} | {medians} | {ratio} |"


def main() -> None:
    parser = argparse.ArgumentParser(description="Compares the figures of two builds.")
    parser.add_argument("earlier", help="the command that measures the earlier build")
    parser.add_argument("later", help="the command that measures the later build")
    parser.add_argument("--rounds", type=int, default=5, help="runs of each command")
    options = parser.parse_args()

    earlier_runs: list[dict[CellName, float]] = []
    later_runs: list[dict[CellName, float]] = []
    turns = [(options.earlier, earlier_runs), (options.later, later_runs)]
    for _ in range(options.rounds):
        for command, runs in turns:
            runs.append(measure(command))
        turns.reverse()

    print("| row | column | earlier | later | later / earlier, and its range |")
    print("|---|---|---:|---:|---:|")
    all_runs = earlier_runs + later_runs
    for name in dict.fromkeys(name for run in all_runs for name in run):
        if all(name in run for run in all_runs):
            earlier = [run[name] for run in earlier_runs]
            later = [run[name] for run in later_runs]
            print(format_row(name, earlier, later))
        else:
            print(f"| {name.row} | {name.column} | | | missing in some runs |")


if __name__ == "__main__":
    main()
