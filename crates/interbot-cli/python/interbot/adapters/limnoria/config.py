"""The plugin's settings, which `config list plugins.Interbot` shows."""

from supybot import conf, registry

RELOAD = "Takes effect after `reload Interbot`."


class BanMode(registry.OnlySomeStrings):
    validStrings = ("apply", "announce", "ignore")


def configure(advanced):
    """Called by `supybot-wizard`."""
    conf.registerPlugin("Interbot", True)


Interbot = conf.registerPlugin("Interbot")

conf.registerGlobalValue(
    Interbot,
    "listen",
    registry.String(
        "0.0.0.0:7700",
        f"Where other bots connect to this one. Each bot needs its own port. {RELOAD}",
    ),
)
conf.registerGlobalValue(
    Interbot,
    "advertise",
    registry.String("", f"The public HOST:PORT, if the bot is behind a router. {RELOAD}"),
)
conf.registerGlobalValue(
    Interbot,
    "capability",
    registry.String("owner", "Users with this capability may invite, vote and ban for this bot."),
)
conf.registerGlobalValue(
    Interbot,
    "protected",
    registry.SpaceSeparatedListOfStrings(
        [], "Further masks that no shared ban may match, each as USER=MASK, such as ann=$a:ann."
    ),
)
conf.registerGlobalValue(
    Interbot,
    "publicCommands",
    registry.SpaceSeparatedListOfStrings(
        [], "The commands of other bots that all users may run with `call`. Owners may run all."
    ),
)
conf.registerChannelValue(
    Interbot,
    "bans",
    BanMode("announce", "Whether shared bans are applied, only announced, or ignored."),
    # An operator who could change this could make the bot act on other people's bans.
    opSettable=False,
)
conf.registerGlobalValue(
    Interbot,
    "separateChannels",
    registry.SpaceSeparatedListOfStrings(
        [], "The channels that have factoids and karma of their own, or * for all."
    ),
)
