"""Records who changed a row, for Django applications whose PostgreSQL `blockdb follow` reads.

Add `"blockdb.django.WhoMiddleware"` to `MIDDLEWARE`. Outside requests, use `acting_as`.
Connections to other databases than PostgreSQL are not changed.
"""

import copy
import inspect
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from django.apps import apps
from django.conf import settings
from django.core.signals import request_started
from django.db import connections
from django.db.backends.signals import connection_created
from django.db.models.signals import post_init, post_save
from django.http import HttpRequest
from django.urls import Resolver404, resolve

from . import _who

__all__ = ["WhoMiddleware", "acting_as"]


@contextmanager
def acting_as(user: object, request: object = None) -> Iterator[None]:
    """Names the user and the request of the changes in the block, as in a job or a command.

    Both are stored as text. `user` can be a function, which is called before each write.
    """
    _attach_all()
    with _who.acting_as(user, request):
        yield


class WhoMiddleware:
    """Names the user and the request of all changes that a request makes.

    A subclass can replace `user` and `request`.
    """

    sync_capable = True
    async_capable = True

    def __init__(self, get_response: Callable[[HttpRequest], Any]) -> None:
        self._get_response = get_response
        self._is_async = inspect.iscoroutinefunction(get_response)
        if self._is_async:
            inspect.markcoroutinefunction(self)
        if apps.is_installed("django.contrib.auth"):
            for signal in (post_init, post_save):
                signal.connect(_remember_loaded_name, sender=settings.AUTH_USER_MODEL)

    def user(self, request: HttpRequest) -> object:
        """The name of the user, or None. It is read before each write, so a view can sign in.

        A form can change the name in `request.user`, even if the form is invalid. So the name with
        which a user has signed in holds for the whole request.
        """
        user = getattr(request, "user", None)
        if user is None or not user.is_authenticated:
            return None
        key = getattr(user, "pk", None)
        if key is None:
            return _name_at_sign_in(user)
        first_names = vars(request).setdefault("_blockdb_first_names", {})
        if key not in first_names:
            first_names[key] = _name_at_sign_in(user)
        return first_names[key]

    def request(self, request: HttpRequest) -> object:
        """The method and the pattern of the route. The path itself can hold secrets."""
        try:
            route = resolve(request.path_info, getattr(request, "urlconf", None)).route
        except Resolver404:
            return request.method
        return f"{request.method} /{route}"

    def __call__(self, request: HttpRequest) -> Any:
        described = self.request(request)

        def scope() -> AbstractContextManager[None]:
            return _who.acting_as(lambda: self.user(request), described)

        async def respond() -> Any:
            with scope():
                return _extend(scope, await self._get_response(request))

        if self._is_async:
            return respond()
        with scope():
            return _extend(scope, self._get_response(request))


def _remember_loaded_name(instance: Any, **_: object) -> None:
    """Keeps the name of a stored user, because a form can replace it before the first write."""
    # To read a deferred field would cost a query.
    loaded = vars(instance)
    field = getattr(instance, "USERNAME_FIELD", None)
    if field in loaded and loaded.get(instance._meta.pk.attname) is not None:
        instance._blockdb_loaded_name = loaded[field]


def _name_at_sign_in(user: Any) -> object:
    if loaded_name := getattr(user, "_blockdb_loaded_name", None):
        user = copy.copy(user)
        setattr(user, user.USERNAME_FIELD, loaded_name)
    # Users that are built from a token may have only an id.
    name = user.get_username() if hasattr(user, "get_username") else None
    return name or getattr(user, "pk", user)


def _extend(scope: Callable[[], AbstractContextManager[None]], response: Any) -> Any:
    """Applies `scope` to the content of a streaming response, which runs after the middleware."""
    # To replace the content of a file would prevent the server from sending it directly.
    if not response.streaming or getattr(response, "file_to_stream", None) is not None:
        return response
    content = response.streaming_content

    def parts() -> Iterator[bytes]:
        while True:
            with scope():
                part = next(content, None)
            if part is None:
                return
            yield part

    async def async_parts() -> AsyncIterator[bytes]:
        while True:
            with scope():
                part = await anext(content, None)
            if part is None:
                return
            yield part

    response.streaming_content = async_parts() if inspect.isasyncgen(content) else parts()
    return response


class _Wrapper(_who.Announcer):
    """One of the `execute_wrappers` of a connection."""

    def __call__(
        self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any
    ) -> Any:
        database = context["connection"]
        driver = database.connection
        if driver is None or driver.closed or database.needs_rollback:
            # Django has its own errors for these states.
            return execute(sql, params, many, context)
        with database.wrap_database_errors:
            return self.run(driver, driver, sql, lambda: execute(sql, params, many, context))


def _attach(connection: Any, **_: object) -> None:
    wrappers = connection.execute_wrappers
    if connection.vendor == "postgresql" and not any(isinstance(it, _Wrapper) for it in wrappers):
        # `connection.execute_wrapper()` removes the last wrapper when its block ends.
        wrappers.insert(0, _Wrapper())


def _attach_all(**_: object) -> None:
    """Covers the connections that this thread has opened before this module was imported."""
    for connection in connections.all(initialized_only=True):
        _attach(connection)


connection_created.connect(_attach)
request_started.connect(_attach_all)
