"""A member's disk dies; a backup comes back, and its owner asks the same thing again in other words. It stays a member."""
from bots import *

bots = village(4, "10s")
owner = bots.pop()
owner.quit()
shutil.copy("b4.key.records", "backup")
again = Bot("b4", "run")
again.id = owner.id
asked = propose(again, f"remove {bots[1].id} first words")
assert bots[0].wait("proposed", question=asked), "not heard"
again.kill()
shutil.copy("backup", "b4.key.records")
again = Bot("b4", "run")
again.say(f"propose remove {bots[1].id} other words")
others = bots[0].wait("proposed", sponsors_words="other words")
assert others, "its question is not heard"
end = bots[0].wait("decided", question=others["question"])
told = [e["says"] for e in bots[0].events if e["event"] == "contradicted"]
standing = members(bots[0]).get(owner.id)
verdict(end and standing == "voter" and not told, f"its question was {end and end['outcome']}, and it stands as `{standing}`; the others were told: {told}")
