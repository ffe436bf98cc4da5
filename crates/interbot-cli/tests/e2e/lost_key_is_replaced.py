"""An owner who has lost the key joins with a new one, and the others remove the old one."""
from bots import *

ann, bob, lost = community(3)
lost.kill()
new = admit([ann, bob], "new")
ann.expect("member_changed", who=new.id, status="validator")
vote([bob, new], propose(ann, f"remove {lost.id} the key is lost"))
ann.expect("removed", who=lost.id)
verdict(members(ann) == {bot.id: "validator" for bot in (ann, bob, new)}, f"members: {members(ann)}")
