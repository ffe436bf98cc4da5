// Browsing and editing the shared data.

import {
  button, buttons, byId, choice, element, field, openDialog, paragraph, perform, request, show,
  showReceipt, table,
} from "./ui.js";

const MAP = "last_writer_wins";
const PER_AUTHOR = "per_author";
const COUNTER = "counter";
const KINDS = {
  [MAP]: "map: the last writer wins",
  [PER_AUTHOR]: "per-author: each member has its own",
  [COUNTER]: "counter: all amounts add up",
};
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
  reload = () => {};
  /** The namespace of a key that was just added. It is selected as soon as the bot lists it. */
  #awaited;
  /** The namespace whose keys were last requested. */
  #browsed;
  /** The name and kind of each namespace. */
  #namespaces = [];
  #ownId;

  constructor() {
    byId("add").onclick = () => this.#add();
    byId("namespace").onchange = () => this.#browse();
    byId("browser").onsubmit = (event) => {
      event.preventDefault();
      this.#browse();
    };
  }

  /** Updates the list of namespaces from a snapshot. Reads keys only if the selection changes. */
  showNamespaces({ namespaces, namespace_details, member_details }) {
    this.#namespaces = namespace_details;
    this.#ownId = member_details.find(({ route }) => route === "local")?.id;

    const select = byId("namespace");
    const values = namespace_details.map(optionValue);
    const before = select.value;

    // Without a namespace, the empty table's placeholder takes the place of the keys.
    byId("browser").hidden = values.length === 0;
    if (values.length === 0) this.#clear(table(namespaces));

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

  /** Shows `placeholder` in place of the keys. */
  #clear(placeholder) {
    byId("next").hidden = true;
    show("read-at");
    show("entries", placeholder);
  }

  /** Shows the page of keys at `cursor`. By default, that is the first one for the form's query. */
  #browse(cursor, query = { ...selected(), prefix: byId("prefix").value }) {
    this.reload = () => this.#browse(cursor, query);

    // On a slow line, the previous keys would otherwise stay under the new name for a while.
    if (optionValue(query) !== this.#browsed) this.#clear(paragraph("muted", "Loading…"));
    this.#browsed = optionValue(query);

    perform("entries", { type: "browse", ...query, cursor }, (page) => {
      const { table: entries, keys, authors, next } = page;
      show("read-at", `As of ${new Date().toLocaleString()}. Press Show to read the keys again.`);
      byId("next").hidden = !next;
      byId("next").onclick = () => this.#browse(next, query);

      const { namespace, kind } = query;
      const onSelect = (row) => {
        const canChange = kind !== PER_AUTHOR || authors[row] === this.#ownId;
        this.#openKey({ namespace, kind, key: keys[row] }, entries.rows[row][0].text, canChange);
      };
      return table(entries, { columns: ["Key", "Value", "Total", "Author", "Written"], onSelect });
    });
  }

  /** Shows the history of a key, and the ways to change it. `title` is the key, escaped. */
  #openKey(target, title, canChange) {
    const isCounter = target.kind === COUNTER;
    const edit = () => this.#edit(target, title).catch((error) => showReceipt(error.message));
    const change = isCounter
      ? button("Add to it", () => this.#increment(target, title))
      : button("Edit", edit);
    const remove = button("Delete", () => this.#delete(target, title));
    const note = "You have selected another member's value, which only that member can change.";
    const actions = canChange ? buttons(change, remove) : paragraph("muted", note);
    openDialog(title, [
      element("div", { id: "history", class: "scroll" }),
      element("div", { class: "writers" }, actions),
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
      onDone: () => this.reload(),
    });
  }

  #increment({ namespace, key }, title) {
    openDialog(`Add to ${title}`, amountField(), {
      verb: "Add",
      toAction: ({ amount }) => ({ type: "increment", namespace, key, amount: Number(amount) }),
      onDone: () => this.reload(),
    });
  }

  #delete(target, title) {
    const effect =
      target.kind === PER_AUTHOR
        ? "Only this bot's own value is deleted. Those of other members stay."
        : "It is deleted at every member.";
    openDialog(`Delete ${title}?`, paragraph("", effect), {
      verb: "Delete",
      toAction: () => ({ type: "delete", ...target }),
      onDone: () => this.reload(),
    });
  }

  /** Returns the kind of the namespace `name`. That is a map unless it exists only as another. */
  #kindOf(name) {
    const kinds = this.#namespaces.filter((one) => one.namespace === name).map((one) => one.kind);
    return kinds.length === 0 || kinds.includes(MAP) ? MAP : kinds[0];
  }

  /** Opens a dialog for a new key, by default in the namespace that is shown. */
  #add() {
    const shown = selected() ?? { kind: MAP };
    const namespaceField =
      field("Namespace", "input", { name: "namespace", value: shown.namespace, required: "" });
    const kindField = choice("Kind", "kind", KINDS, shown.kind);
    const keyField = field("Key", "input", { name: "key", required: "" });

    // A counter takes an amount in place of a value.
    const forCounter = [amountField()];
    const forOthers = valueFields();
    const content = element("div", {});
    const showContent = () =>
      content.replaceChildren(...(kindField.control.value === COUNTER ? forCounter : forOthers));
    showContent();

    // The kind follows the name of the namespace, until the owner chooses one.
    namespaceField.control.oninput = ({ target: { value: name } }) => {
      kindField.control.value = name === shown.namespace ? shown.kind : this.#kindOf(name);
      showContent();
    };
    kindField.control.onchange = () => {
      namespaceField.control.oninput = null;
      showContent();
    };

    openDialog("Add a value", [namespaceField, kindField, keyField, content], {
      verb: "Save",
      toAction: ({ namespace, kind, key, amount, text, format }, seen) =>
        kind === COUNTER
          ? { type: "increment", namespace, key, amount: Number(amount) }
          : { type: "put", namespace, kind, key, text, is_json: format === "json", seen },
      onDone: (values) => {
        this.#awaited = optionValue(values);
        this.reload();
      },
    });
  }
}
