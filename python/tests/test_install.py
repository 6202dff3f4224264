"""pip reads the `pyproject.toml` in the root if it installs the package from a git address."""

import tomllib
from typing import Any

from conftest import CHECKOUT


def settings(path: str) -> dict[str, Any]:
    return tomllib.loads((CHECKOUT / path).read_text(encoding="utf-8"))


def test_a_package_from_a_git_address_is_the_published_one() -> None:
    root, published = settings("pyproject.toml"), settings("python/pyproject.toml")
    assert root["build-system"] == published["build-system"]
    assert root["project"] == {**published["project"], "readme": "python/README.md"}
    assert root["tool"]["maturin"] == {
        **published["tool"]["maturin"],
        "manifest-path": "bindings/python/Cargo.toml",
        "python-source": "python/src",
    }
