"""Links this bot with others, to answer once and to share commands. See `interbot help`."""

from . import config, plugin

Class = plugin.Interbot
configure = config.configure
