"""Django and SQLAlchemy name the author of each change in the stream of a real PostgreSQL."""

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator, Iterator
from typing import Any

import django
import pytest
import sqlalchemy
from conftest import CHECKOUT, Server, command
from django.conf import settings
from django.db import IntegrityError, connection, connections, models, transaction
from django.forms import modelform_factory
from django.http import HttpResponse, StreamingHttpResponse
from django.test import AsyncClient, Client
from django.urls import path
from feed_items import records_in
from postgres import Postgres, running
from sqlalchemy import orm, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from waiting import (
    wait_until,
    wait_until_async,
)

import blockdb
import blockdb.django
from blockdb.sqlalchemy import acting_as, track

GUIDE = (CHECKOUT / "docs/guides/who.md").read_text()
EXAMPLES = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
SCHEMA = """
CREATE TABLE orders (id serial PRIMARY KEY, note text UNIQUE DEFERRABLE INITIALLY DEFERRED);
ALTER TABLE orders REPLICA IDENTITY FULL;
CREATE FUNCTION place(text) RETURNS int AS 'INSERT INTO orders (note) VALUES ($1) RETURNING id'
    LANGUAGE sql;
"""
INSERT = "INSERT INTO orders (note) VALUES "

urlpatterns: list[Any] = []


@pytest.fixture(scope="module")
def started() -> Iterator[Postgres]:
    with running() as postgres:
        postgres.psql(SCHEMA)
        postgres.psql("SELECT pg_create_logical_replication_slot('tests', 'test_decoding')")
        yield postgres


@pytest.fixture
def postgres(started: Postgres) -> Postgres:
    started.psql("TRUNCATE orders")
    started.authors()
    return started


@pytest.fixture(scope="module")
def site(started: Postgres) -> Iterator[Any]:
    """Configures Django with the middleware of the guide, and returns the model of `orders`."""
    guide: dict[str, Any] = {}
    exec(EXAMPLES[0], guide)
    database = {"NAME": "postgres", "USER": "postgres", "HOST": "127.0.0.1", "PORT": started.port}
    settings.configure(
        DATABASES={
            "default": {"ENGINE": "django.db.backends.postgresql", **database},
            "other": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"},
        },
        INSTALLED_APPS=[f"django.contrib.{app}" for app in ("auth", "contenttypes", "sessions")],
        MIDDLEWARE=guide["MIDDLEWARE"],
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
        ALLOWED_HOSTS=["testserver"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="for tests",
    )
    django.setup()
    from django.contrib.auth import login
    from django.contrib.auth.models import User
    from django.core.management import call_command
    from rest_framework.decorators import api_view

    call_command("migrate", verbosity=0)
    for name in ("ada", "bo"):
        User.objects.create_user(name, password="p")
    meta = type("Meta", (), {"app_label": "shop", "db_table": "orders"})
    fields = {"id": models.AutoField(primary_key=True), "note": models.TextField()}
    order: Any = type("Order", (models.Model,), {"__module__": __name__, "Meta": meta, **fields})

    def plain(request: Any, note: str) -> Any:
        order.objects.create(note=note)
        return HttpResponse(status=200 if note != "fail" else 1 // 0)

    arrived: list[str] = []

    async def waiting(request: Any, note: str) -> Any:
        arrived.append(note)
        await wait_until_async("two requests run at the same time", lambda: len(arrived) >= 2)
        await order.objects.acreate(note=note)

        async def parts() -> AsyncIterator[str]:
            yield (await order.objects.acreate(note=f"{note} part")).note

        return StreamingHttpResponse(parts())

    def streaming(request: Any, note: str) -> Any:
        return StreamingHttpResponse(order.objects.create(note=it).note for it in [note])

    def profile(request: Any, note: str) -> Any:
        form = modelform_factory(User, fields=["username"])(request.POST, instance=request.user)
        assert not form.is_valid()
        order.objects.create(note=note)
        login(request, User.objects.get(username="bo"))
        order.objects.create(note=f"{note} after login")
        return HttpResponse()

    views = {
        "profile": profile,
        "plain": plain,
        "async": waiting,
        "stream": streaming,
        "api": api_view(["POST"])(plain),
    }
    urlpatterns.extend(path(f"{name}/<note>", view) for name, view in views.items())
    yield order
    connections.close_all()


def logged_in(client: Any, name: str) -> Any:
    assert client.login(username=name, password="p")
    return client


def test_each_request_names_its_own_user_on_a_shared_connection(
    postgres: Postgres, site: Any
) -> None:
    ada = logged_in(Client(raise_request_exception=False), "ada")
    ada.post("/plain/session")
    assert ada.post("/plain/fail").status_code == 500
    site.objects.create(note="outside")
    Client().post("/plain/anonymous")
    # Django REST framework finds this user inside the view.
    Client().post("/api/late", headers={"Authorization": "Basic Ym86cA=="})
    assert list(ada.post("/stream/part")) == [b"part"]
    assert dict(postgres.authors()) == {
        **{"session": "ada", "fail": "ada", "part": "ada", "late": "bo"},
        **{"outside": None, "anonymous": None},
    }
    ada.post("/plain/é'%25?token=secret")
    assert postgres.authors("request") == [("é''%", "POST /plain/<note>")]


def test_a_refused_form_does_not_change_the_author_but_a_login_does(
    postgres: Postgres, site: Any
) -> None:
    logged_in(Client(), "ada").post("/profile/attempt", {"username": "bo"})
    assert postgres.authors() == [("attempt", "ada"), ("attempt after login", "bo")]


def test_concurrent_async_views_keep_their_users(postgres: Postgres, site: Any) -> None:
    clients = {name: logged_in(AsyncClient(), name) for name in ("ada", "bo")}

    async def visit(name: str) -> None:
        response = await clients[name].post(f"/async/{name}")
        assert [part async for part in response] == [f"{name} part".encode()]

    async def both() -> None:
        await asyncio.gather(*map(visit, clients))

    asyncio.run(both())
    assert dict(postgres.authors()) == {
        "ada": "ada",
        "ada part": "ada",
        "bo": "bo",
        "bo part": "bo",
    }


def test_django_names_the_user_of_bulk_changes_and_raw_sql_in_autocommit_mode(
    postgres: Postgres, site: Any
) -> None:
    with blockdb.django.acting_as("job"), connection.cursor() as cursor:
        site.objects.bulk_create([site(note="a"), site(note="b")])
        assert site.objects.filter(note="a").update(note="c") == 1
        site.objects.filter(note="b").delete()
        cursor.executemany(INSERT + "(%s)", [("d",), ("e",)])
        cursor.execute(f"/* ; */ WITH new AS ({INSERT} ('f') RETURNING note) SELECT * FROM new")
        assert cursor.fetchall() == [("f",)]
        cursor.execute("SELECT 'it''s'; -- '\n" + INSERT + "('g')")
        cursor.execute("SELECT place(%s)", ["h"])
        cursor.execute("SELECT * FROM \"place\"('i')")
        # The constraint is checked at the commit.
        with pytest.raises(IntegrityError):
            site.objects.create(note="c")
        with pytest.raises(IntegrityError):
            cursor.execute("UPDATE orders SET id = NULL")
        site.objects.create(note="j")
        cursor.execute("VALUES (place('v'))")
        assert postgres.authors() == [(note, "job") for note in "abcbdefghijv"]

        # These would fail or end differently inside another transaction.
        cursor.execute("VACUUM orders")
        cursor.execute("DO $$ BEGIN COMMIT; END $$")
        for sql in ("BEGIN", INSERT + "('never')", "ROLLBACK"):
            cursor.execute(sql)
        connections["other"].cursor().execute("CREATE TABLE t (a)").execute("DELETE FROM t")
        assert site.objects.count() == 9
        with transaction.atomic():
            assert site.objects.filter(note="UPDATE").count() == 0
            cursor.execute("SELECT pg_current_xact_id_if_assigned()")
            assert cursor.fetchone() == (None,), "a read has sent a message"
    assert postgres.authors() == []


def test_django_follows_savepoints_and_changes_of_the_user(postgres: Postgres, site: Any) -> None:
    with transaction.atomic():
        with blockdb.django.acting_as("ada"):
            with pytest.raises(IntegrityError), transaction.atomic():
                site.objects.create(id=1, note="never")
                site.objects.create(id=1, note="never")
            site.objects.create(note="a")
            with blockdb.django.acting_as("b" * 9999):
                site.objects.create(note="b")
        with transaction.atomic():
            site.objects.create(note="never")
            transaction.set_rollback(True)
        connection.cursor().execute("SELECT 1, place('hidden')")
        site.objects.create(note="c")
    expected = [("a", "ada"), ("b", "b" * 299 + "…"), ("hidden", None), ("c", None)]
    assert postgres.authors() == expected


class Base(orm.DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    note: orm.Mapped[str]


def url(postgres: Postgres, driver: str) -> str:
    return postgres.url.replace("://", f"+{driver}://")


@pytest.mark.parametrize("level", ["READ COMMITTED", "AUTOCOMMIT"])
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_sqlalchemy_names_the_user_and_leaves_none_in_the_pool(
    postgres: Postgres, driver: str, level: str
) -> None:
    engine = sqlalchemy.create_engine(url(postgres, driver), isolation_level=level, pool_size=1)
    track(engine)
    track(engine)
    with acting_as(lambda: "ada"), orm.Session(engine) as session:
        if level != "AUTOCOMMIT":
            with session.begin_nested() as savepoint:
                session.execute(text(INSERT + "('never')"))
                savepoint.rollback()
        session.add_all([Order(note="a"), Order(note="b")])
        session.execute(sqlalchemy.update(Order).where(Order.note == "a").values(note="c"))
        session.execute(text(INSERT + "(:note)"), [{"note": "d"}, {"note": "e"}])
        raw = session.connection().execution_options(no_parameters=True)
        raw.exec_driver_sql(INSERT + "('f')")
        session.commit()
        with pytest.raises(sqlalchemy.exc.IntegrityError):
            session.add(Order(note="c"))
            session.commit()
    with engine.begin() as later:
        later.execute(text(INSERT + "('g')"))
    engine.dispose()
    assert postgres.authors() == [*((note, "ada") for note in "abcdef"), ("g", None)]


@pytest.mark.parametrize("level", ["READ COMMITTED", "AUTOCOMMIT"])
@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_concurrent_async_sessions_keep_their_users(
    postgres: Postgres, driver: str, level: str
) -> None:
    engine = create_async_engine(
        url(postgres, driver), isolation_level=level, pool_size=2, max_overflow=0
    )
    track(engine)
    users = ["ada", "bo", None, "cy", None]

    async def work(number: int, user: str | None) -> None:
        with acting_as(user):
            async with AsyncSession(engine) as session:
                session.add(Order(note=f"{number}a"))
                await session.flush()
                notes = [{"note": f"{number}b"}, {"note": f"{number}c"}]
                await session.execute(text(INSERT + "(:note)"), notes)
                await session.commit()
                with pytest.raises(sqlalchemy.exc.IntegrityError):
                    await session.execute(text("UPDATE orders SET id = NULL"))

    async def everything() -> None:
        await asyncio.gather(*(work(number, user) for number, user in enumerate(users)))
        await engine.dispose()

    asyncio.run(everything())
    expected = {f"{number}{row}": user for number, user in enumerate(users) for row in "abc"}
    assert dict(postgres.authors()) == expected


def test_an_engine_at_the_address_of_a_freed_one_is_tracked() -> None:
    dialects: list[Any] = []
    for _ in range(200):
        engine = sqlalchemy.create_engine("postgresql+psycopg://")
        track(engine)
        track(engine)
        dialects.append(engine.dialect)
    assert {len(dialect.dispatch.do_execute) for dialect in dialects} == {1}


def test_sqlalchemy_leaves_other_databases_alone() -> None:
    engine = sqlalchemy.create_engine("sqlite://")
    track(engine)
    Base.metadata.create_all(engine)
    with acting_as("ada"), engine.begin() as sqlite:
        assert sqlite.execute(text(INSERT + "('a')")).rowcount == 1


def test_the_examples_of_the_guide_give_revisions_with_users(
    postgres: Postgres, site: Any, server: Server
) -> None:
    def wait_for(count: int) -> list[Any]:
        def has_revisions() -> bool:
            assert follower.poll() is None, "the command has ended"
            return bool(db.collections("orders")) and db["orders"].count() >= count

        wait_until(f"{count} revisions are stored", has_revisions)
        return [record.document["_change"] for record in records_in(db["orders"].changes())]

    postgres.psql(INSERT + "('old')")
    follow = [str(command()), "--db", server.url, "follow", postgres.url, "--tables", "orders"]
    with blockdb.connect(server.url) as db, subprocess.Popen(follow) as follower:
        try:
            wait_for(1)
            logged_in(Client(), "ada").post("/plain/new")
            exec(EXAMPLES[1], {"Order": site})
            names: dict[str, Any] = {"DATABASE_URL": url(postgres, "psycopg")}
            exec(EXAMPLES[2], names)
            names["engine"].dispose()
            changes = wait_for(3)
        finally:
            follower.kill()
    assert [(it["op"], it.get("user"), it.get("request")) for it in changes] == [
        ("snapshot", None, None),
        ("insert", "ada", "POST /plain/<note>"),
        ("update", "billing", "nightly run"),
        ("insert", "ada", "POST /orders"),
    ]
    (query,) = re.findall(r"^blockdb (find .*)", GUIDE, re.MULTILINE)
    found = subprocess.check_output(f"'{command()}' --db {server.url} {query}", shell=True)
    assert b"POST /plain/<note>" in found and b"nightly run" not in found
