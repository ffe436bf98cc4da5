"""Invitations, roles, names and cutoffs."""

import time
from datetime import timedelta

from support import DEADLINE, BotTest, first, until

import interbot
from interbot import types


async def decide(bot: interbot.Bot, change: types.ProposedChange) -> None:
    """Passes a change with the vote of `bot`, which is the only voter."""
    async with bot.events() as events:
        number = (await bot.propose(change)).proposal
        decided = (
            event.proposal async for event in events if isinstance(event, types.DecidedEvent)
        )
        proposal = await first(proposal async for proposal in decided if proposal.number == number)
    assert proposal.outcome == "passed"


async def roles(bot: interbot.Bot) -> dict[str, types.MemberStatus | None]:
    return {member.name: member.status for member in await bot.members()}


async def wait_for_value(facts: interbot.Map, key: str, value: str) -> None:
    async def has_value() -> bool:
        return bool(await facts.get(key) == value)

    await until(has_value)


class Members(BotTest):
    async def test_invitations_are_listed_and_revoked(self) -> None:
        ann = await self.open("ann")
        revoked = await ann.invite()
        await ann.invite("reader", lifetime=timedelta(hours=1))
        reader, learner = await ann.invitations()
        self.assertEqual((reader.role, learner.role), ("reader", "learner"))
        self.assertAlmostEqual(reader.expires_at / 1000, time.time() + 3600, delta=DEADLINE)

        await ann.revoke_invitation(reader.id)
        self.assertEqual(await ann.invitations(), [learner])
        await ann.revoke_invitation(revoked)
        self.assertEqual(await ann.invitations(), [])
        with self.assertRaisesRegex(interbot.NotAMemberError, "revoked"):
            await self.open("bob", invitation=revoked)

    async def test_reader_reads_and_answers(self) -> None:
        ann = await self.open("ann")
        await ann.map("facts").put("tea", "hot")
        bob = await self.open("bob", invitation=await ann.invite("reader"))
        self.assertEqual(await roles(bob), {"ann": "voter", "bob": "reader"})
        self.assertEqual(await bob.map("facts").get("tea"), "hot")
        for write in [
            bob.map("facts").put("tea", "cold"),
            bob.map("facts").delete("tea"),
            bob.log("quotes").append("milk first"),
            bob.set("ignored").add("ann"),
            bob.counter("karma").add("tea"),
        ]:
            with self.assertRaisesRegex(interbot.PermissionDeniedError, "reader"):
                await write

        async with bob.chat("test", "mugbot") as chat:
            for channel in ["#tea", None]:
                message = types.ChatMessage(channel=channel, nick="eve", text="hello")
                self.assertTrue(await chat.answer(message, lambda _: "hi"))

    async def test_member_is_renamed_demoted_and_removed_with_a_cutoff(self) -> None:
        ann = await self.open("ann")
        bob = await self.open("bob", invitation=await ann.invite())
        await decide(ann, types.RenameProposedChange(member="bob", name="mugbot"))
        self.assertEqual(await roles(ann), {"ann": "voter", "mugbot": "learner"})

        facts = ann.map("facts")
        await facts.put("tea", "hot")
        await wait_for_value(bob.map("facts"), "tea", "hot")
        await bob.map("facts").put("tea", "poison")
        await wait_for_value(facts, "tea", "poison")
        await decide(ann, types.SetRoleProposedChange(member="mugbot", role="reader"))
        self.assertEqual((await roles(ann))["mugbot"], "reader")
        self.assertEqual(await facts.get("tea"), "poison")

        await decide(ann, types.RemoveProposedChange(member="mugbot", cutoff_at=0))
        self.assertEqual(list(await roles(ann)), ["ann"])
        await wait_for_value(facts, "tea", "hot")
