"""A voter has only a copy of its key. It returns with a rejoin invitation while there is no quorum.
A vote that it then casts without a quorum survives a kill."""
from bots import *

ann, bob = community(2)
ann.run("put facts tea hot")
bob.kill()
shutil.rmtree("b2/state")
bob = invite(ann, "b2", role="rejoin")
bob.run("ready")
assert bob.run("get facts tea") == "hot\n"
number = ann.propose("amend voting-period=3d")
assert number == 2, "the return took a proposal"
bob.expect("voted", proposal=number)

ann.process.send_signal(signal.SIGSTOP)
assert bob.json(f"vote {number} yes")["pending"] is not None
bob.kill()
ann.process.send_signal(signal.SIGCONT)
for bot in ann, bob.restart():
    bot.expect_outcome(number)
