"""A voter's stored state is replaced by a backup. It catches up, and signs nothing that conflicts."""
from bots import *

*others, owner = community(4)
owner.quit()
shutil.copy("b4.key.records", "backup")
owner = owner.restart()
first = propose(owner, "remove b2 first reason")
owner.kill()
shutil.copy("backup", "b4.key.records")
owner = owner.restart()
owner.say("propose remove b2 second reason")
second = others[0].expect("proposed", reason="second reason")["proposal"]
vote([others[0], others[2]], second)
others[0].expect("decided", proposal=second, outcome="passed")
others[0].expect("decided", proposal=first, outcome="superseded")
evidence = [e for bot in others for e in bot.events if e["event"] == "misbehaviour"]
status = members(others[0])[owner.id]
verdict(status == "validator" and not evidence, f"the voter is a {status}; evidence: {evidence}")
