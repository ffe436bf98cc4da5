"""A learner's invitation reaches the voters as a request. A key in OpenSSL's format is admitted
without an invitation. A voter is demoted, another resigns, and a learner leaves."""
from bots import *

ann, bob = community(2)
learner = admit([ann, bob], "learner", role="learner")
until(lambda: learner.ask("health", "health")["can_decide"])
guest = invite(learner, "guest")
request = bob.expect("join_requested", who=guest.id, sponsor=learner.id, name="guest")
assert ann.expect("join_requested", who=guest.id) and ann.ask("requests", "requests")["count"] == 1
vote([ann], propose(bob, quoted_command(request).removeprefix("propose ")))
guest.expect("joining", state="member")
ann.expect("member_changed", who=guest.id, status="validator")

# The key pair of RFC 8032, section 7.1, test 1.
with open("bare.key", "w") as file:
    file.write("-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIJ1hsZ3v/VpguoRK9JLsLMREScVpezJpGXA7rAMcrn9g\n-----END PRIVATE KEY-----\n")
with open("bare.pem", "w") as file:
    file.write("-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n-----END PUBLIC KEY-----\n")
number = propose(ann, "admit bare.pem role=learner name=bare")
vote([bob], number)
ann.expect("decided", proposal=number, outcome="passed")
bare = Bot("bare", "join", bob.ask("invite rejoin", "invitation")["line"])
bare.expect("joining", state="member")

vote([bob], propose(ann, "demote guest"))
ann.expect("member_changed", who=guest.id, status="learner")
bob.say("resign")
ann.expect("member_changed", who=bob.id, status="learner", cause="own request")
learner.say("leave")
learner.expect("removed", who=learner.id, cause="own request")
ann.expect("removed", who=learner.id)
expected = {ann.id: "validator", bob.id: "learner", guest.id: "learner", bare.id: "learner"}
verdict(members(ann) == expected, f"members: {sorted(members(ann).values())}")
