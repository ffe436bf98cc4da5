// Requests, tables and dialogs. Text from the server is only ever inserted as text nodes.

const RECEIPT_DURATION_MS = 15_000;
/** The server itself waits up to 15 s for a frozen bot, and then reports that. */
const CHANGE_TIMEOUT_MS = 20_000;
const READS = ["browse", "history", "get", "preview_deletion"];
/** The replies to these actions cite keys and values, which are shown as they are. */
const WRITES = ["put", "delete", "increment"];
/** A value with more characters is folded. A line of IRC has fewer. */
const MAX_UNFOLDED = 500;

export const byId = (id) => document.getElementById(id);

/**
 * Fetches `path`, or posts `action` to it. Throws an error with a message for the owner, whose
 * `isInDoubt` is `true` if the action may have changed something nevertheless, and whose
 * `isSilent` is `true` if the server has not responded.
 */
export async function request(path, action) {
  const isChange = action && !READS.includes(action.type);
  let response, body;
  try {
    response = await fetch(path, {
      method: action ? "POST" : "GET",
      headers: {
        authorization: `Bearer ${sessionStorage.getItem("token")}`,
        "idempotency-key": `"${Math.random()}"`,
      },
      body: JSON.stringify(action),
      signal: isChange ? AbortSignal.timeout(CHANGE_TIMEOUT_MS) : null,
    });
    body = await response.json();
    if (response.ok) return body;
  } catch {
    body = { kind: "timeout", message: "The dashboard's server is not reachable.", isSilent: true };
  }

  const isInDoubt = isChange && body.kind === "timeout";
  const cause = [body.message, body.hint].filter(Boolean).join("; ");
  const message = isInDoubt ? `${cause} The change may have been made.` : cause;
  throw Object.assign(new Error(message), { isInDoubt, isSilent: body.isSilent });
}

function fill(node, { onclick, ...attributes }, children) {
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.onclick = onclick ?? null;
  node.append(...children.flat().filter((child) => child || child === 0));
  return node;
}

/** Returns an element. Children may be arrays, and those that are false or empty are omitted. */
export const element = (tag, attributes, ...children) =>
  fill(document.createElement(tag), attributes, children);

export const svgElement = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

export const button = (text, onclick) => element("button", { type: "button", onclick }, text);
export const buttons = (...children) => element("div", { class: "buttons" }, ...children);
export const paragraph = (tone, ...children) => element("p", { class: tone }, ...children);

const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** Formats a date, a timestamp or milliseconds. The page has only the browser's time zone. */
export const localTime = (time) => TIME.format(new Date(time));

// The parts of a message. It cites names and reasons in quotes, and those stay as they are.
export const QUOTED = /"(?:[^"\\]|\\.)*"/.source;
export const CODE = /`[^`]*`/.source;
const TIMESTAMP = /\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/.source;
const NAMED_ID = `(bot1[a-z0-9]{16}) \\((${QUOTED})\\)`;
const HASH = /\b[0-9a-f]{64}(?=[.,] )/.source;

/** Rewrites a message's `bot1… ("name")` as `"name" (bot1…)`, and its times as local ones. */
export const readable = (text) =>
  text.replace(new RegExp(`${NAMED_ID}|${QUOTED}|(${TIMESTAMP})`, "g"), (part, id, name, time) => {
    if (id) return `${name} (${id})`;
    return time && Date.parse(time) ? localTime(time) : part;
  });

/** Returns the nodes for a message. Hashes, and commands between backticks, are set as code. */
export const prose = (text) =>
  readable(text)
    .split(new RegExp(`(${QUOTED}|${CODE}|${HASH})`))
    .map((part, index) =>
      index % 2 && !part.startsWith('"') ? element("code", {}, part.replaceAll("`", "")) : part);

function cellText({ text, tone }, isProse) {
  // Values and keys are never muted, so they stay as they are.
  if (tone === "muted" && new RegExp(`^${TIMESTAMP}$`).test(text)) {
    return element("time", { datetime: text }, localTime(text));
  }
  return isProse ? readable(text) : text;
}

/** Returns a long value as its start, which the owner can unfold. */
function folded(text) {
  const characters = [...text];
  if (characters.length <= MAX_UNFOLDED) return text;
  const start = element("span", {}, `${characters.slice(0, MAX_UNFOLDED / 5).join("")}… `);
  const length = element("b", {}, `${characters.length.toLocaleString()} characters`);
  return element("details", {}, element("summary", {}, start, length), text);
}

/**
 * Returns a table of the server.
 *
 * - `columns` are the titles of the columns to show, in order. The default is all.
 * - `onSelect` turns the first cell of each row into a button, and is called with the row's index.
 * - `isProse` marks text of the ledger, as opposed to shared data.
 *
 * On a narrow screen, a table with values or with more than three columns becomes a list.
 */
export function table({ header, rows, placeholder }, { columns, onSelect, isProse } = {}) {
  if (rows.length === 0) return paragraph("muted", placeholder);
  const indices = columns?.map((title) => header.indexOf(title)).filter((index) => index >= 0) ?? [
    ...rows[0].keys(),
  ];
  const row = (cells, number) =>
    indices.map((index, position) => {
      const cell = cells[index];
      const isValue = header[index] === "Value";
      const isCited = header.length === 0 && cells[0].text === "Reason";
      const text = isValue ? folded(cell.text) : cellText(cell, isProse && !isCited);
      const content = onSelect && position === 0 ? button(text, () => onSelect(number)) : text;
      const attributes = { class: cell.tone, "data-title": header[index] ?? "" };
      return element("td", attributes, element("bdi", {}, content));
    });
  const isWide = indices.length > 3 || header.includes("Value");
  const titles = indices.map((index) => element("th", {}, header[index]));
  return element(
    "table",
    { class: header.length === 0 ? "properties" : isWide ? "stacks" : "" },
    header.length > 0 && element("thead", {}, element("tr", {}, titles)),
    element("tbody", {}, rows.map((cells, number) => element("tr", {}, row(cells, number)))),
  );
}

/** Returns one row of a table as a list of properties. */
export function properties({ header, rows }, row) {
  const pairs = header.map((text, index) => [{ text, tone: "muted" }, rows[row][index]]);
  return table({ header: [], rows: pairs });
}

/** Returns a list of properties without those that have these names. */
export const without = (list, ...names) => ({
  ...list,
  rows: list.rows.filter(([name]) => !names.includes(name.text)),
});

/** Makes `target` equal to `source`, changing as little as possible to keep focus and selection. */
function patch(target, source) {
  const children = [...source.childNodes];
  children.forEach((child, index) => {
    const existing = target.childNodes[index];
    if (existing?.nodeName !== child.nodeName) {
      existing ? existing.replaceWith(child) : target.append(child);
    } else if (child.nodeType === Node.TEXT_NODE) {
      if (existing.data !== child.data) existing.data = child.data;
    } else {
      for (const name of existing.getAttributeNames()) {
        if (!child.hasAttribute(name)) existing.removeAttribute(name);
      }
      for (const { name, value } of child.attributes) existing.setAttribute(name, value);
      existing.onclick = child.onclick;
      patch(existing, child);
    }
  });
  while (target.childNodes.length > children.length) target.lastChild.remove();
}

export const show = (id, ...children) => patch(byId(id), element("div", {}, ...children));

/** Returns a labelled control of a dialog. `tag` is `input`, `textarea` or `select`. */
export function field(label, tag, { value = "", ...attributes }, ...children) {
  const control = element(tag, { autocomplete: "off", ...attributes }, ...children);
  if (value) control.value = value;
  return element("label", { class: "field" }, label, control);
}

/** Returns a labelled choice among `options`, which maps values to their texts. */
export function choice(label, name, options, value) {
  const option = ([value, text]) => element("option", { value }, text);
  return field(label, "select", { name, value }, Object.entries(options).map(option));
}

const dialog = document.querySelector("dialog");
let receiptTimer;

byId("close").onclick = () => dialog.close();
byId("receipt").onclick = () => show("receipt");

// The second click of a double click submits no form. The first may have submitted it already, or
// have put the button under the pointer by opening or closing a dialog.
addEventListener("click", (event) => {
  if (event.detail > 1 && event.target.type === "submit") event.preventDefault();
});

/**
 * Shows `content` in the dialog.
 *
 * If `toAction` is given, the owner can confirm with the button `verb`, which is a text or a
 * function that returns one. `toAction` gets the values of the dialog's fields by their names, and
 * the warnings that the dialog shows. The dialog stays open if the action fails or has new
 * warnings, and otherwise `onDone` gets the values and the outcome. If the action is in doubt,
 * `onDoubt` gets it, and can return another `verb`. `onWarned` gets an action whose warnings the
 * dialog has shown.
 *
 * Returns a function that tells whether this dialog is still shown.
 */
export function openDialog(title, content, options = {}) {
  const { verb = "Confirm", toAction, onDone, onDoubt, onWarned } = options;
  show("receipt");
  show("dialog-title", title);
  show("dialog-error");
  const body = element("div", {}, content);
  byId("dialog-body").replaceChildren(body);
  const confirm = Object.assign(byId("confirm"), { hidden: !toAction });
  let seen;
  const warn = (warnings, format) => {
    seen = warnings;
    show("dialog-warnings", seen.map((text) => paragraph("banner is-warning", format(text))));
    const text = typeof verb === "function" ? verb() : verb;
    confirm.textContent = seen.length > 0 ? `${text} anyway` : text;
  };
  warn([]);
  // A text field's `change` comes when the button is pressed, and would move it from the pointer.
  dialog.oninput = () => warn([]);
  // By the time of the response, the owner may have closed this dialog, or opened another.
  const isShown = () => dialog.open && body.isConnected;
  dialog.firstElementChild.onsubmit = async (event) => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    const action = toAction(values, seen);
    const format = WRITES.includes(action.type) ? String : readable;
    confirm.disabled = true;
    try {
      const outcome = await request("action", action);
      const { message, warnings } = outcome;
      if (!warnings) {
        if (isShown()) dialog.close();
        showReceipt(format(message));
        onDone?.(values, outcome);
      } else if (isShown()) {
        // With the focus in a field, a second Enter would confirm the warnings unread.
        show("dialog-error");
        warn(warnings, format);
        byId("dialog-warnings").focus();
        onWarned?.(action);
      } else {
        showReceipt(`Nothing was changed. ${format(warnings.join(" "))}`);
      }
    } catch (error) {
      const nextVerb = error.isInDoubt && onDoubt?.(action);
      if (nextVerb && isShown()) {
        warn([]);
        confirm.textContent = nextVerb;
      }
      if (isShown()) showDialogError(error);
      else showReceipt(`${title}: ${error.message}`);
    }
    confirm.disabled = false;
  };
  if (!dialog.open) dialog.showModal();
  byId("dialog-title").focus();
  dialog.scrollTop = 0;
  return isShown;
}

export function showDialogError({ message }) {
  show("dialog-error", prose(message));
  byId("dialog-error").scrollIntoView({ block: "nearest" });
}

export function showReceipt(message) {
  show("receipt", message);
  clearTimeout(receiptTimer);
  receiptTimer = setTimeout(() => show("receipt"), RECEIPT_DURATION_MS);
}

/** The latest action of each element. Responses can overtake each other. */
const latestActions = new WeakMap();

/**
 * Performs an action, and shows what `render` returns, or the error, in the element `id`.
 *
 * The response is dropped if a later action has been started for that element. Returns the outcome
 * if it is shown.
 */
export async function perform(id, action, render) {
  // By the time of the response, another dialog may have taken the element's place.
  const target = byId(id);
  latestActions.set(target, action);
  const outcome = await request("action", action).catch((error) => error);
  if (latestActions.get(target) !== action) return;
  const hasFailed = outcome instanceof Error;
  const content = hasFailed ? paragraph("bad", prose(outcome.message)) : render(outcome);
  patch(target, element("div", {}, content));
  if (!hasFailed) return outcome;
}
