"""Quotes with ids, separately for each channel."""


def install(bot, chat):
    def quotes(message):
        return bot.log("quotes", scope=(message.channel or "").lower())

    def show(record):
        return f"Quote {record.id}: {record.value}" if record else "There is no such quote."

    @chat.on(r"!addquote (.+)")
    async def add(message, text):
        return f"Added quote {await quotes(message).append(text)}."

    @chat.on(r"!quote(?: (\S+))?")
    async def get(message, id):
        log = quotes(message)
        return show(await (log.get(id) if id else log.random()))

    @chat.on(r"!delquote (\S+)")
    async def remove(message, id):
        if message.role not in ("trusted", "owner"):
            return "Only operators may remove quotes."
        return "Removed." if await quotes(message).remove(id) else show(None)

    @chat.on(r"!quotes")
    async def latest(message):
        log = quotes(message)
        newest = await anext(log.scan(newest_first=True), None)
        return f"{await log.len()} in all. {show(newest)}" if newest else "There are no quotes."
