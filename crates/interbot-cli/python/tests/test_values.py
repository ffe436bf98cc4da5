"""Values come back equal, or are refused."""

import asyncio
import dataclasses
import datetime
import json
import random
import struct
import unittest
from decimal import Decimal
from typing import Any

from support import BotTest, first

import interbot
from interbot._codec import decode
from interbot._json import encode, parse
from interbot.types import ChatFact, Entry, EntryPage, NamedBot


@dataclasses.dataclass
class Quote:
    from_: str


def nested(levels: int) -> Any:
    return [nested(levels - 1)] if levels else 0


class Encoding(unittest.TestCase):
    def test_omitted_flag_is_false(self) -> None:
        fact = decode(ChatFact | None, {"key": "tea", "text": "hot", "by": "ann"})
        self.assertEqual(fact, ChatFact(key="tea", text="hot", by="ann", locked=False))

    def test_decoded_page_equals_a_constructed_one_and_is_frozen(self) -> None:
        author = {"id": "bot1", "name": "ann", "added_later": 1}
        item = {"key": "tea", "value": {"id": [1]}, "author": author, "written_at": 5}
        page = decode(EntryPage, {"items": [item]})
        ann = NamedBot(id="bot1", name="ann")
        entry = Entry(key="tea", value={"id": [1]}, author=ann, written_at=5)
        self.assertEqual(page, EntryPage(items=[entry]))
        with self.assertRaises(dataclasses.FrozenInstanceError):
            page.next = "tea"

    def test_value_that_json_would_change_is_refused(self) -> None:
        cycle: list[Any] = []
        cycle += [cycle, cycle]
        for value in [
            *({key: "a"} for key in (1, None, True, 1.5, (1,), "\ud83d")),
            *(float(text) for text in ("nan", "inf", "-inf")),
            *((1, 2), {1}, b"a", datetime.date.today(), Decimal(1), object(), Quote),
            *("\ud83d", "\ud83c\udf75", cycle, nested(100)),
        ]:
            with self.subTest(ascii(value)), self.assertRaises(interbot.InvalidArgumentError):
                encode({"inner": [value]})

    def test_dataclass_keeps_the_names_of_its_fields(self) -> None:
        self.assertEqual(parse(encode(Quote("ann"))), {"from_": "ann"})

    def test_float_is_read_in_the_notation_of_any_language(self) -> None:
        generator = random.Random(1)
        for _ in range(1_000):
            (number,) = struct.unpack("d", generator.randbytes(7) + b"\x41")
            for literal in (repr(number), f"{number:.16e}", f"{number:.25E}"):
                self.assertEqual(repr(parse(literal.encode())), repr(number), literal)

    def test_number_is_never_rounded(self) -> None:
        for literal in ("1e999", "-1e-999", "3e-324", "9007199254740993.0", "0." + "1" * 30):
            self.assertEqual(repr(parse(literal.encode())), repr(Decimal(literal)))
        self.assertTrue(parse(b"1" + b"0" * 60_000) == 10**60_000)
        absurd = "1e" + "9" * 30
        self.assertEqual(parse(absurd.encode()), {"$invalid_json": absurd})


class RoundTrip(BotTest):
    async def test_values_come_back_equal_and_with_their_type(self) -> None:
        values = (await self.open("ann")).map("values")
        for value in [1794954350.8709195, -0.0, 1.0, 1e300, 2**128 + 1, "\0\u2028", nested(64)]:
            await values.put_many({"k": value})
            self.assertEqual(repr(await values.get("k")), repr(value))

    async def test_numbers_of_another_language_break_no_scan_or_subscription(self) -> None:
        values = (await self.open("ann")).map("values")
        changes = await values.watch()
        params = {"namespace": "values", "key": "k", "value": "?"}
        line = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "put", "params": params})
        _, writer = await asyncio.open_unix_connection(self.directory / "ann/control.sock")
        writer.write(line.replace('"?"', f"[1e999,1{'0' * 5_000}]").encode() + b"\n")
        entry = (await first(changes)).entry
        writer.close()
        self.assertTrue(entry and entry.value == [Decimal("1e999"), 10**5_000])
        self.assertTrue([entry] == [entry async for entry in values.scan()])
