"""Karma with a ranking, separately for each channel.

It replaces the built-in commands, so every bot in the channel must install it or disable `karma`.
"""


def install(bot, chat):
    karma = bot.counter("karma")

    def key(message, name=""):
        return f"{message.channel or ''} {name}".lower()

    @chat.on(r"(\w{1,64})(\+\+|--)")
    async def change(message, name, sign):
        if name.lower() == message.nick.lower():
            return "You cannot change your own karma."
        total = await karma.add(key(message, name), 1 if sign == "++" else -1)
        return f"{name} now has karma {total}."

    @chat.on(r"!karma (\w{1,64})")
    async def show(message, name):
        return f"{name} has karma {await karma.get(key(message, name))}."

    @chat.on(r"!karma")
    async def top(message):
        prefix = key(message)
        best = [f"{c.key.removeprefix(prefix)} ({c.total})" for c in await karma.top(3, prefix)]
        return f"Top of {await karma.len(prefix)}: {', '.join(best) or 'no one'}."

    @chat.on(r"!clearkarma (\w{1,64})")
    async def clear(message, name):
        if message.role not in ("trusted", "owner"):
            return "Only operators may clear karma."
        return "Cleared." if await karma.delete(key(message, name)) else f"{name} has no karma."
