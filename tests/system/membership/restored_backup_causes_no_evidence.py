"""A voter's stored state is replaced by a backup. It catches up, and signs nothing that conflicts."""
from bots import *

*others, owner = community(4)
owner.stop()
back_up(owner)
owner = owner.restart()
first = owner.propose("remove b2 --reason first")
owner.kill()
restore(owner)
owner = owner.restart()
owner.run("propose remove b2 --reason second")
second = others[0].expect("proposed", proposal={"reason": "second"})["proposal"]["number"]
vote([others[0], others[2]], second)
others[0].expect_outcome(second)
others[0].expect_outcome(first, "superseded")
evidence = [event for bot in others for event in bot.events if event.get("kind") == "misbehaviour"]
assert not evidence, evidence
assert others[0].members()[owner.id] == "validator"
