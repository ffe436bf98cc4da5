"""The owners take 15 s to vote. The applicant learns the result, and then votes on a proposal that
was opened before its admission."""
from bots import *

bots = community(3)
earlier = propose(bots[0], "amend voting-period=3d")
new = invite(bots[0], "b4")
number = new.expect("joining", state="voting")["proposal"]
time.sleep(15)
vote(bots[1:], number)
decided = bots[0].expect("decided", proposal=number)
delay = new.expect("joining", state="member")["received_at"] - decided["received_at"]
new.expect("member_changed", who=new.id, status="validator")
new.say(f"vote {earlier} no")
bots[0].expect("voted", proposal=earlier, voter=new.id, choice="no")
verdict(True, f"the applicant was a member {delay:.2f} s after the decision")
