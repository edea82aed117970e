"""Creates, clones and deletes the databases for Django's tests. They are in the same store as the real one.

The name of a test's database is `{shop}test` for `shop`, so the same keys can commit together with it.
"""

import os
import sys
from typing import Any

import redis
from django.db import NotSupportedError
from django.db.backends.base.creation import BaseDatabaseCreation

from quoit.base.slots import hash_tag
from quoit.client.pool import Pool
from quoit.client.sql.django.address import renamed, split, with_password

__all__ = ["DatabaseCreation"]

_SUFFIX_VARIABLES = ("TOX_PARALLEL_ENV", "PYTEST_XDIST_WORKER")


class DatabaseCreation(BaseDatabaseCreation):  # type: ignore[misc]
    """See Django's class."""

    def _client(self, store: str) -> redis.Redis:
        return Pool.client(with_password(store, self.connection.settings_dict))

    def _get_test_db_name(self) -> str:
        settings = self.connection.settings_dict
        chosen = str(settings["TEST"]["NAME"] or "")
        name = split(settings["NAME"])[1]
        own = f"test_{name}" if _has_tag(name) else f"{{{name}}}test"
        # With xdist or tox, pytest-django chooses the whole NAME between `test_` and a suffix.
        if chosen.startswith(made_up := f"test_{settings['NAME']}"):
            return renamed(settings["NAME"], own + chosen.removeprefix(made_up))
        if "/" not in chosen:
            return renamed(settings["NAME"], chosen or own)
        # It also appends the suffix to the NAME of TEST, even if that ends with the store's options.
        suffix = "".join(f"_{part}" for part in map(os.environ.get, _SUFFIX_VARIABLES) if part)
        bare = chosen.removesuffix(suffix)
        return renamed(bare, split(bare)[1] + chosen.removeprefix(bare))

    def _get_database_display_str(self, verbosity: int, database_name: str) -> str:
        # The address of the store may contain a password.
        return str(super()._get_database_display_str(verbosity, split(database_name)[1]))

    def _create_test_db(self, verbosity: int, autoclobber: bool, keepdb: bool = False) -> str:
        setting = self._get_test_db_name()
        store, name = split(setting)
        with self._client(store) as client:
            if not keepdb and client.exists(name):
                question = (
                    f"The test database {name} exists. Type 'yes' to delete it, or 'no' to cancel: "
                )
                if not autoclobber and input(question) != "yes":
                    self.log("Tests cancelled.")
                    sys.exit(1)
                client.unlink(name)
        return setting

    def _destroy_test_db(self, test_database_name: str, verbosity: int) -> None:
        store, name = split(test_database_name)
        with self._client(store) as client:
            client.unlink(name)

    def get_test_db_clone_settings(self, suffix: str) -> dict[str, Any]:
        settings = self.connection.settings_dict
        name = split(settings["NAME"])[1]
        tagged = name if _has_tag(name) else f"{{{name}}}"
        return {**settings, "NAME": renamed(settings["NAME"], f"{tagged}_{suffix}")}

    def _clone_test_db(self, suffix: str, verbosity: int, keepdb: bool = False) -> None:
        store, name = split(self.connection.settings_dict["NAME"])
        if store.startswith("memory:"):
            raise NotSupportedError(
                "other processes cannot use a store in memory; for --parallel, use file:DIRECTORY"
            )
        clone = split(self.get_test_db_clone_settings(suffix)["NAME"])[1]
        with self._client(store) as client:
            client.copy(name, clone, replace=not keepdb)

    def set_as_test_mirror(self, primary_settings_dict: dict[str, Any]) -> None:
        super().set_as_test_mirror(primary_settings_dict)
        settings = self.connection.settings_dict
        settings["OPTIONS"] = {
            # A TestCase opens an atomic block on both at once, and only one can be the writer.
            "transaction_mode": "DEFERRED",
            **settings["OPTIONS"],
            # NAME now has the primary's user.
            "password": primary_settings_dict["OPTIONS"].get("password"),
        }

    def test_db_signature(self) -> tuple[str, str]:
        return self.connection.settings_dict["NAME"], self._get_test_db_name()


def _has_tag(name: str) -> bool:
    return hash_tag(name.encode()) != name.encode()
