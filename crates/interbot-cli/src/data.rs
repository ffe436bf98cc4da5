//! What the bots share, and what an owner may type about it.

use interbot::protocol::data::replica::SyncState;
use interbot::protocol::data::store::{By, Reading, StoreEvent};
use interbot::protocol::data::{EntryHeader, Rule, Value as Said, ValueHash};
use interbot::{BotId, DataEvent, Instant, Node};
pub(crate) use interbot_host::usual_namespaces as namespaces;
use interbot_host::wall_clock;
use serde_json::{Value, json};

use crate::run::{Fields, TerminalApp, name, say};
use crate::words;

/// Everything that can be typed; the first word names the command.
pub(crate) const HELP: [&str; 7] = [
    "put PLACE TEXT: put a text where all bots read it; PLACE is own/KEY, all/KEY or bans/KEY",
    "get PLACE: what is there; own/KEY@bot1… is another bot's own key",
    "del PLACE: take it away again, everywhere",
    "list [own|all|bans]: everything that is shared",
    "why PLACE: who said what about it, when, and what holds",
    "sync: look now whether anything is missing",
    "data: how much there is, and whether this bot has everything",
];

/// Whose word holds in a namespace.
pub(crate) fn rule(namespace: &str) -> Result<Rule, String> {
    let all = namespaces();
    let found = all
        .iter()
        .find(|(known, ..)| *known == namespace)
        .map(|(_, rule, _)| rule);
    let names = || {
        all.iter()
            .map(|(known, ..)| known)
            .collect::<Vec<_>>()
            .join(", ")
    };
    found.ok_or_else(|| {
        format!(
            "there is no namespace `{namespace}`; there are: {}",
            names()
        )
    })
}

/// Where something stands.
struct KeyPlace<'a> {
    namespace: &'a str,
    key: &'a str,
    /// Whose key it is, where each bot has its own.
    owner: Option<BotId>,
}

impl<'a> KeyPlace<'a> {
    fn read(node: &Node, text: &'a str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is no place: write own/KEY, all/KEY or bans/KEY");
        let (namespace, key) = text.split_once('/').ok_or_else(wrong)?;
        if rule(namespace).map_err(|_| wrong())? != Rule::Own {
            return Ok(Self {
                namespace,
                key,
                owner: None,
            });
        }
        // Any other @ belongs to the key.
        let Some((key, who)) = key
            .rsplit_once('@')
            .filter(|(_, who)| who.starts_with("bot1"))
        else {
            return Ok(Self {
                namespace,
                key,
                owner: Some(node.id()),
            });
        };
        let owner = match who.parse() {
            Ok(owner) => owner,
            Err(error) if who.len() >= BotId::TEXT_LEN => return Err(format!("{error}")),
            Err(_) => find_author(node, who)?,
        };
        Ok(Self {
            namespace,
            key,
            owner: Some(owner),
        })
    }

    /// Nobody writes under another's key.
    fn to_write(&self, node: &Node) -> Result<(), String> {
        match self.owner {
            Some(owner) if owner != node.id() => {
                Err("only the bot itself writes under its own keys".to_string())
            }
            _ => Ok(()),
        }
    }
}

/// A bot that has own keys here, by the first characters of its id.
fn find_author(node: &Node, text: &str) -> Result<BotId, String> {
    let listed = node
        .data()
        .into_iter()
        .flat_map(|data| data.list(wall_clock(), "own"));
    let mut found: Vec<BotId> = listed
        .filter_map(|(owner, ..)| owner)
        .filter(|owner| owner.to_string().starts_with(text))
        .collect();
    found.sort_unstable();
    found.dedup();
    match found[..] {
        [owner] => Ok(owner),
        [] => Err(format!(
            "no bot named `{text}` has put anything under keys of its own: see `list own`"
        )),
        _ => Err(format!(
            "`{text}` stands for {} bots: write more of the id",
            found.len()
        )),
    }
}

/// Carries out a command about data; nothing when it is none. The error says what to do instead.
pub(crate) fn command(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    line: &str,
) -> Option<Result<(), String>> {
    let (verb, rest) = line
        .trim()
        .split_once(char::is_whitespace)
        .unwrap_or((line.trim(), ""));
    let rest = rest.trim();
    Some(match (verb, rest) {
        ("put", _) => put(app, node, now, rest),
        ("get", place) if !place.is_empty() => get(app, node, now, place),
        ("del", place) if !place.is_empty() => delete(app, node, now, place),
        ("why", place) if !place.is_empty() => why(node, place),
        ("get" | "del" | "why", _) => {
            Err(format!("write `{verb} PLACE`, such as `{verb} all/topic`"))
        }
        ("list", only) => list(node, only),
        ("sync", "") => {
            node.synchronise(now);
            status(node).map(|fields| say("data", &fields))
        }
        ("data", "") => status(node).map(|fields| say("data", &fields)),
        _ => return None,
    })
}

fn put(app: &mut TerminalApp, node: &mut Node, now: Instant, typed: &str) -> Result<(), String> {
    let (place, text) = typed
        .split_once(char::is_whitespace)
        .ok_or("write `put PLACE TEXT`, such as `put all/topic tea`")?;
    let at = KeyPlace::read(node, place)?;
    at.to_write(node)?;
    node.put(now, at.namespace, at.key, text.trim().to_string(), None)
        .map_err(|error| error.to_string())?;
    app.say_when_durable("put", [("place", json!(place))].into());
    Ok(())
}

fn delete(app: &mut TerminalApp, node: &mut Node, now: Instant, place: &str) -> Result<(), String> {
    let at = KeyPlace::read(node, place)?;
    at.to_write(node)?;
    node.delete(now, at.namespace, at.key)
        .map_err(|error| error.to_string())?;
    app.say_when_durable("deleted", [("place", json!(place))].into());
    Ok(())
}

fn get(app: &mut TerminalApp, node: &mut Node, now: Instant, place: &str) -> Result<(), String> {
    let at = KeyPlace::read(node, place)?;
    let data = node.data().ok_or("this bot shares no data")?;
    let found = data.get(wall_clock(), at.namespace, at.owner.as_ref(), at.key);
    let Some(reading) = found else {
        return Err(format!(
            "there is nothing at {place}; `why {place}` says more"
        ));
    };
    if let Said::Outside { hash, .. } = reading.value {
        // It is on the disk, or at a neighbour.
        app.asked_for.push((hash, place.to_string()));
        node.load(now, hash);
        return Ok(());
    }
    say(
        "value",
        &[&[("place", json!(place))][..], &about(&reading)].concat(),
    );
    Ok(())
}

fn list(node: &Node, only: &str) -> Result<(), String> {
    let data = node.data().ok_or("this bot shares no data")?;
    let declared = namespaces();
    let wanted: Vec<&str> = declared
        .iter()
        .map(|(known, ..)| known)
        .filter(|known| only.is_empty() || only == *known)
        .collect();
    if wanted.is_empty() {
        return Err(format!(
            "there is no `{only}`: write `list own`, `list all`, `list bans` or `list`"
        ));
    }
    let mut count = 0;
    for namespace in wanted {
        for (owner, key, reading) in data.list(wall_clock(), namespace) {
            let place = place(namespace, key, owner.as_ref());
            say(
                "value",
                &[&[("place", json!(place))][..], &about(&reading)].concat(),
            );
            count += 1;
        }
    }
    say("listed", &[("values", json!(count))]);
    Ok(())
}

fn why(node: &Node, place: &str) -> Result<(), String> {
    let at = KeyPlace::read(node, place)?;
    let data = node.data().ok_or("this bot shares no data")?;
    let Some(why) = data.why(wall_clock(), at.namespace, at.owner.as_ref(), at.key) else {
        return Err(format!("nobody said anything about {place}"));
    };
    let rule = match why.rule {
        Rule::Own => "each bot writes its own".to_string(),
        Rule::Shared => "the newest word holds".to_string(),
        Rule::Threshold(least) => format!("a value holds once {least} members say it"),
    };
    let is_deleted = why.holds.is_none() && why.rule == Rule::Shared;
    let holds = why
        .holds
        .as_ref()
        .map_or(Value::Null, |reading| text(&reading.value));
    say(
        "why",
        &[
            ("place", json!(place)),
            ("rule", json!(rule)),
            ("holds", holds),
        ],
    );
    for header in &why.said {
        let mut fields = word(header);
        if is_deleted {
            // What was taken away is not to be read here either.
            fields.retain(|(name, _)| *name != "value");
            say("said", &fields);
            continue;
        }
        // With it anybody can check the word.
        fields.push(("signed", json!(words::hex(header.bytes()))));
        say("said", &fields);
    }
    for header in &why.waiting {
        say("waits", &word(header));
    }
    Ok(())
}

/// How much there is, and whether this bot has everything.
pub(crate) fn status(node: &mut Node) -> Result<Fields, String> {
    let status = node.data_status().ok_or("this bot shares no data")?;
    let mut fields: Fields = state(&status.state);
    fields.push(("entries", json!(status.entries)));
    fields.push(("root", json!(words::hex(&status.root.0[..8]))));
    fields.push(("missing_values", json!(status.missing_values)));
    // They had nothing to show that this bot could take: a wrong clock, other members or namespaces, or a lie.
    fields.push(("others_differ", json!(status.dissent)));
    Ok(fields)
}

/// Tells what happened to the data.
pub(crate) fn tell(app: &mut TerminalApp, event: &DataEvent) {
    match event {
        DataEvent::Store(StoreEvent::Changed(header)) => say("changed", &word(header)),
        DataEvent::Store(event) => say("data_note", &note(event)),
        DataEvent::State(to) => say("data_state", &state(to)),
        DataEvent::Progress { done, expected } => {
            say(
                "data_progress",
                &[("done", json!(done)), ("expected", json!(expected))],
            );
        }
        DataEvent::Merged(report) => {
            let fields = [
                ("taken", json!(report.taken)),
                ("overridden", json!(report.overridden)),
                ("parked", json!(report.parked)),
                ("refused", json!(report.refused)),
            ];
            say("data_merged", &fields);
        }
        DataEvent::Value { hash, value } => {
            for (_, place) in app.asked_for.extract_if(.., |(wanted, _)| wanted == hash) {
                let value = value.as_ref().map_or(Value::Null, |value| bytes(value));
                say("value", &[("place", json!(place)), ("value", value)]);
            }
        }
        DataEvent::Diverged(divergence) => {
            let says = "its data stay different from this bot's, though both compared them: one of the two is broken, or lies";
            say(
                "data_diverged",
                &[("peer", name(divergence.peer)), ("says", json!(says))],
            );
        }
        // Nothing that this version knows.
        _ => {}
    }
}

/// A value that the owner asked for, and where it stands.
pub(crate) type AskedFor = Vec<(ValueHash, String)>;

fn place(namespace: &str, key: &str, owner: Option<&BotId>) -> String {
    match owner {
        Some(owner) => format!("{namespace}/{key}@{}", owner.short()),
        None => format!("{namespace}/{key}"),
    }
}

/// What somebody signed.
fn word(header: &EntryHeader) -> Fields {
    let author = header.author();
    let owner = (header.namespace() == "own").then_some(&author);
    let mut fields: Fields = [(
        "place",
        json!(place(header.namespace(), header.key(), owner)),
    )]
    .into();
    fields.push(("by", name(author)));
    fields.push(("written", json!(words::utc(header.version().time()))));
    fields.push(("value", header.value().as_ref().map_or(Value::Null, text)));
    fields
}

fn about(reading: &Reading) -> Fields {
    let by = match reading.by {
        By::Member(who, version) => {
            return [
                ("value", text(&reading.value)),
                ("by", name(who)),
                ("written", json!(words::utc(version.time()))),
            ]
            .into();
        }
        By::Members(count) => json!(format!("{count} members")),
        By::Owner => json!("this bot's owner"),
        _ => Value::Null,
    };
    [("value", text(&reading.value)), ("by", by)].into()
}

fn text(value: &Said) -> Value {
    match value {
        Said::Inside(value) => bytes(value),
        Said::Outside { length, .. } => json!(format!("{length} bytes: `get` shows them")),
    }
}

fn bytes(value: &[u8]) -> Value {
    std::str::from_utf8(value)
        .map_or_else(|_| json!({ "hex": words::hex(value) }), |text| json!(text))
}

fn note(event: &StoreEvent) -> Fields {
    let (header, says) = match event {
        StoreEvent::Released(header) => (header, "its time has come: it holds now".to_string()),
        StoreEvent::Expired(header) => (header, "its time is over".to_string()),
        StoreEvent::Parked(header) => (
            header,
            "it is of a time to come, and waits: some clock is wrong".to_string(),
        ),
        StoreEvent::Lapsed { author, entries } => {
            let says = format!(
                "what {} wrote after it had left does not count: {entries} entries",
                author.short()
            );
            return [("says", json!(says))].into();
        }
        _ => return [("says", json!(words::spaced(event)))].into(),
    };
    let mut fields = word(header);
    fields.push(("says", json!(says)));
    fields
}

fn state(state: &SyncState) -> Fields {
    let says = match state {
        SyncState::Alone => "nobody is linked".to_string(),
        SyncState::Polling => "asks everybody where their data stand".to_string(),
        SyncState::Fetching { from } => {
            format!("compares with {}, and takes what it lacks", from.short())
        }
        SyncState::Confirming => "asks everybody whether they have the same".to_string(),
        SyncState::Synchronised { witnesses: 0 } => {
            "has everything: there is nobody else".to_string()
        }
        SyncState::Synchronised { witnesses: 1 } => {
            "has everything: 1 other has the same".to_string()
        }
        SyncState::Synchronised { witnesses } => {
            format!("has everything: {witnesses} others have the same")
        }
        _ => String::new(),
    };
    [("state", json!(state.name())), ("says", json!(says))].into()
}
