"""Copies the databases of the plugins Factoids and Karma into the community."""

import contextlib
import re
import sqlite3
from pathlib import Path

from supybot import conf, ircutils, utils

import interbot
from interbot.types import ChatFact, ChatScore

from .session import call_on_main_thread

BATCH_SIZE = 100
READY_TIMEOUT = 30


def copy(plugin, irc, channels):
    """Imports the data of `channels`, and replies with the outcome. It blocks."""
    bot, is_separate = plugin.program.bot, conf.supybot.databases.plugins.channelSpecific()
    kinds = [
        ("factoids", "Factoids.db", _factoids, bot.api.chat_import_facts, "facts"),
        ("karma", "Karma.sqlite3.db", _scores, bot.api.chat_import_karma, "scores"),
    ]
    for channel in channels:
        scope, outcomes = channel if is_separate else None, []
        for kind, file, read, write, parameter in kinds:
            if not (path := _directory(channel) / file).exists():
                continue
            try:
                bot.ready(READY_TIMEOUT)
                with contextlib.closing(_open(path)) as database:
                    items = read(database, channel)
                reports = [
                    write(channel=scope, **{parameter: items[start : start + BATCH_SIZE]})
                    for start in range(0, len(items), BATCH_SIZE)
                ]
                outcomes.append(f"{kind}: {_summarise(plugin.log, reports)}")
            except (sqlite3.Error, interbot.Error) as error:
                outcomes.append(f"{kind}: failed ({error})")
        text = f"{channel}: {'; '.join(outcomes) or 'Factoids and Karma have no data'}."
        if outcomes and scope:
            call_on_main_thread(_separate, channel)
            text += " It is now one of the separateChannels; set that at its other bots too."
        irc.reply(text)


def _directory(channel):
    linked = conf.supybot.databases.plugins.channelSpecific.getChannelLink(channel)
    name = utils.file.sanitizeName(ircutils.toLower(linked))
    return Path(conf.supybot.directories.data.dirize(name))


def _open(path):
    def decode(raw):
        try:
            return raw.decode()
        except UnicodeDecodeError:
            return raw.decode("latin-1")

    database = sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True)
    database.text_factory = decode
    return database


def _factoids(database, channel):
    """Joins the texts of a key as Limnoria shows them. Keys with the same texts become aliases."""
    database.row_factory = sqlite3.Row
    query = """
        SELECT factoids.id, CAST(key AS TEXT) AS key, CAST(fact AS TEXT) AS text, locked,
            CAST(added_by AS TEXT) AS author, CAST(added_at AS INTEGER) AS added_at
        FROM relations JOIN keys ON keys.id = key_id JOIN factoids ON factoids.id = fact_id
        WHERE key NOT NULL AND fact NOT NULL ORDER BY factoids.id, keys.id"""
    # Limnoria stores each spelling of a key separately, and merges them when it looks one up.
    groups, originals, facts = {}, {}, []
    for row in database.execute(query):
        groups.setdefault(row["key"].casefold(), {}).setdefault(row["id"], row)
    for group in groups.values():
        rows = list(group.values())
        key, text = rows[0]["key"], ", or ".join(row["text"] for row in rows)
        text = re.sub(r"\$(nick\b|\{nick\})", "$who", text)
        text = re.sub(r"\$(channel\b|\{channel\})", lambda _: channel, text)
        original = originals.setdefault(tuple(group), key)
        fact = ChatFact(
            key=key,
            text=text if original == key else f"<alias>{original}",
            by=rows[0]["author"],
            locked=any(row["locked"] for row in rows),
            changed_at=1000 * max(0, *(row["added_at"] or 0 for row in rows)),
        )
        facts.append(fact)
    return facts


def _scores(database, channel):
    query = """
        SELECT CAST(name AS TEXT), CAST(added - subtracted AS INTEGER) FROM karma
        WHERE name NOT NULL AND added != subtracted"""
    return [ChatScore(name=name, score=score) for name, score in database.execute(query)]


def _summarise(log, reports):
    rejected = [rejection for report in reports for rejection in report.rejected]
    for rejection in rejected:
        log.warning("interbot: cannot import %s: %s", rejection.item, rejection.message)
    text = f"{sum(report.written for report in reports)} imported"
    if skipped := sum(report.skipped for report in reports):
        text += f", {skipped} skipped because the community has or had them"
    if rejected:
        text += f", {len(rejected)} rejected (the log says why)"
    return text


def _separate(channel):
    setting = conf.supybot.plugins.Interbot.separateChannels
    if not any(name == "*" or ircutils.strEqual(name, channel) for name in setting()):
        setting.setValue([*setting(), channel])
