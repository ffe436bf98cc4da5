"""An owner who has lost the key joins with a new one, and the others remove the old one."""
from bots import *

ann, bob, lost = community(3)
lost.kill()
new = admit([ann, bob], "new")
for bot in ann, bob, new:
    bot.expect_status(new, "validator")
vote([bob, new], ann.propose(f"remove {lost.id} --reason 'the key is lost'"))
ann.expect("member_removed", member={"id": lost.id})
assert ann.members() == {bot.id: "validator" for bot in (ann, bob, new)}
