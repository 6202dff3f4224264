"""The job of docs/guides/other-languages.md, through nginx, with clients that are generated here.

Go needs `BLOCKDB_FULL=1`, because its generators take minutes to compile.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from proxied import ROOT, Proxied, need

GUIDE = (ROOT / "docs/guides/other-languages.md").read_text()
OUTPUT = GUIDE[GUIDE.index("inserted o-1") :].split("```")[0]
PACKAGES = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).absolute() / "generators"


def run(folder: Path, *command: str | Path, **variables: str) -> str:
    """Runs a command, and returns its output."""
    environment = {**os.environ, **variables}
    done = subprocess.run(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True)
    assert done.returncode == 0, done.stdout
    return done.stdout


def copy_example(language: str, folder: Path) -> None:
    generated = shutil.ignore_patterns("target", "rest", "blockdb")
    shutil.copytree(ROOT / "examples" / language, folder, ignore=generated, dirs_exist_ok=True)


@pytest.mark.parametrize("library", ["okhttp-gson", "native", "grpc"])
def test_java(proxied: Proxied, tmp_path: Path, library: str) -> None:
    need("mvn")
    copy_example("java", tmp_path)
    shutil.copy(Path(__file__).with_name("Operations.java"), tmp_path / "http/src")
    store = ["-keystore", "trusted.p12", "-storepass", "public"]
    run(tmp_path, "keytool", "-importcert", "-noprompt", "-file", proxied.authority, *store)
    # These runs are too short for the optimising compiler of the JVM to pay off.
    quick = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
    trust = "-Djavax.net.ssl.trustStore=../trusted.p12 -Djavax.net.ssl.trustStorePassword=public"
    main = "Orders" if library == "grpc" else "Operations"
    java = f"{quick} {trust} -Djava.io.tmpdir=. -cp %classpath {main} {proxied.url} java-{library}"
    output = run(
        tmp_path / ("grpc" if library == "grpc" else "http"),
        *["mvn", "--batch-mode", "--quiet", "compile", "exec:exec", "-Dexec.executable=java"],
        f"-Dexec.args={java}",
        f"-Dlibrary={library}",
        f"-Dblockdb.sources={ROOT}",
        f"-Dmaven.repo.local={PACKAGES / 'maven'}",
        MAVEN_OPTS=f"{os.environ.get('MAVEN_OPTS', '')} {quick}",
        BLOCKDB_TOKEN=proxied.token,
        BLOCKDB_TOKEN_FOR_ALL=proxied.new_token(library, "writer", "operator", "auditor", "admin"),
    )
    assert OUTPUT in output


@pytest.mark.skipif(
    os.environ.get("BLOCKDB_FULL") != "1", reason="the Go clients need BLOCKDB_FULL=1"
)
def test_go(proxied: Proxied, tmp_path: Path) -> None:
    need("go")
    copy_example("go", tmp_path)
    variables = {
        "BLOCKDB_SOURCES": str(ROOT),
        "BLOCKDB_TOKEN": proxied.token,
        # Without optimisation and inlining, the programs compile faster.
        "GOFLAGS": "'-gcflags=all=-N -l'",
        "PROTOC": f"{sys.executable} -m grpc_tools.protoc",
    }
    assert run(tmp_path, "gofmt", "-l", ".") == ""
    run(tmp_path, "sh", "generate.sh", **variables)
    run(tmp_path, "go", "build", "-o", "bin/", "./http", "./grpc", **variables)
    variables["SSL_CERT_FILE"] = str(proxied.authority)
    for protocol in "http", "grpc":
        assert (
            run(tmp_path, f"bin/{protocol}", proxied.url, f"go-{protocol}", **variables) == OUTPUT
        )
