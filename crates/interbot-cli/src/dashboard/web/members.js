// The members, the proposals about them, and invitations.

import {
  button, buttons, byId, choice, element, field, openDialog, paragraph, properties, prose, readable,
  request, show, svgElement, table, without,
} from "./ui.js";

/** The picture names at most this many members. It shows more as dots. */
const MAX_NAMED = 14;
const ROLES = {
  learner: "learner: writes, but has no vote",
  reader: "reader: cannot write",
  voter: "voter: also proposes and votes",
};

/** The cutoffs of a removal or demotion, by the data that they keep. */
const CUTOFFS = {
  now: "What it has written until now",
  "1d": "What it wrote until a day ago",
  "7d": "What it wrote until a week ago",
  none: "All, whenever it is written",
  all: "Nothing",
};

const AT_ONCE = "This bot's vote decides at once.";
const DURING_THE_VOTE =
  "It serves its users during the vote, and the default keeps what it writes for them. " +
  `If you expect vandalism, choose "${CUTOFFS.now}".`;

/**
 * The default cutoff in each situation (M-49.4): what it keeps, the cutoff that it makes
 * superfluous, and a note for the owner.
 */
const DEFAULT_CUTOFFS = {
  reader: {
    keeps: "Only what is valid now",
    replaces: "now",
    note: "If it has always been a reader, nothing is valid now.",
  },
  removalAtOnce: {
    keeps: CUTOFFS.none,
    replaces: "none",
    note: AT_ONCE,
  },
  demotionAtOnce: {
    keeps: CUTOFFS.now,
    replaces: "now",
    note: AT_ONCE,
  },
  removal: {
    keeps: CUTOFFS.none,
    replaces: "none",
    note: DURING_THE_VOTE,
  },
  demotion: {
    keeps: "All until the voting period ends",
    note: DURING_THE_VOTE,
  },
};

const LOST_IF_REWRITTEN =
  "A value from before that time is lost too if the bot rewrote it afterwards, before any member " +
  "had received it.";

const IS_OFFLINE =
  "is offline. Only the writes that have reached another member are kept, and any others are lost.";

const SLOT_STAYS_USED =
  "Its slot stays used until its voting period ends. This bot has three slots for proposals, " +
  "and a fourth for a removal or a demotion to reader.";

export const isAbsent = ({ route }) => route === "absent";

/** Draws this bot in the middle, and the other members around it. */
function picture(members, onSelect) {
  const others = members.filter(({ route }) => route !== "local");
  const isNamed = others.length <= MAX_NAMED;
  const height = others.length <= 2 ? 90 : 250;
  const position = (member) => {
    if (member.route === "local") return [0, 0];
    const angle = Math.PI + (2 * Math.PI * others.indexOf(member)) / others.length;
    return [140 * Math.cos(angle), 92 * Math.sin(angle)].map(Math.round);
  };
  const line = (member) => {
    const [x2, y2] = position(member);
    return svgElement("line", { class: member.route, x2, y2 });
  };
  const dot = (member, index) => {
    const [x, y] = position(member);
    const isLocal = member.route === "local";
    const letters = [...member.name];
    const name = letters.length > 12 ? `${letters.slice(0, 11).join("")}…` : member.name;
    return svgElement(
      "g",
      { class: member.route, transform: `translate(${x} ${y})`, onclick: () => onSelect(index) },
      svgElement("title", {}, member.name),
      svgElement("circle", { r: isLocal ? 12 : isNamed ? 9 : 4 }),
      (isNamed || isLocal) && svgElement("text", { y: y < -1 ? -16 : 28 }, name),
    );
  };
  const linked = others.filter(({ route }) => route === "direct").length;
  const attributes = {
    viewBox: `-200 ${-height / 2} 400 ${height}`,
    role: "img",
    "aria-label": `This bot is linked with ${linked} of ${others.length} other members.`,
  };
  const online = others.filter((member) => !isAbsent(member));
  return svgElement("svg", attributes, online.map(line), members.map(dot));
}

/** Opens a dialog for a proposal with these fields, and one for the reason. */
function propose(title, fields, toChange) {
  const reason = field("Reason, for the other voters", "input", { name: "reason" });
  const note = paragraph("muted", "Proposing counts as this bot's yes vote.");
  openDialog(title, [...fields, reason, note], {
    verb: "Propose",
    toAction: ({ reason, ...values }, seen) =>
      ({ type: "propose", change: toChange(values), reason, seen }),
  });
}

/** Returns the choice of a cutoff, whose first option is one of `DEFAULT_CUTOFFS`. */
function cutoffChoice({ keeps, replaces, note }) {
  const options = { "": keeps, ...CUTOFFS };
  delete options[replaces];
  const control = choice("Its data to keep", "cutoff", options);
  const notes = [paragraph("warning dated", LOST_IF_REWRITTEN), paragraph("muted", note)];
  return element("div", { class: "cutoff" }, control, notes);
}

function openMember({ members, member_details, is_voter, decides_alone, is_read_only }, row) {
  const { id: member, name, is_reader } = member_details[row];
  const subject = () => paragraph("id", member);
  const absence = () =>
    isAbsent(member_details[row]) && !is_reader && paragraph("warning", `${name} ${IS_OFFLINE}`);
  const cutoffs = (change) =>
    cutoffChoice(DEFAULT_CUTOFFS[is_reader ? "reader" : decides_alone ? `${change}AtOnce` : change]);
  const roleChoice = () => {
    const label = choice("Role", "role", { "": "Choose a role", ...ROLES });
    label.control.required = true;
    return label;
  };
  const setRole = () =>
    propose(`Change the role of ${name}`,
      [subject(), roleChoice(), cutoffs("demotion")],
      ({ role, cutoff }) =>
        ({ type: "set_role", member, role, cutoff: (role === "reader" && cutoff) || null }));
  const rename = () =>
    propose(`Rename ${name}`,
      [subject(), field("New name", "input", { name: "name", required: "" })],
      ({ name }) => ({ type: "rename", member, name }));
  const remove = () =>
    propose(`Remove ${name}`, [subject(), absence(), cutoffs("removal")],
      ({ cutoff }) => ({ type: "remove", member, cutoff: cutoff || null }));
  const actions = [button("Change role", setRole), button("Rename", rename), button("Remove", remove)];
  openDialog(name, [properties(members, row), is_voter && !is_read_only && buttons(actions)]);
}

export function showMembers(snapshot) {
  const { members, member_details: details } = snapshot;
  const hasDiverged = ({ route }) => route === "diverged";
  const isMissing = (member) => isAbsent(member) || hasDiverged(member);
  const online = details.filter((member) => !isMissing(member));
  show("online", `${online.length} of ${details.length} online`);
  byId("diverged").hidden = !details.some(hasDiverged);
  show("picture", picture(details, (index) => openMember(snapshot, index)));

  // The table scrolls, so it starts with the members that are missing.
  const order = [...details.keys()].sort((a, b) => isMissing(details[b]) - isMissing(details[a]));
  const rows = order.map((index) => members.rows[index]);
  const onSelect = (row) => openMember(snapshot, order[row]);
  const columns = ["Name", "Presence", "Role", "Last seen"];
  show("members", table({ ...members, rows }, { columns, onSelect }));
}

function openProposal({ id, table: details, can_vote, own_vote, can_withdraw }, isReadOnly) {
  // The dialog repeats the proposal, because the list may have changed under the pointer.
  const describe = () => table(without(details, "Height"), { isProse: true });
  const confirm = (text, action, note) =>
    button(text, () =>
      openDialog(`${text}?`, [describe(), paragraph("warning", note)], {
        verb: text,
        toAction: () => ({ proposal: id, ...action }),
      }));
  return element(
    "article",
    {},
    describe(),
    !isReadOnly &&
      buttons(
        ["yes", "no"]
          .filter((choice) => can_vote && choice !== own_vote)
          .map((choice) => confirm(`Vote ${choice}`, { type: "vote", choice })),
        can_withdraw && confirm("Withdraw", { type: "withdraw" }, SLOT_STAYS_USED),
      ),
  );
}

function showPending({ pending }) {
  const note = "The voters have not confirmed these actions yet. Keep this bot running.";
  const items = pending.map((summary) => element("li", {}, readable(summary)));
  show("pending", items.length > 0 && [paragraph("warning", note), element("ul", {}, items)]);
}

function ruleField({ name, value, meaning, accepted }) {
  const title = element("span", {}, element("b", {}, name), `: ${meaning}`);
  const label = field(title, "input", { name, value });
  label.append(element("small", { class: "muted" }, accepted));
  return label;
}

export function showProposals(snapshot) {
  const { proposals, proposal_details: details, rules, is_read_only } = snapshot;
  showPending(snapshot);
  const open = details.filter((proposal) => proposal.is_open);
  const articles = open.map((proposal) => openProposal(proposal, is_read_only));
  const none = snapshot.pending.length > 0 ? "None is open yet." : "No proposals are open.";
  // Those that were open when the bot last heard from a member would count down for ever.
  const unknown = snapshot.is_outside && "This bot is not a member, so it follows no proposals.";
  show("proposals", open.length && !unknown ? articles : paragraph("muted", unknown || none));

  const closed = { header: proposals.header, rows: proposals.rows.slice(open.length) };
  const onSelect = (row) =>
    openDialog("Decision", table(details[open.length + row].table, { isProse: true }));
  const options = { columns: ["#", "State", "Change"], onSelect, isProse: true };
  show("decisions", table({ ...closed, placeholder: "Nothing has been decided yet." }, options));

  // Only changed rules are sent, so that an amendment that passes meanwhile is not undone.
  byId("amend").onclick = () =>
    propose("Change the rules", rules.map(ruleField),
      (values) => ({
        type: "amend",
        rules: rules
          .filter(({ name, value }) => values[name].trim() !== value)
          .map(({ name }) => `${name}=${values[name].trim()}`),
      }));
}

/** The invitation that was last created on this page. The bot does not keep its text. */
let created;

/** Shows the text of the `created` invitation for as long as it can be used. */
function showCreated(snapshot) {
  if (!created) return;
  const { id, role, invitation, message, created_at } = created;
  const listed = snapshot?.invitation_details.find((open) => open.id === id);
  if (!id || !snapshot || snapshot.taken_at <= created_at || (listed && !listed.applicant)) {
    const title = id && element("b", {}, `Invitation ${id}, for a ${role}. `);
    const text = element("code", { class: "id" }, invitation);
    show("invitation", paragraph("", title, prose(message)), text);
  } else {
    const text = `The invitation ${id} has been used or revoked, or has expired.`;
    show("invitation", paragraph("muted", text));
  }
}

/** Offers the button only if an invitation for the selected role can be created. */
function showObstacle({ invitation_obstacle, can_invite_back }) {
  const obstacle = can_invite_back && byId("role").value === "rejoin" ? null : invitation_obstacle;
  byId("role").parentElement.hidden = !can_invite_back;
  byId("invite").querySelector("button").hidden = Boolean(obstacle);
  show("obstacle", obstacle);
}

export function showInvitations(snapshot) {
  const { invitations, invitation_details, is_read_only } = snapshot;
  showCreated(snapshot);
  showObstacle(snapshot);
  byId("role").onchange = () => showObstacle(snapshot);

  const revoke = (row) =>
    openDialog("Revoke this invitation?", properties(invitations, row), {
      verb: "Revoke",
      toAction: () => ({ type: "revoke", invitation: invitation_details[row].id }),
    });
  const canRevoke = !is_read_only && invitation_details.some(({ applicant }) => !applicant);
  show(
    "invitations",
    canRevoke && paragraph("muted", "To revoke an unused invitation, select its id."),
    table(invitations, { onSelect: canRevoke ? revoke : undefined }),
  );
}

export function showRequests({ requests, request_details, is_voter, is_read_only }) {
  const admit = (row) => {
    const { applicant } = request_details[row];
    const roles = { "": "no vote: a learner, or a reader if it was invited as one", ...ROLES };
    propose("Admit this bot", [properties(requests, row), choice("Role to grant", "role", roles)],
      ({ role }) => ({ type: "admit", bot: applicant.id, role: role || null }));
  };
  const canAdmit = is_voter && !is_read_only;
  const help = "Members without a vote have invited these bots. A voter must propose them.";
  const columns = ["Applicant", "Role", "Invited by", "Reason"];
  show(
    "requests",
    requests.rows.length > 0 && [
      paragraph("muted", help),
      table(requests, { columns, onSelect: canAdmit ? admit : undefined }),
    ],
  );
}

byId("admit").onclick = () =>
  propose(
    "Admit a key",
    [
      field("Id, as printed by interbot id", "input", { name: "bot", required: "" }),
      field("Name", "input", { name: "name" }),
      choice("Role", "role", ROLES),
    ],
    ({ bot, name, role }) => ({ type: "admit", bot: bot.trim(), name, role }),
  );

byId("invite").onsubmit = async (event) => {
  event.preventDefault();
  const action = { type: "invite", role: byId("role").value };
  // A second invitation would take the place of the first before the owner has seen it.
  const create = event.target.querySelector("button");
  create.disabled = true;
  show("invite-error");
  try {
    created = { ...(await request("action", action)), role: action.role };
    showCreated();
  } catch (error) {
    show("invite-error", prose(error.message));
  }
  create.disabled = false;
};
