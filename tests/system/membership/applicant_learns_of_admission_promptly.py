"""The owners take 15 s to vote. The applicant learns the result, and then votes on a proposal that
was opened before its admission."""
from bots import *

bots = community(3)
earlier = bots[0].propose("amend voting-period=3d")
new = invite(bots[0], "b4")
number = new.expect("join_progress", phase="voting")["proposal"]
time.sleep(15)
vote(bots[1:], number)
decided = bots[0].expect_outcome(number)
delay = new.expect("join_progress", phase="member")["received_at"] - decided["received_at"]
new.expect_status(new, "validator")
new.run(f"vote {earlier} no")
bots[0].expect("voted", proposal=earlier, voter={"id": new.id}, choice="no")
print(f"the applicant was a member {delay:.2f} s after the decision")
