"""Django's system checks of the settings, which `migrate` and `check --database` run."""

import os
import re
from contextlib import suppress
from typing import Any

from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db.backends.base.validation import BaseDatabaseValidation

from quoit.client.place import DIRECTORY, NODES, parse
from quoit.client.sql.django.address import split

__all__ = ["DatabaseValidation"]

_WITHOUT_PORT = re.compile(r"^rediss?://(?![^/?#]*:\d+(?:[/?#]|$))[^/?#]*")


class DatabaseValidation(BaseDatabaseValidation):  # type: ignore[misc]
    """`connection.validation`."""

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Warnings of settings that put the SQL database at risk."""
        try:
            store, name = split(self.connection.settings_dict["NAME"])
        except ImproperlyConfigured:
            return []  # Connecting reports it.
        return self._check_directory(store, name) + self._check_caches(store)

    def _check_directory(self, store: str, name: str) -> list[checks.CheckMessage]:
        """A warning if NAME seems to be only the address of a store, such as `file:./data`."""
        with suppress(ValueError, OSError):
            place = parse(store)
            directory = os.path.realpath(place.name)
            is_above_store = os.path.exists(os.path.join(directory, name, "node.json"))
            if place.kind == DIRECTORY and (directory == os.getcwd() or is_above_store):
                return [
                    checks.Warning(
                        f"NAME of {self.connection.alias!r} means the database {name!r} in a store that "
                        f"keeps its files in {directory}",
                        hint="If NAME is the address of your store, add the name of a database, as in "
                        "file:./data/shop. `quoit sql export` and `import` move existing tables.",
                        id="quoit.W002",
                    )
                ]
        return []

    def _check_caches(self, store: str) -> list[checks.CheckMessage]:
        """A warning for each cache whose `clear()` would delete the SQL database."""
        own = _places(store)
        return [
            checks.Warning(
                f"clear() of the cache {alias!r} would delete the database {self.connection.alias!r}, "
                "because it sends FLUSHDB",
                hint=f"Give the cache another database number, as in {_cache_example(store)}",
                id="quoit.W001",
            )
            for alias, cache in settings.CACHES.items()
            if "redis" in str(cache.get("BACKEND")).lower() and own & _cache_places(cache)
        ]


def _cache_example(store: str) -> str:
    """A LOCATION in another database of this kind of store. After `file:`, `/1` would name a directory."""
    db = 2 if any(number == "1" for _, number in _places(store)) else 1
    if store.startswith("file:"):
        return f'["file:./data?db={db}"].'
    if store.startswith("memory:"):
        return f'["memory:?db={db}"].'
    return (
        f'["redis://host1,host2,host3/{db}"]. '
        "LOCATION must be a list, because Django splits a plain string at commas."
    )


def _cache_places(cache: dict[str, Any]) -> set[tuple[object, str]]:
    location = cache.get("LOCATION") or []
    urls = location.replace(";", ",").split(",") if isinstance(location, str) else location
    options = cache.get("OPTIONS", {})
    if not any("pool_class" in name.lower() for name in options):
        # redis-py's own pool has another default port than quoit's.
        urls = [_WITHOUT_PORT.sub(r"\g<0>:6379", str(url)) for url in urls]
    return {place for url in urls for place in _places(str(url), options.get("db", 0))}


def _places(url: str, db: object = 0) -> set[tuple[object, str]]:
    """(node or store, database number) for all that the address names. `db` counts if it names no number."""
    with suppress(ValueError, OSError):
        place = parse(url)
        name = os.path.realpath(place.name) if place.kind == DIRECTORY else place.name
        stores = place.hosts if place.kind == NODES else [(place.kind, name)]
        return {(store, str(place.options.get("db", db))) for store in stores}
    return set()
