"""An errbot storage backend that shares the data of chosen plugins with a community of bots."""

import base64
import datetime
from pathlib import Path

from errbot.storage import shelf
from errbot.storage.base import StorageBase, StoragePluginBase

import interbot

# errbot's own stores hold passwords, and the repositories from which it installs code.
PRIVATE = ("core", "repomgr")

# What JSON lacks is stored as {"$TAG": data}. Unpickling would run the code of other members.
DECODERS = {
    "$tuple": tuple,
    "$set": set,
    "$frozenset": frozenset,
    "$dict": dict,
    "$bytes": base64.b64decode,
    "$datetime": datetime.datetime.fromisoformat,
    "$date": datetime.date.fromisoformat,
}


def encode(value):
    kind = type(value)
    if value is None or kind in (bool, int, float, str):
        return value
    if kind is list:
        return [encode(item) for item in value]
    if kind in (tuple, set, frozenset):
        return {f"${kind.__name__}": encode(list(value))}
    if kind is dict and all(type(key) is str and key not in DECODERS for key in value):
        return {key: encode(item) for key, item in value.items()}
    if kind is dict:
        return {"$dict": [encode(list(pair)) for pair in value.items()]}
    if kind is bytes:
        return {"$bytes": base64.b64encode(value).decode()}
    if kind in (datetime.datetime, datetime.date):
        return {f"${kind.__name__}": value.isoformat()}
    raise interbot.InvalidArgumentError(f"a {kind.__name__} cannot be shared", "store a dict")


def decode(value):
    if isinstance(value, list):
        return [decode(item) for item in value]
    if not isinstance(value, dict):
        return value
    if len(value) == 1 and (tag := next(iter(value))) in DECODERS:
        return DECODERS[tag](decode(value[tag]))
    return {key: decode(item) for key, item in value.items()}


class SharedStorage(StorageBase):
    """The keys `PLUGIN/key` of the map `errbot`."""

    def __init__(self, bot, plugin):
        self._map, self._prefix = bot.map("errbot"), f"{plugin}/"

    def get(self, key):
        if not (entry := self._map.entry(self._prefix + key)):
            raise KeyError(key)
        try:
            return decode(entry.value)
        except (TypeError, ValueError) as error:
            message = f"invalid value of {key!r} by {entry.author.name}: {error}"
            raise interbot.InvalidValueError(message) from error

    def set(self, key, value):
        self._map.put(self._prefix + key, encode(value))

    def remove(self, key):
        if not self._map.delete(self._prefix + key):
            raise KeyError(key)

    def len(self):
        return self._map.len(self._prefix)

    def keys(self):
        return [entry.key.removeprefix(self._prefix) for entry in self._map.scan(self._prefix)]

    def close(self):
        """Does nothing. Each write is durable, and the bot stops when errbot ends."""

    def copy_from(self, local):
        """Adds the values of another storage, except those whose keys the community knows."""
        values = {self._prefix + key: encode(local.get(key)) for key in local.keys()}
        for rejected in self._map.put_many(values, mode="skip_existing_and_deleted").rejected:
            raise interbot.InvalidArgumentError(f"{rejected.key}: {rejected.error.message}")


class InterbotStoragePlugin(StoragePluginBase):
    def __init__(self, bot_config):
        options = dict(getattr(bot_config, "STORAGE_CONFIG", {}))
        super().__init__(bot_config)
        self._shared = set(options.pop("shared", ())) - set(PRIVATE)
        self._local = shelf.ShelfStoragePlugin(bot_config)
        self._directory = Path(options.pop("basedir", bot_config.BOT_DATA_DIR))
        self.bot = interbot.blocking.open(self._directory / "interbot", **options)

    def open(self, namespace):
        if namespace not in self._shared:
            return self._local.open(namespace)
        storage = SharedStorage(self.bot, namespace)
        if not (copied := self._directory / f"{namespace}.copied").exists():
            local = self._local.open(namespace)
            try:
                storage.copy_from(local)
            finally:
                local.close()
            copied.touch()
        return storage
