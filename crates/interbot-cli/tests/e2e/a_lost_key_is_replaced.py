"""A member's machine is gone for good. Its owner comes in with a new key, and the others remove the old one, at once."""
from bots import *

a, b, lost = village(3, "20s")
lost.kill()
start = time.time()
new = invite(a, "new")
vote([b], b.wait("proposed", who=new.id)["question"])
assert new.wait("joining", state="member"), "the new key is not let in"
asked = propose(a, f"remove {lost.id} this key is lost")
vote([b], asked)
end = a.wait("decided", question=asked)
took, now = time.time() - start, members(a)
holds = end and end["outcome"] == "passed" and new.id in now and lost.id not in now and took < 20
verdict(holds, f"after {took:.0f} s the new key is {now.get(new.id, 'no member')}, the old one {now.get(lost.id, 'no member')}")
