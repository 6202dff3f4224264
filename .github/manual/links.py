"""A preprocessor for mdBook, which makes the links of the manual's files work on its site.

A link that leaves the folder `docs` gets the address of the sources. That is SOURCES_URL, or else this checkout.
"""

import json
import os
import posixpath
import re
import sys
from pathlib import Path
from typing import Any

SOURCES_URL = os.environ.get("SOURCES_URL") or Path(__file__).resolve().parents[2].as_uri()

# The files that mdBook gives other names.
RENAMED_PAGES = {"docs/README.md": "docs/index.html", "docs/SUMMARY.md": "docs/toc.html"}


def site_address(page: str, link: str) -> str:
    folder = posixpath.dirname(f"docs/{page}")
    relative_path, separator, anchor = link.partition("#")
    path = posixpath.normpath(posixpath.join(folder, relative_path))
    if path in RENAMED_PAGES:
        return posixpath.relpath(RENAMED_PAGES[path], folder)
    if path.startswith("docs/"):
        return link
    return f"{SOURCES_URL}/{path}{separator}{anchor}"


def rewrite_links(items: list[Any]) -> None:
    for item in items:
        if "Chapter" in item:
            rewrite_chapter(item["Chapter"])


def rewrite_chapter(chapter: dict[str, Any]) -> None:
    chapter["content"] = re.sub(
        r"\]\(([^):#\s][^):\s]*)\)",
        lambda link: f"]({site_address(chapter['path'], link[1])})",
        chapter["content"],
    )
    rewrite_links(chapter["sub_items"])


# mdBook first asks with arguments whether its renderer is supported. Status 0 means yes.
if len(sys.argv) == 1:
    _context, book = json.load(sys.stdin)
    rewrite_links(book["items"])
    json.dump(book, sys.stdout)
