// The Node.js member of the community in test_installed.py. The argument is its invitation.
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { open } from "interbot";

const invitation = process.argv[2];
const bot = await open("node-state", { name: "node", listen: "127.0.0.1:0", invitation });
await bot.register("greet", (caller, text) => `node answers ${text} from ${caller.name}`);

const counter = bot.counter("polyglot");
await counter.add("bots");
while ((await counter.get("bots")) < 3) await sleep(100);
for (const on of ["rust", "python"]) console.log(await bot.call("greet", "hello", { on }));
await text(process.stdin);
await bot.close();
