"""The table of operations: what is measured, how each interface does it, and the right result."""

import enum
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

Step = dict[str, Any]

# Every text and every score matches this, and no key, id or date does.
VALUE = r"\b[1-9]\d{6}\b"
NUMBER = r"\d+"
SQL_IMPORT = """INSERT INTO entries
    SELECT json_extract(value, '$.key'), json_extract(value, '$.value')
    FROM json_each(readfile('rows.json'))"""


class Stage(enum.Enum):
    """When an operation runs. The reads of all interfaces come before the first write.

    In the stage `START`, no bot is running.
    """

    LOAD = enum.auto()
    READ = enum.auto()
    START = enum.auto()
    WRITE = enum.auto()


@dataclass(frozen=True)
class Operation:
    """One job, with the way to do it through each interface that has one.

    Attributes:
        step: The request or chat message, for Rust, Python and Node.js.
        cli: The arguments of the command line.
        sql: A statement, and its parameters.
        setup: The steps that come first, and are not measured.
        finds: A regular expression, and all its matches in the text of a right result.
        adds: By how much the operation must change the number of entries.
    """

    name: str
    stage: Stage = Stage.READ
    _: KW_ONLY
    step: Step | None = None
    cli: str | None = None
    sql: Sequence[object] = ()
    setup: Iterable[Step] = ()
    finds: tuple[str, Iterable[object]] | None = None
    adds: int = 0


@dataclass(frozen=True)
class Collection:
    """The content of one bot.

    Attributes:
        operations: Lists them for `n` entries and the `i`th repetition, which uses the `i`th key.
            The first is the import. One that `adds` entries is checked with the one named `len`.
        entry: Makes the key and the value of an entry from its `key` and its `number`.
    """

    name: str
    operations: Callable[[int, int], list[Operation]]
    entry: Callable[[str, int], tuple[str, object]] = lambda key, number: (key, text(number))
    sizes: Sequence[int] = (1_000, 10_000, 100_000)

    def rows(self, n: int) -> list[dict[str, object]]:
        entries = (self.entry(key(i), number(n, i)) for i in range(n))
        return [{"key": key, "value": value} for key, value in entries]


def key(i: int) -> str:
    """Returns a key that is also valid as the id of a record."""
    return f"{i:08}"


def number(n: int, i: int) -> int:
    """Returns the number in the `i`th of `n` values. Its order is not that of the keys."""
    return 1_000_000 + i * 7_919 % n


def numbers(n: int) -> Iterator[int]:
    return (number(n, i) for i in range(n))


def highest(n: int) -> range:
    return range(1_000_000 + n - 1, 1_000_000 + n - 11, -1)


def text(number: int) -> str:
    return f"Tea {number} is best with water at 90 degrees, three minutes, and the milk first."


def mask(number: int) -> str:
    return f"*!*@{number}.example.org"


def request(method: str, namespace: str, **params: object) -> Step:
    return {"request": {"method": method, "params": {"namespace": namespace, **params}}}


def message(text: str, i: int) -> Step:
    # Each line is from another user, so that the flood limit does not apply.
    return {"message": {"channel": "#c0", "nick": f"user{i}", "role": "trusted", "text": text}}


def load(name: str, n: int, cli: str, sql: str | None = SQL_IMPORT) -> Operation:
    written = (r"\d+(?= written)", [n])
    return Operation(name, Stage.LOAD, cli=cli, sql=[sql] if sql else [], finds=written)


def length(n: int, step: Step, cli: str) -> Operation:
    sql = ["SELECT count(*) FROM entries"]
    return Operation("len", step=step, cli=cli, sql=sql, finds=(NUMBER, [n]))


def map_operations(n: int, i: int) -> list[Operation]:
    batch = [{"key": f"batch{i}-{j}", "value": text(j)} for j in range(10)]
    return [
        load("import JSON Lines", n, "import m rows.jsonl"),
        length(n, request("count", "m"), "len m"),
        Operation(
            "get",
            step=request("get", "m", key=key(i)),
            cli=f"get m {key(i)}",
            sql=["SELECT value FROM entries WHERE key = ?", key(i)],
            finds=(VALUE, [number(n, i)]),
        ),
        Operation(
            "history",
            step=request("history", "m", key=key(i)),
            cli=f"history m {key(i)}",
            finds=(VALUE, [number(n, i)]),
        ),
        Operation(
            "list ten by prefix",
            step=request("scan", "m", prefix="0000005"),
            cli="list m 0000005",
            sql=["SELECT * FROM entries WHERE key >= '0000005' AND key < '0000006' ORDER BY key"],
            finds=(VALUE, [number(n, j) for j in range(50, 60)]),
        ),
        Operation(
            "list",
            step=request("scan", "m"),
            cli="list m",
            sql=["SELECT * FROM entries ORDER BY key"],
            finds=(VALUE, numbers(n)),
        ),
        Operation(
            "export",
            cli="export m",
            sql=["SELECT json_object('key', key, 'value', value) FROM entries"],
            finds=(VALUE, numbers(n)),
        ),
        Operation("export --at", cli="export m --at 0s", finds=(VALUE, numbers(n))),
        Operation(
            "import --overwrite, all equal",
            cli="import m rows.jsonl --overwrite",
            finds=(r"\d+(?= skipped)", [n]),
        ),
        Operation(
            "start and stop",
            Stage.START,
            cli="run --rpc --no-listen --transports tcp",
            finds=(r'"started"|"error":null', ['"started"', '"error":null']),
        ),
        Operation(
            "put",
            Stage.WRITE,
            step=request("put", "m", key=f"new{i}", value=text(i)),
            cli=f"put m new{i} '{text(i)}'",
            sql=["INSERT OR REPLACE INTO entries VALUES (?, ?)", f"new{i}", text(i)],
            adds=1,
        ),
        Operation(
            "delete",
            Stage.WRITE,
            step=request("delete", "m", key=key(i)),
            cli=f"delete m {key(i)}",
            sql=["DELETE FROM entries WHERE key = ?", key(i)],
            adds=-1,
        ),
        Operation(
            "put ten at once",
            Stage.WRITE,
            step=request("put_batch", "m", entries=batch),
            sql=["INSERT OR REPLACE INTO entries VALUES " + ", ".join(["(?, ?)"] * len(batch))]
            + [field for entry in batch for field in entry.values()],
            adds=len(batch),
        ),
    ]


def log_operations(n: int, i: int) -> list[Operation]:
    return [
        load("import JSON", n, "import quotes rows.json"),
        length(n, request("count_records", "quotes"), "log len quotes"),
        Operation(
            "get",
            step=request("get_record", "quotes", id=key(i)),
            cli=f"log get quotes {key(i)}",
            sql=["SELECT value FROM entries WHERE key = ?", key(i)],
            finds=(VALUE, [number(n, i)]),
        ),
        Operation(
            "random",
            step=request("random_record", "quotes"),
            cli="log random quotes",
            sql=[
                """SELECT * FROM entries WHERE rowid = (SELECT rowid FROM entries
                    LIMIT 1 OFFSET abs(random()) % (SELECT count(*) FROM entries))"""
            ],
            finds=(f"Tea(?= {VALUE})", ["Tea"]),
        ),
        Operation(
            "newest five",
            step=request("scan_records", "quotes", limit=5, newest_first=True),
            sql=["SELECT * FROM entries ORDER BY rowid DESC LIMIT 5"],
            finds=(VALUE, [number(n, n - 1 - j) for j in range(5)]),
        ),
        Operation(
            "list",
            step=request("scan_records", "quotes"),
            cli="log list quotes",
            sql=["SELECT * FROM entries ORDER BY rowid"],
            finds=(VALUE, numbers(n)),
        ),
        Operation(
            "append",
            Stage.WRITE,
            step=request("append", "quotes", value=text(i)),
            cli=f"log append quotes '{text(i)}'",
            sql=["INSERT INTO entries VALUES (hex(randomblob(5)), ?)", text(i)],
            adds=1,
        ),
        Operation(
            "remove",
            Stage.WRITE,
            step=request("remove_record", "quotes", id=key(i)),
            cli=f"log remove quotes {key(i)}",
            sql=["DELETE FROM entries WHERE key = ?", key(i)],
            adds=-1,
        ),
    ]


def counter_operations(n: int, i: int) -> list[Operation]:
    karma = "chat-karma"
    top = ["SELECT * FROM entries ORDER BY value DESC LIMIT 10"]
    get = ["SELECT value FROM entries WHERE key = ?", key(i)]
    return [
        load("import CSV", n, f"import {karma} rows.csv"),
        length(n, request("count", karma, kind="counter"), f"len {karma}"),
        Operation(
            "get",
            step=request("get_counter", karma, key=key(i)),
            cli=f"get {karma} {key(i)}",
            sql=get,
            finds=(VALUE, [number(n, i)]),
        ),
        Operation(
            "top",
            step=request("top_counters", karma, limit=10),
            cli=f"top {karma}",
            sql=top,
            finds=(VALUE, highest(n)),
        ),
        Operation(
            "list",
            step=request("scan_counters", karma),
            cli=f"list {karma}",
            sql=["SELECT * FROM entries ORDER BY key"],
            finds=(VALUE, numbers(n)),
        ),
        Operation("export CSV", cli=f"export {karma} --format csv", finds=(VALUE, numbers(n))),
        Operation("!karma", step=message("!karma", i), sql=top, finds=(VALUE, highest(n))),
        Operation(
            "!karma NAME",
            step=message(f"!karma {key(i)}", i),
            sql=get,
            finds=(VALUE, [number(n, i)]),
        ),
        Operation(
            "increment",
            Stage.WRITE,
            step=request("increment", karma, key=key(i), amount=1),
            cli=f"increment {karma} {key(i)}",
            sql=["UPDATE entries SET value = value + 1 WHERE key = ? RETURNING value", key(i)],
            finds=(VALUE, [number(n, i) + 1]),
        ),
        Operation(
            "NAME++",
            Stage.WRITE,
            step=message(f"{key(n - 1 - i)}++", i),
            finds=(VALUE, [number(n, n - 1 - i) + 1]),
        ),
    ]


def endorsement_operations(n: int, i: int) -> list[Operation]:
    return [
        load("import", n, "import e rows.jsonl --kind per-author", sql=None),
        Operation(
            "len", step=request("count", "e", kind="per_author"), cli="len e", finds=(NUMBER, [n])
        ),
        Operation(
            "get",
            step=request("get_endorsed", "e", key=key(i), threshold=1),
            finds=(VALUE, [number(n, i)]),
        ),
        Operation(
            "list", step=request("scan_endorsed", "e", threshold=1), finds=(VALUE, numbers(n))
        ),
        Operation(
            "put",
            Stage.WRITE,
            step=request("put", "e", kind="per_author", key=f"new{i}", value=text(i)),
            cli=f"put e new{i} '{text(i)}' --kind per-author",
            adds=1,
        ),
    ]


def factoid_operations(n: int, i: int) -> list[Operation]:
    # A write's answer quotes the text that it has replaced or restored.
    old_text = (VALUE, [number(n, i)])
    return [
        load("import-facts", n, "import-facts rows.jsonl"),
        Operation(
            "!what",
            step=message(f"!what {key(i)}", i),
            sql=["SELECT value FROM entries WHERE key = ?", key(i)],
            finds=old_text,
        ),
        Operation("!history", step=message(f"!history {key(i)}", i), finds=old_text),
        Operation(
            "!search, one match",
            step=message(f"!search {number(n, i)}", i),
            sql=[
                "SELECT key FROM entries WHERE key LIKE ?1 OR value LIKE ?1 LIMIT 21",
                f"%{number(n, i)}%",
            ],
            finds=(r"\b\d{8}\b", [key(i)]),
        ),
        Operation(
            "!revert, no change",
            step=message("!revert eve", i),
            finds=(r"(?<=Reverted )\d+", [0]),
        ),
        Operation("!learn", Stage.WRITE, step=message(f"!learn {key(i)} = hot", i), finds=old_text),
        Operation(
            "!undo",
            Stage.WRITE,
            setup=(message(f"!learn {key(n - 1 - i)} = hot", i),),
            step=message(f"!undo {key(n - 1 - i)}", i),
            finds=(VALUE, [number(n, n - 1 - i)]),
        ),
        Operation(
            "!forget",
            Stage.WRITE,
            step=message(f"!forget {key(n // 2 + i)}", i),
            finds=(r"(?<=Forgot `)\d+", [key(n // 2 + i)]),
        ),
    ]


def ban_operations(n: int, i: int) -> list[Operation]:
    bans = [{"mask": mask(number), "managed": True} for number in numbers(n)]
    channels = [
        {"channel": {"name": f"#c{j}", "apply_bans": True, "bans": bans}} for j in range(20)
    ]
    answer = message("!karma tea", i)
    return [
        load("import", n, "import chat-bans rows.jsonl", sql=None),
        Operation(
            "!bans TEXT",
            step=message(f"!bans {number(n, i)}", i),
            finds=(rf"{VALUE}(?=\.example\.org is active)", [number(n, i)]),
        ),
        Operation("an answer, in no channel", step=answer, finds=(r"(?<=karma )\d+", [0])),
        Operation(
            "an answer, in 20 channels",
            setup=channels if i == 0 else (),
            step=answer,
            finds=(r"(?<=karma )\d+", [0]),
        ),
    ]


COLLECTIONS = [
    Collection("map", map_operations),
    Collection("log", log_operations),
    Collection("counters", counter_operations, entry=lambda key, number: (key, number)),
    Collection("endorsements", endorsement_operations),
    Collection("factoids", factoid_operations),
    Collection(
        "bans",
        ban_operations,
        entry=lambda _, number: (mask(number), "spam"),
        sizes=(10, 100, 1_000),
    ),
]
