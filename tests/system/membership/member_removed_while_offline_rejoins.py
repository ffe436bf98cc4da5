"""A member is removed while its bot is offline. It joins again with its old stored state."""
from bots import *

*voters, offline = community(4)
offline.stop()
vote(voters[1:], voters[0].propose("remove b4"))
voters[0].expect("member_removed", member={"id": offline.id})
back = invite(voters[0], "b4")
vote(voters[1:], back.expect("join_progress", phase="voting")["proposal"])
back.expect("join_progress", phase="member")
voters[0].expect_status(back, "validator")
