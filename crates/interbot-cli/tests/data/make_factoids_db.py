"""Writes Factoids.db with Limnoria's own plugin. Needs `pip install limnoria`."""

import os
import pathlib
import tempfile
import types

output = pathlib.Path(__file__).resolve().with_name("Factoids.db")
output.unlink(missing_ok=True)
os.chdir(tempfile.mkdtemp())  # Importing Limnoria creates directories.

from supybot.plugins.Factoids.plugin import Factoids  # noqa: E402

db = Factoids.makeDb(None, str(output))
# Small pages make a small file that has interior pages and overflow pages.
db.executescript("PRAGMA page_size = 512; VACUUM")
plugin = types.SimpleNamespace(getDb=lambda channel: db, registryValue=lambda *args: False)
plugin._getKeyAndFactId = lambda *args: Factoids._getKeyAndFactId(plugin, *args)
irc = types.SimpleNamespace(network="test", replySuccess=lambda: None)
# The command without its argument parser.
learn = next(
    cell.cell_contents
    for cell in Factoids.learn.__closure__
    if isinstance(cell.cell_contents, types.FunctionType)
)

facts = [
    ("ann", "OpenTea", "a free recipe"),
    ("bob", "opentea", "süß 🍵"),
    ("bob", "FAQ", "see the wiki"),
    ("ann", "questions", "see the wiki"),
    ("ann", "long", "0123456789" * 300),
    ("ann", "orphan", "deleted below"),
    *(("cleo", f"key {n}", f"text {n}") for n in range(150)),
]
for nick, key, text in facts:
    learn(
        plugin,
        irc,
        types.SimpleNamespace(nick=nick, prefix=f"{nick}!user@host"),
        [],
        "#tea",
        key,
        text,
    )
db.execute("UPDATE factoids SET locked = 1 WHERE fact = 'see the wiki'")
db.execute("DELETE FROM factoids WHERE fact = 'deleted below'")
db.commit()
