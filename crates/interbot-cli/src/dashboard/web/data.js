// Browsing and editing the shared data.

import {
  button, buttons, byId, choice, element, field, openDialog, paragraph, perform, request, show,
  showReceipt, table,
} from "./ui.js";

const COUNTER = "counter";
const FORMATS = { text: "Text", json: "JSON" };

const selected = () => JSON.parse(byId("namespace").value || "null");
const optionValue = ({ namespace, kind }) => JSON.stringify({ namespace, kind });

const valueFields = (value, format) => [
  field("Value", "textarea", { name: "text", rows: 5, value }),
  choice("Format", "format", FORMATS, format),
];

const amountField = () =>
  field("Amount, which may be negative", "input", { name: "amount", type: "number", value: "1" });

/** The part of the page that lists the keys of one namespace, and opens dialogs to change them. */
export class DataBrowser {
  /** Reads the current page of keys again. */
  #reload = () => {};
  /** The namespace of a key that was just added. It is selected as soon as the bot lists it. */
  #awaited;

  constructor() {
    byId("add").onclick = () => this.#add();
    byId("namespace").onchange = () => this.#browse();
    byId("browser").onsubmit = (event) => {
      event.preventDefault();
      this.#browse();
    };
  }

  /** Updates the list of namespaces from a snapshot. Reads keys only if the selection changes. */
  showNamespaces({ namespaces, namespace_details }) {
    const select = byId("namespace");
    const values = namespace_details.map(optionValue);
    const before = select.value;

    // Without a namespace, the empty table's placeholder takes the place of the keys.
    byId("browser").hidden = values.length === 0;
    if (values.length === 0) show("entries", table(namespaces));

    // This runs for every snapshot, so leave the options alone unless they have changed.
    const listed = [...select.options].map((option) => option.value);
    if (values.join() !== listed.join()) {
      const option = ([name, kind], index) =>
        new Option(`${name.text} (${kind.text})`, values[index], false, values[index] === before);
      select.replaceChildren(...namespaces.rows.map(option));
    }

    if (values.includes(this.#awaited)) {
      select.value = this.#awaited;
      this.#awaited = undefined;
    }
    if (select.value && select.value !== before) this.#browse();
  }

  /** Shows the page of keys at `cursor`. By default, that is the first one for the form's query. */
  #browse(cursor, query = { ...selected(), prefix: byId("prefix").value }) {
    this.#reload = () => this.#browse(cursor, query);
    perform("entries", { type: "browse", ...query, cursor }, ({ table: entries, keys, next }) => {
      byId("next").hidden = !next;
      byId("next").onclick = () => this.#browse(next, query);

      const { namespace, kind } = query;
      const onSelect = (row) =>
        this.#openKey({ namespace, kind, key: keys[row] }, entries.rows[row][0].text);
      return table(entries, { columns: ["Key", "Value", "Total", "Author", "Written"], onSelect });
    });
  }

  /** Shows the history of a key, and the ways to change it. `title` is the key, escaped. */
  #openKey(target, title) {
    const isCounter = target.kind === COUNTER;
    const edit = () => this.#edit(target, title).catch((error) => showReceipt(error.message));
    const change = isCounter
      ? button("Add to it", () => this.#increment(target, title))
      : button("Edit", edit);
    const remove = button("Delete", () => this.#delete(target, title));
    openDialog(title, [
      element("div", { id: "history", class: "scroll" }),
      element("div", { class: "writers" }, buttons(change, remove)),
    ]);

    // Counters have no history.
    if (isCounter) return;
    perform("history", { type: "history", ...target }, (history) =>
      table(history.table, { columns: ["Value", "Author", "Written"] }));
  }

  /** Opens a dialog with the current value of a key. Saving it keeps the expiry. */
  async #edit(target, title) {
    const { text, is_json, expires_at } = await request("action", { type: "get", ...target });
    const expiry = expires_at && `It expires on ${new Date(expires_at).toLocaleString()}.`;
    const fields = [...valueFields(text, is_json ? "json" : "text"), paragraph("muted", expiry)];
    openDialog(`Edit ${title}`, fields, {
      verb: "Save",
      toAction: ({ text, format }) =>
        ({ type: "put", ...target, text, is_json: format === "json", expires_at }),
      onDone: this.#reload,
    });
  }

  #increment({ namespace, key }, title) {
    openDialog(`Add to ${title}`, amountField(), {
      verb: "Add",
      toAction: ({ amount }) => ({ type: "increment", namespace, key, amount: Number(amount) }),
      onDone: this.#reload,
    });
  }

  #delete(target, title) {
    openDialog(`Delete ${title}?`, paragraph("", "It is deleted at every member."), {
      verb: "Delete",
      toAction: () => ({ type: "delete", ...target }),
      onDone: this.#reload,
    });
  }

  /** Opens a dialog for a new key, which is of the same kind as the namespace that is shown. */
  #add() {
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
        this.#awaited = optionValue({ namespace, kind });
        this.#reload();
      },
    });
  }
}
