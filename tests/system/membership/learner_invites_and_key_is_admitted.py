"""A learner's invitation reaches the voters as a request. A key in OpenSSL's format is admitted
without an invitation. A voter is demoted, another resigns, and a learner leaves."""
from bots import *

ann, bob = community(2)
learner = admit([ann, bob], "learner", role="learner")
until(lambda: learner.health()["can_decide"])
guest = invite(learner, "guest")
for voter in ann, bob:
    voter.expect("join_requested", applicant={"id": guest.id, "name": "guest"}, sponsor={"id": learner.id})
assert guest.id in bob.run("requests")
vote([ann], bob.propose("admit " + guest.id))
guest.run("ready")
ann.expect_status(guest, "validator")

# The key pair of RFC 8032, section 7.1, test 1.
os.mkdir("bare")
with open("bare/key", "w") as file:
    file.write("-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIJ1hsZ3v/VpguoRK9JLsLMREScVpezJpGXA7rAMcrn9g\n-----END PRIVATE KEY-----\n")
with open("bare.pem", "w") as file:
    file.write("-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=\n-----END PUBLIC KEY-----\n")
number = ann.propose("admit bare.pem --role learner --name bare")
vote([bob], number)
ann.expect_outcome(number)
bare = invite(bob, "bare", role="rejoin")
bare.run("ready")

vote([bob], ann.propose("demote guest"))
ann.expect_status(guest, "learner")
bob.run("resign --yes")
ann.expect_status(bob, "learner")
learner.run("leave --yes")
for bot in learner, ann:
    bot.expect("member_removed", member={"id": learner.id})
assert ann.members() == {ann.id: "validator", bob.id: "learner", guest.id: "learner", bare.id: "learner"}
