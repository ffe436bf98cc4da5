// The web dashboard. The server formats all tables; this script displays them and sends actions.
// Text from the server is only ever inserted as text nodes.

const REFRESH_INTERVAL_MS = 1000;

const byId = (id) => document.getElementById(id);
const dialog = document.querySelector("dialog");

// Move the token out of the address bar. It stays available to this tab.
if (location.hash) {
  sessionStorage.setItem("token", location.hash.slice(1));
  history.replaceState(null, "", location.pathname);
}
addEventListener("hashchange", () => location.reload());

/** Fetches `path`, or posts `action` to it. Throws an error with a message for the owner. */
async function request(path, action) {
  const response = await fetch(path, {
    method: action ? "POST" : "GET",
    headers: { authorization: `Bearer ${sessionStorage.getItem("token")}` },
    body: JSON.stringify(action),
  }).catch(() => {
    throw new Error("`interbot web` is not reachable.");
  });
  const body = await response.json();
  if (!response.ok) throw new Error([body.message, body.hint].filter(Boolean).join("; "));
  return body;
}

function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

const button = (text, onclick) => element("button", { type: "button", onclick }, text);
const paragraph = (className, text) => element("p", { className }, text);

/** Returns a table. If `onSelect` is given, each row's first cell is a button that calls it. */
function table({ header, rows, placeholder }, onSelect) {
  if (rows.length === 0) return paragraph("muted", placeholder);
  const row = (cells, index) => element("tr", {}, ...cells.map(({ text, tone }, column) => {
    const content = onSelect && column === 0 ? button(text, () => onSelect(index)) : text;
    return element("td", { className: tone }, element("bdi", {}, content));
  }));
  const titles = element("tr", {}, ...header.map((title) => element("th", {}, title)));
  const head = header.length ? [element("thead", {}, titles)] : [];
  return element("table", {}, ...head, element("tbody", {}, ...rows.map(row)));
}

/** Makes `target` equal to `source`, changing as little as possible, to keep focus and selection. */
function patch(target, source) {
  const children = [...source.childNodes];
  children.forEach((child, index) => {
    const existing = target.childNodes[index];
    if (existing?.nodeName !== child.nodeName) {
      existing ? existing.replaceWith(child) : target.append(child);
    } else if (child.nodeType === Node.TEXT_NODE) {
      if (existing.data !== child.data) existing.data = child.data;
    } else {
      Object.assign(existing, { className: child.className, onclick: child.onclick });
      patch(existing, child);
    }
  });
  while (target.childNodes.length > children.length) target.lastChild.remove();
}

const show = (id, ...children) => patch(byId(id), element("div", {}, ...children));

/** Shows `content` in the dialog. If `onConfirm` is given, the owner can confirm it. */
function openDialog(title, content, onConfirm) {
  show("dialog-title", title);
  byId("dialog-body").replaceChildren(content);
  byId("confirm").hidden = !onConfirm;
  byId("confirm").onclick = onConfirm;
  dialog.showModal();
}

/** Performs an action, and shows what `render` returns, or the error, in the element `id`. */
async function perform(id, action, render) {
  try {
    show(id, ...render(await request("action", action)));
  } catch (error) {
    show(id, element("span", { className: "bad" }, error.message));
  }
}

const submit = (action) => perform("receipt", action, ({ message }) => [message]);

function openProposal({ id, table: details, can_vote }, isReadOnly) {
  // The dialog repeats the proposal, because the list may have changed under the pointer.
  const vote = (choice, text) => button(text, () =>
    openDialog(`Vote ${choice}?`, table(details), () => submit({ type: "vote", proposal: id, choice })));
  const buttons = can_vote && !isReadOnly ? [vote("yes", "Vote yes"), vote("no", "Vote no")] : [];
  return element("article", {}, table(details), ...buttons);
}

function showProposals({ proposals, proposal_details: details, is_read_only }) {
  const open = details.filter((proposal) => proposal.is_open);
  const articles = open.map((proposal) => openProposal(proposal, is_read_only));
  show("proposals", ...(open.length ? articles : [paragraph("muted", "No proposals are open.")]));
  const closed = { ...proposals, rows: proposals.rows.slice(open.length) };
  show("decisions", table(closed, (row) => openDialog("Proposal", table(details[open.length + row].table))));
}

function showRequests({ requests, request_details, is_read_only }) {
  const propose = (row) => {
    const { applicant, role } = request_details[row];
    const content = table({ ...requests, rows: [requests.rows[row]] });
    openDialog("Propose to admit this bot?", content, () => submit({ type: "admit", bot: applicant.id, role }));
  };
  show("requests", table(requests, is_read_only ? undefined : propose));
  byId("requests-help").hidden = is_read_only || requests.rows.length === 0;
  byId("invite").hidden = is_read_only;
}

function showNamespaces({ namespaces, namespace_details }) {
  const select = byId("namespace");
  const values = namespace_details.map((info) => JSON.stringify(info));
  byId("browser").hidden = values.length === 0;
  if (values.length === 0) show("entries", table(namespaces));
  if (values.join() === [...select.options].map((option) => option.value).join()) return;
  const chosen = select.value;
  select.replaceChildren(...namespaces.rows.map(([name, kind], index) =>
    new Option(`${name.text} (${kind.text})`, values[index], false, values[index] === chosen)));
  if (select.value && select.value !== chosen) browse();
}

function browse(cursor, query = { ...JSON.parse(byId("namespace").value), prefix: byId("prefix").value }) {
  perform("entries", { type: "browse", ...query, cursor }, ({ table: entries, keys, next }) => {
    Object.assign(byId("next"), { hidden: !next, onclick: () => browse(next, query) });
    const showHistory = (row) => {
      openDialog(`History of ${entries.rows[row][0].text}`, "");
      const action = { type: "history", namespace: query.namespace, kind: query.kind, key: keys[row] };
      perform("dialog-body", action, (history) => [table(history.table)]);
    };
    return [table(entries, keys.length ? showHistory : undefined)];
  });
}

byId("namespace").onchange = () => browse();
byId("browser").onsubmit = (event) => {
  event.preventDefault();
  browse();
};
byId("invite").onsubmit = (event) => {
  event.preventDefault();
  perform("invitation", { type: "invite", role: byId("role").value },
    ({ invitation, message }) => [paragraph("", message), element("code", {}, invitation)]);
};

async function refresh() {
  try {
    const snapshot = await request("snapshot");
    document.title = `${snapshot.title} - interbot`;
    show("title", snapshot.title);
    show("problem", ...(snapshot.problem ? [snapshot.problem.text] : []));
    for (const id of ["status", "members", "peers", "events"]) show(id, table(snapshot[id]));
    showProposals(snapshot);
    showRequests(snapshot);
    showNamespaces(snapshot);
    document.querySelector("main").hidden = false;
  } catch (error) {
    show("problem", error.message);
  }
  setTimeout(refresh, REFRESH_INTERVAL_MS);
}

refresh();
