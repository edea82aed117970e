"""Takes the setting NAME apart: `redis://host1,host2/shop?wait=10`, `memory:/shop` or `file:./data/shop`."""

from typing import Any

from django.core.exceptions import ImproperlyConfigured

from quoit.client.sql.login import with_login

__all__ = ["renamed", "split", "with_password"]


def split(setting: object) -> tuple[str, str]:
    """The address of the store, and the name of the database."""
    path, mark, query = str(setting).partition("?")
    store, _, name = path.rpartition("/")
    if not name or ":" not in store or store.endswith(":/"):
        raise ImproperlyConfigured(
            "NAME in settings.DATABASES needs a store and the name of a database; write "
            "redis://host1,host2,host3/shop, file:./data/shop or memory:/shop"
        )
    return store + mark + query, name


def renamed(setting: object, name: str) -> str:
    """The setting for another database in the same store."""
    store, mark, query = split(setting)[0].partition("?")
    return f"{store}/{name}{mark}{query}"


def with_password(store: str, settings: dict[str, Any]) -> str:
    """The address of a store with the password of the database's OPTIONS, if these have one."""
    return with_login(store, None, settings["OPTIONS"].get("password"))
