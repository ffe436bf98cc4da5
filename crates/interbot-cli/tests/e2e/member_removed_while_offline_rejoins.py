"""A member is removed while its bot is offline. It joins again with its old stored state."""
from bots import *

*voters, offline = community(4)
offline.quit()
vote(voters[1:], propose(voters[0], "remove b4"))
voters[0].expect("removed", who=offline.id)
back = Bot("b4", "join", voters[0].ask("invite", "invitation")["line"])
vote(voters[1:], back.expect("joining", state="voting")["proposal"])
back.expect("joining", state="member")
until(lambda: members(voters[0])[back.id] == "validator")
verdict(True, "the bot is a validator again")
