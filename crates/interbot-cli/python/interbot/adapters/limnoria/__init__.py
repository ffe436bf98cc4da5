"""Makes the bot a member of an interbot community, which shares factoids, karma and bans."""

from importlib import reload

from . import config, plugin, session

# `reload Interbot` must pick up changed files.
reload(session)
reload(plugin)

__version__ = "0.1.0"

Class = plugin.Class
configure = config.configure
