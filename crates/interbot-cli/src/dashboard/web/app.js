// The web dashboard. The server formats all tables; the scripts display them and send actions.

import { DataBrowser } from "./data.js";
import { isAbsent, showInvitations, showMembers, showProposals, showRequests } from "./members.js";
import {
  CODE, QUOTED, button, byId, element, localTime, paragraph, prose, request, show, table, without,
} from "./ui.js";

const REFRESH_INTERVAL_MS = 1000;
/** The server itself waits up to 11 s for a frozen bot, and then reports that. */
const RESPONSE_TIMEOUT_MS = 15_000;
const TONES = { ok: "good", warning: "warning", failed: "bad" };

// Move the token out of the address bar. It stays available to this tab.
if (location.hash) {
  sessionStorage.setItem("token", location.hash.slice(1));
  history.replaceState(null, "", location.pathname);
}
addEventListener("hashchange", () => location.reload());

const dataBrowser = new DataBrowser();
/** The command that starts the server again. Each snapshot has it with its options. */
let serverCommand = "interbot web";

const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const isApplicant = ({ check }) => check === "applicant";
const scrollButton = (text, id) => button(text, () => byId(id).scrollIntoView());

/**
 * Splits a message at its first full stop or semicolon outside quotes, code and parentheses.
 * A colon does not count, because what precedes it can be a mere label, address or time.
 */
function headline(message) {
  const tokens = new RegExp(`${QUOTED}|${CODE}|[()]|[.;] `, "g");
  let depth = 0;
  for (const { 0: token, index } of message.matchAll(tokens)) {
    if (token === "(") depth++;
    else if (token === ")") depth--;
    else if (depth === 0 && /^[.;]/.test(token)) {
      return [message.slice(0, index), message.slice(index + token.length)];
    }
  }
  return [message];
}

function banner(tone, message, advice, action, also) {
  const [lead, details] = headline(message);
  const text = element(
    "div",
    {},
    paragraph(`lead ${tone}`, prose(lead)),
    details && paragraph("", prose(details)),
    also && paragraph("", element("b", {}, "Also: "), prose(also)),
    advice && paragraph("", element("b", {}, "Next step: "), prose(capitalised(advice))),
  );
  return element("div", { class: `banner is-${tone}` }, text, action);
}

/** Leads with the reason why the rest of the page is out of date. */
function showStale(message, advice) {
  document.body.classList.add("stale");
  show("problem", banner("bad", message, advice));
}

/** Leads with the first check that is not passed. The server lists causes before their effects. */
function showProblem({ problem, checks, member_details: members }) {
  if (problem) return showStale(problem.message, problem.advice);
  const problems = checks.filter(({ outcome }) => outcome !== "ok");
  if (problems.length === 0) {
    // A member that is off is no fault of this bot, but its owner should know.
    const absent = members.filter(isAbsent).length;
    if (absent === 0) return show("problem", banner("good", "All checks pass."));
    const verb = absent === 1 ? "is" : "are";
    const count = `${absent} of ${members.length} members ${verb} not online`;
    const action = scrollButton("See the members", "community");
    return show("problem", banner("warning", `${count}. All checks pass.`, null, action));
  }

  // Applicants have their own banners, so that a lasting problem does not hide them.
  const [first, ...others] = problems.filter((check) => !isApplicant(check));
  if (!first) return show("problem");
  const failures = others.filter(({ outcome }) => outcome === "failed");
  const also = failures.map(({ message }) => headline(message)[0]).join("; ");
  const more = others.length > 0 && scrollButton("See the checks", "health");
  const { outcome, message, advice } = first;
  show("problem", banner(TONES[outcome], capitalised(message), advice, more, also));
}

function showDue({ proposal_details, checks, is_read_only }) {
  const due = proposal_details.filter(({ can_vote, own_vote }) => can_vote && !own_vote).length;
  const message = `${due === 1 ? "A proposal waits" : `${due} proposals wait`} for your vote.`;
  const action = scrollButton(is_read_only ? "Read" : "Vote", "voting");
  const applicant = ({ message, advice }) =>
    banner("accent", message, advice, scrollButton("See the applicant", "invitations"));
  show(
    "due",
    due > 0 && banner("accent", message, null, action),
    checks.filter(isApplicant).map(applicant),
  );
}

function showChecks({ checks }) {
  const item = ({ check, outcome, message, advice }) =>
    element(
      "li",
      {},
      element("span", { class: TONES[outcome] }, outcome),
      element(
        "div",
        {},
        element("b", {}, `${capitalised(check)}: `),
        prose(message),
        outcome !== "ok" && advice && paragraph("muted", prose(capitalised(advice))),
      ),
    );
  show("checks", element("ul", {}, checks.map(item)));
}

/** Explains why the page lacks some of its buttons. */
function describeAccess({ is_read_only, is_writer, is_voter, rules }) {
  if (is_read_only) return "This dashboard is read-only.";
  if (!is_writer) return "This bot can neither write nor vote, so its dashboard is read-only.";
  // A community with a fixed member list has no rules, and no votes.
  if (!is_voter && rules.length > 0) return "This bot has no vote, so proposals are read-only.";
}

function showRules({ rules }) {
  const cell = (text, tone = "normal") => ({ text, tone });
  const rows = rules.map(({ name, value, meaning }) =>
    [cell(name, "muted"), cell(value), cell(meaning, "muted")]);
  byId("rulebook").hidden = rows.length === 0;
  show("rules", table({ header: [], rows }, { isProse: true }));
}

function showSnapshot(snapshot) {
  serverCommand = snapshot.command;
  const hasRecovered = document.body.classList.contains("stale") && !snapshot.problem;
  document.body.classList.remove("stale");
  show("as-of", `What follows is as of ${localTime(snapshot.taken_at)}.`);
  const { name } = snapshot.member_details.find(({ route }) => route === "local") ?? {};
  document.title = `${name ?? snapshot.title} - interbot`;
  document.body.classList.toggle("read-only", snapshot.is_read_only);
  document.body.classList.toggle("no-vote", !snapshot.is_voter);
  document.body.classList.toggle("no-write", !snapshot.is_writer);
  show("title", name ?? snapshot.title);
  show("description", snapshot.description);
  show("access", describeAccess(snapshot));
  showProblem(snapshot);
  showDue(snapshot);
  showChecks(snapshot);
  showMembers(snapshot);
  showProposals(snapshot);
  showInvitations(snapshot);
  showRequests(snapshot);
  showRules(snapshot);
  if (hasRecovered) {
    show("invite-error");
    dataBrowser.reload();
  }
  dataBrowser.showNamespaces(snapshot);
  show("events", table(snapshot.events, { isProse: true }));
  const columns = ["Peer", "State", "Path", "Address", "Age", "RTT", "Sent", "Received"];
  show("peers", table(snapshot.peers, { columns }));
  // The checks say the same in the owner's terms.
  show("status", table(without(snapshot.status, "Problem", "Description", "Voting")));
  document.querySelector("main").hidden = false;
}

function showSilence() {
  const advice = "if you reach it through a tunnel, restart the tunnel";
  showStale("Out of date: the dashboard's server does not respond.", advice);
}

function showFailure({ message, isSilent }) {
  const advice =
    `if it has ended, run \`${serverCommand}\`, and open the new link that it prints. ` +
    "If you reach it through a tunnel, restart the tunnel";
  showStale(message, isSilent && advice);
}

async function refresh() {
  // A stalled tunnel keeps the request open, so only a timer reveals it. The request goes on,
  // because a line may also just be slow.
  const timer = setTimeout(showSilence, RESPONSE_TIMEOUT_MS);
  const snapshot = await request("snapshot").catch(showFailure);
  clearTimeout(timer);
  setTimeout(refresh, REFRESH_INTERVAL_MS);
  if (snapshot) showSnapshot(snapshot);
}

refresh();
