// Browsing and editing the shared data.

import {
  button, buttons, byId, choice, element, field, localTime, openDialog, paragraph, perform, prose,
  request, show, showDialogError, table,
} from "./ui.js";

const MAP = "last_writer_wins";
const PER_AUTHOR = "per_author";
const COUNTER = "counter";
const KINDS = {
  [MAP]: "map: the last writer wins",
  [PER_AUTHOR]: "per-author: each member has its own",
  [COUNTER]: "counter: all amounts add up",
};
const COLUMNS = ["Key", "Id", "Value", "Total", "Author", "Written", "Expires"];
const VALUE_COLUMNS = ["Value", "Author", "Written"];
const FOREIGN_VALUE =
  "You have selected another member's value, which only that member can change.";
const UNSEEN_CHANGE =
  "A member is offline. If it has changed this value, that change is deleted too, unseen.";

const KEEPS_CHANGING =
  "It keeps changing. Stop what writes it, or use `interbot delete`, which does not ask.";
const FORMATS = { text: "Text", json: "JSON" };

const selected = () => JSON.parse(byId("namespace").value || "null");
const optionValue = ({ namespace, kind }) => JSON.stringify({ namespace, kind });
const counterId = ({ namespace, key }) => JSON.stringify([namespace, key]);

const valueFields = (value, format) => [
  field("Value", "textarea", { name: "text", rows: 5, value }),
  choice("Format", "format", FORMATS, format),
];

const amountField = () =>
  field("Amount, which may be negative", "input", { name: "amount", value: "1" });

/** Returns the table of a page of keys, with a column for the expiry if any value has one. */
function withExpiries({ table: entries, expiries }) {
  if (expiries.every(({ text }) => text === "-")) return entries;
  const rows = entries.rows.map((cells, row) => [...cells, expiries[row]]);
  return { ...entries, header: [...entries.header, "Expires"], rows };
}

/**
 * Passes the outcome of `action` to `open`, unless the dialog that asks is no longer shown. By the
 * time of the response, the owner may be typing in another.
 */
const readForDialog = (action, isShown, open) =>
  request("action", action).then(
    (outcome) => isShown() && open(outcome),
    (error) => isShown() && showDialogError(error),
  );

/** The part of the page that lists the keys of one namespace, and opens dialogs to change them. */
export class DataBrowser {
  /** Reads the current page of keys again. */
  reload = () => {};
  /** A key that was just added. It is shown as soon as the bot lists its namespace. */
  #added;
  /** The counters whose latest increment may or may not have been made. */
  #inDoubt = new Set();
  /** The namespace whose keys were last requested. */
  #browsed;
  /** The name and kind of each namespace. */
  #namespaces = [];
  #ownId;
  #isAnyAbsent = false;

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
    this.#isAnyAbsent = member_details.some((it) => it.route === "absent" && !it.is_reader);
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

    if (select.value && select.value !== before) this.#browse();
    this.#showAdded();
  }

  #showAdded() {
    if (!this.#added) return;
    const value = optionValue(this.#added);
    if (!this.#namespaces.map(optionValue).includes(value)) return;
    byId("namespace").value = value;
    this.#browse(this.#added.key);
    this.#added = undefined;
  }

  /** Shows `placeholder` in place of the keys. */
  #clear(placeholder) {
    byId("pages").hidden = true;
    show("read-at");
    show("logs");
    show("entries", placeholder);
  }

  /**
   * Shows the first page for the form's query. If that lacks the key `wanted`, shows the keys that
   * start with it instead, and leaves the form as the owner has filled it in.
   */
  #browse(wanted) {
    const query = { ...selected(), prefix: byId("prefix").value };

    // On a slow line, the previous keys would otherwise stay under the new name for a while.
    if (optionValue(query) !== this.#browsed) this.#clear(paragraph("muted", "Loading…"));
    this.#browsed = optionValue(query);

    this.#showPage(query, [], ({ keys }) => {
      const row = keys.indexOf(wanted);
      if (row >= 0) {
        byId("entries").querySelectorAll("tbody tr")[row].scrollIntoView({ block: "nearest" });
      } else if (wanted) {
        this.#showPage({ ...query, prefix: wanted, isAdded: true }, []);
      }
    });
  }

  /** Shows a page from its top. `cursors` are those of the second page up to this one. */
  async #showPage(query, cursors, onShown) {
    this.reload = () => this.#read(query, cursors);
    const page = await this.reload();
    if (!page) return;
    byId("entries").scrollTop = 0;
    onShown?.(page);
  }

  #read(query, cursors) {
    const { namespace, kind, prefix, isAdded } = query;
    const action = { type: "browse", namespace, kind, prefix, cursor: cursors.at(-1) };
    return perform("entries", action, (page) => {
      const { table: entries, keys, authors, is_log, logs, next } = page;
      const time = localTime(Date.now());
      const isWhole = cursors.length === 0 && !next;
      const number = isWhole ? "" : ` This is page ${cursors.length + 1}.`;
      const scope = isAdded ? " Only keys that start with the added one are listed." : "";
      const order = is_log ? ", oldest first" : "";
      show("read-at", `As of ${time}${order}.${scope} Press Show to read the keys again.${number}`);
      this.#showLogs(logs);

      // Both buttons keep their places, so that a further click does not hit the other one.
      byId("pages").hidden = isWhole;
      byId("previous").disabled = cursors.length === 0;
      byId("previous").onclick = () => this.#showPage(query, cursors.slice(0, -1));
      byId("next").disabled = !next;
      byId("next").onclick = () => this.#showPage(query, [...cursors, next]);

      const onSelect = (row) => {
        const target = { namespace, kind, key: keys[row] };
        const [title, total] = entries.rows[row].map(({ text }) => text);
        if (kind === COUNTER) {
          this.#openCounter(target, title, `As of ${time}, its total was ${total}.`);
        } else {
          this.#openValue(target, title, kind !== PER_AUTHOR || authors[row] === this.#ownId);
        }
      };
      return table(withExpiries(page), { columns: COLUMNS, onSelect });
    });
  }

  /** Offers each of the logs that the page mixes, because only a single one has an order. */
  #showLogs(logs) {
    const open = (prefix) => {
      byId("prefix").value = prefix;
      this.#browse();
    };
    const choices = logs.map(([prefix, text]) => button(text, () => open(prefix)));
    show("logs", logs.length > 0 && "Show one log in its order:", choices);
  }

  /** Shows the history of a key, and the ways to change it. `title` is the key, escaped. */
  #openValue(target, title, canChange) {
    const openEditor = (value) => this.#edit(target, title, value);
    const edit = () => readForDialog({ type: "get", ...target }, isShown, openEditor);
    const actions = canChange
      ? buttons(button("Edit", edit), button("Delete", () => this.#delete(target, title, isShown)))
      : paragraph("muted", FOREIGN_VALUE);
    const isShown = openDialog(title, [
      element("div", { id: "history", class: "scroll" }),
      element("div", { class: "writers" }, actions),
    ]);

    perform("history", { type: "history", ...target }, (history) =>
      table(history.table, { columns: VALUE_COLUMNS }));
  }

  /** Saving asks first if the value is no longer the one that was read. */
  #edit(target, title, { text, is_json, expires_at, seen: original }) {
    const expiry =
      expires_at && `The value that you opened expires on ${localTime(expires_at)}.`;
    const fields = [...valueFields(text, is_json ? "json" : "text"), paragraph("muted", expiry)];
    openDialog(`Edit ${title}`, fields, {
      verb: "Save",
      toAction: ({ text, format }, warnings) => ({
        type: "put",
        ...target,
        text,
        is_json: format === "json",
        is_edit: true,
        seen: warnings.length > 0 ? warnings : original,
      }),
      onDone: () => this.reload(),
    });
  }

  /** `total` is a sentence, with which the owner can tell whether an increment has been made. */
  #openCounter(target, title, total) {
    const increment = () =>
      openDialog(`Add to ${title}`, [paragraph("muted", total), amountField()], {
        verb: "Add",
        toAction: ({ amount }, seen) => this.#incrementAction(target, amount, seen),
        onDone: () => this.reload(),
        onDoubt: (action) => this.#doubt(action),
        onWarned: (action) => this.#settle(action),
      });
    const remove = () => this.#delete(target, title, isShown);
    const actions = buttons(button("Add to it", increment), button("Delete", remove));
    const content = [paragraph("muted", total), element("div", { class: "writers" }, actions)];
    const isShown = openDialog(title, content);
  }

  /** With `seen`, the server adds nothing until the owner has seen the present total. */
  #incrementAction({ namespace, key }, amount, seen) {
    const isRepeat = seen.length > 0 || this.#inDoubt.has(counterId({ namespace, key }));
    return { type: "increment", namespace, key, amount, seen: isRepeat ? seen : null };
  }

  /** Notes that `action` has had no reply. Only an increment does harm if it is repeated. */
  #doubt(action) {
    if (action.type !== "increment") return;
    this.#inDoubt.add(counterId(action));
    return "Show the total";
  }

  /** Ends the doubt about a counter, because the warning about `action` has shown its total. */
  #settle(action) {
    if (action.type !== "increment") return;
    this.#inDoubt.delete(counterId(action));
    this.reload();
  }

  /** Shows the present value. Deleting asks again if it is no longer that one. */
  #delete(target, title, isShown) {
    const effect =
      target.kind === PER_AUTHOR
        ? "Only this bot's own value is deleted. Those of other members stay."
        : "It is deleted at every member.";
    // A counter keeps what a member adds before it has received the deletion.
    const unseen = this.#isAnyAbsent && ![PER_AUTHOR, COUNTER].includes(target.kind) && UNSEEN_CHANGE;
    readForDialog({ type: "preview_deletion", ...target }, isShown, ({ table: value, seen }) => {
      const placeholder = "It has been deleted or has expired meanwhile.";
      const columns = target.kind === COUNTER ? undefined : VALUE_COLUMNS;
      const shown = table({ ...value, placeholder }, { columns });
      const present = element("div", { id: "present", class: "scroll" }, shown);
      let changes = 0;
      openDialog(`Delete ${title}?`, [present, paragraph("", effect), paragraph("warning", unseen)], {
        verb: "Delete",
        toAction: (_, warnings) =>
          ({ type: "delete", ...target, seen: warnings.length > 0 ? warnings : seen }),
        onDone: () => this.reload(),
        // The warning has the newer value.
        onWarned: () => present.replaceChildren(...(++changes > 1 ? prose(KEEPS_CHANGING) : [])),
      });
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
      verb: () => (kindField.control.value === COUNTER ? "Add" : "Save"),
      toAction: ({ namespace, kind, key, amount, text, format }, seen) =>
        kind === COUNTER
          ? this.#incrementAction({ namespace, key }, amount, seen)
          : { type: "put", namespace, kind, key, text, is_json: format === "json", seen },
      onDone: (values, { key }) => {
        this.#added = { ...values, key };
        this.#showAdded();
      },
      onDoubt: (action) => this.#doubt(action),
      onWarned: (action) => this.#settle(action),
    });
  }
}
