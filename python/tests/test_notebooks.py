"""Notebooks show records and results as tables."""

from pathlib import Path

import blockdb


def test_a_result_is_a_table_with_a_row_for_each_record(events: blockdb.Collection) -> None:
    table = events.find({}, sort="$key")._repr_html_()
    assert table is not None
    assert table.count("<tr>") == 3
    for cell in ("<th>$key</th>", "<th>user</th>", "<td>e-2</td>", "<td>1200</td>"):
        assert cell in table
    assert "<td>e-1</td>" in events["e-1"]._repr_html_()


def test_a_table_is_limited_and_shows_no_markup_of_documents(events: blockdb.Collection) -> None:
    events.insert_many([(f"n-{n:03}", {"text": "<b>" + "x" * 500}) for n in range(100)])
    table = events.scan(prefix="n-")._repr_html_()
    assert table is not None
    assert table.count("<tr>") == 21 and "the first 20 records" in table
    assert "&lt;b&gt;" in table and "<b>" not in table
    assert len(table) < 5_000


def test_a_result_of_a_closed_database_is_shown_as_text(folder: Path) -> None:
    with blockdb.open(folder / "db") as db:
        shown = db["default"].find({})
    assert shown._repr_html_() is None
    assert repr(shown) == "<find in default: {}>"
