"""The plugin's settings, which `config list plugins.Interbot` shows."""

from supybot import conf, registry


class BanMode(registry.OnlySomeStrings):
    validStrings = ("apply", "announce", "ignore")


class _Unsearchable:
    """Hides the value of a setting from `config searchvalues`.

    That command lets anyone search `str(setting())`, even if the setting is private. Limnoria shows
    and saves `str(setting)`, which still has the text.
    """

    def __str__(self) -> str:
        return ""


class SecretString(registry.String):
    """A private text. Read it with `str(setting)`."""

    class Text(_Unsearchable, str):
        pass

    def __call__(self) -> str:
        return self.Text(super().__call__())


class SecretList(registry.SpaceSeparatedListOfStrings):
    """A private list. Its items are ordinary strings."""

    class List(_Unsearchable, list[str]):
        pass


def configure(advanced):
    """Called by `supybot-wizard`."""
    conf.registerPlugin("Interbot", True)


Interbot = conf.registerPlugin("Interbot")

# Anyone can read a setting that is not private, and some have addresses or secret channels.
conf.registerGlobalValue(
    Interbot,
    "listen",
    SecretString(
        "",
        "Where other bots connect to this one, such as 0.0.0.0:7700. "
        "To invite, a bot needs this or a relay.",
        private=True,
    ),
)
conf.registerGlobalValue(
    Interbot,
    "advertise",
    SecretString("", "The public HOST:PORT, if the bot is behind a router.", private=True),
)
conf.registerGlobalValue(
    Interbot,
    "capability",
    registry.String("owner", "Users with this capability may invite, vote and ban for this bot."),
)
conf.registerGlobalValue(
    Interbot,
    "protected",
    SecretList(
        [],
        "Further masks that no shared ban may match, each as USER=MASK, such as ann=$a:ann.",
        private=True,
    ),
)
conf.registerGlobalValue(
    Interbot,
    "offer",
    registry.SpaceSeparatedListOfStrings(
        [],
        "The commands that all users of the other bots may run here, each as COMMAND or "
        "PLUGIN.COMMAND. They can do all that a stranger could do with them in private: `whatis` "
        "reads any channel's factoids, and `title` fetches pages from this computer's network.",
    ),
)
conf.registerChannelValue(
    Interbot,
    "answerOnce",
    registry.Boolean(False, "Whether only one of the linked bots answers in the channel."),
    # It lets the other members silence this bot there, which only its owner may allow.
    opSettable=False,
)
conf.registerGlobalValue(
    Interbot, "factoids", registry.Boolean(False, "Whether the shared factoids are on.")
)
conf.registerGlobalValue(
    Interbot, "karma", registry.Boolean(False, "Whether the shared karma is on.")
)
conf.registerChannelValue(
    Interbot,
    "bans",
    BanMode("ignore", "Whether shared bans are applied, only announced, or ignored."),
    # An operator who could change this could make the bot act on other people's bans.
    opSettable=False,
)
conf.registerGlobalValue(
    Interbot,
    "separateChannels",
    SecretList(
        [], "The channels that have factoids and karma of their own, or * for all.", private=True
    ),
)
