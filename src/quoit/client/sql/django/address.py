"""Takes the setting NAME apart: `redis://host1,host2/shop?wait=10`, `memory:/shop` or `file:./data/shop`."""

from django.core.exceptions import ImproperlyConfigured

__all__ = ["renamed", "split"]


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
