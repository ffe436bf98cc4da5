// Browsing and editing the shared data.

import {
  button, buttons, byId, choice, element, field, openDialog, paragraph, perform, request, show,
  showReceipt, table,
} from "./ui.js";

const COUNTER = "counter";
const FORMATS = { text: "Text", json: "JSON" };

/** Reads the current page again. */
let reload = () => {};
/** The namespace to select as soon as the bot lists it. */
let awaited;

const selected = () => JSON.parse(byId("namespace").value || "null");
const optionValue = ({ namespace, kind }) => JSON.stringify({ namespace, kind });

export function showNamespaces({ namespaces, namespace_details }) {
  const select = byId("namespace");
  const values = namespace_details.map(optionValue);
  const before = select.value;
  byId("browser").hidden = values.length === 0;
  if (values.length === 0) show("entries", table(namespaces));
  if (values.join() !== [...select.options].map((option) => option.value).join()) {
    const option = ([name, kind], index) =>
      new Option(`${name.text} (${kind.text})`, values[index], false, values[index] === before);
    select.replaceChildren(...namespaces.rows.map(option));
  }
  if (values.includes(awaited)) [select.value, awaited] = [awaited, undefined];
  if (select.value && select.value !== before) browse();
}

function browse(cursor, query = { ...selected(), prefix: byId("prefix").value }) {
  reload = () => browse(cursor, query);
  perform("entries", { type: "browse", ...query, cursor }, ({ table: entries, keys, next }) => {
    Object.assign(byId("next"), { hidden: !next, onclick: () => browse(next, query) });
    const { namespace, kind } = query;
    const onSelect = (row) =>
      openKey({ namespace, kind, key: keys[row] }, entries.rows[row][0].text);
    return table(entries, { columns: ["Key", "Value", "Total", "Author", "Written"], onSelect });
  });
}

/** Shows the history of a key, and the ways to change it. `title` is the key, escaped. */
function openKey(target, title) {
  const isCounter = target.kind === COUNTER;
  const remove = () =>
    openDialog(`Delete ${title}?`, paragraph("", "It is deleted at every member."), {
      verb: "Delete",
      toAction: () => ({ type: "delete", ...target }),
      onDone: reload,
    });
  const change = isCounter
    ? button("Add to it", () => increment(target, title))
    : button("Edit", () => edit(target, title).catch((error) => showReceipt(error.message)));
  openDialog(title, [
    element("div", { id: "history", class: "scroll" }),
    element("div", { class: "writers" }, buttons(change, button("Delete", remove))),
  ]);
  if (isCounter) return;
  perform("history", { type: "history", ...target }, (history) =>
    table(history.table, { columns: ["Value", "Author", "Written"] }));
}

const valueFields = (value, format) => [
  field("Value", "textarea", { name: "text", rows: 5, value }),
  choice("Format", "format", FORMATS, format),
];

async function edit(target, title) {
  const { text, is_json, expires_at } = await request("action", { type: "get", ...target });
  const expiry = expires_at && `It expires on ${new Date(expires_at).toLocaleString()}.`;
  const fields = [...valueFields(text, is_json ? "json" : "text"), paragraph("muted", expiry)];
  openDialog(`Edit ${title}`, fields, {
    verb: "Save",
    toAction: ({ text, format }) =>
      ({ type: "put", ...target, text, is_json: format === "json", expires_at }),
    onDone: reload,
  });
}

const amountField = () =>
  field("Amount, which may be negative", "input", { name: "amount", type: "number", value: "1" });

function increment({ namespace, key }, title) {
  openDialog(`Add to ${title}`, amountField(), {
    verb: "Add",
    toAction: ({ amount }) => ({ type: "increment", namespace, key, amount: Number(amount) }),
    onDone: reload,
  });
}

// A new key is of the same kind as the namespace that is shown.
byId("add").onclick = () => {
  const { namespace: value, kind } = selected() ?? { kind: "last_writer_wins" };
  const isCounter = kind === COUNTER;
  const fields = [
    field("Namespace", "input", { name: "namespace", value, required: "" }),
    field("Key", "input", { name: "key", required: "" }),
    ...(isCounter ? [amountField()] : valueFields()),
  ];
  openDialog(isCounter ? "Add to a counter" : "Add a value", fields, {
    verb: "Save",
    toAction: ({ namespace, key, amount, text, format }) =>
      isCounter
        ? { type: "increment", namespace, key, amount: Number(amount) }
        : { type: "put", namespace, kind, key, text, is_json: format === "json" },
    onDone: ({ namespace }) => {
      awaited = optionValue({ namespace, kind });
      reload();
    },
  });
};

byId("namespace").onchange = () => browse();
byId("browser").onsubmit = (event) => {
  event.preventDefault();
  browse();
};
