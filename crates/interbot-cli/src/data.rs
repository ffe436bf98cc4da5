//! What the bots share, and what an owner may type about it.

use interbot::protocol::data::replica::SyncState;
use interbot::protocol::data::store::{
    ChangeCause, ResolvedValue, StoreEvent, ValueChange, ValueSource,
};
use interbot::protocol::data::{Namespace, SignedEntry, Value as Said, ValueHash};
use interbot::{BotId, DataEvent, Instant, Node};

use interbot_host::{BANS, Hint, list_values, read_value, wall_clock};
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

/// The name of the namespace in which each bot has its own keys.
pub(crate) const OWN: &str = "own";

/// Returns the namespace that `name` stands for, or a message for the owner if it is invalid.
pub(crate) fn namespace(name: &str) -> Result<Namespace, String> {
    interbot_host::namespace(name).map_err(|error| error.to_string())
}

/// Where something stands.
struct KeyPlace<'a> {
    namespace: Namespace,
    key: &'a str,
    /// Whose key it is, where each bot has its own.
    owner: Option<BotId>,
}

impl<'a> KeyPlace<'a> {
    fn read(node: &Node, text: &'a str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is no place: write own/KEY, all/KEY or bans/KEY");
        let (name, key) = text.split_once('/').ok_or_else(wrong)?;
        let namespace = namespace(name).map_err(|_| wrong())?;
        if name != OWN {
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
        let owner = match who.parse::<BotId>() {
            Ok(owner) => owner,
            Err(error) if who.len() >= BotId::TEXT_LEN => return Err(error.with_hint()),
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
        .flat_map(|data| list_values(data, wall_clock(), Namespace::per_author(OWN)));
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
        .map_err(|error| error.with_hint())?;
    app.say_when_durable("put", [("place", json!(place))].into());
    Ok(())
}

fn delete(app: &mut TerminalApp, node: &mut Node, now: Instant, place: &str) -> Result<(), String> {
    let at = KeyPlace::read(node, place)?;
    at.to_write(node)?;
    node.delete(now, at.namespace, at.key)
        .map_err(|error| error.with_hint())?;
    app.say_when_durable("deleted", [("place", json!(place))].into());
    Ok(())
}

fn get(app: &mut TerminalApp, node: &mut Node, now: Instant, place: &str) -> Result<(), String> {
    let at = KeyPlace::read(node, place)?;
    let data = node.data().ok_or("this bot shares no data")?;
    let found = read_value(data, wall_clock(), at.namespace, at.owner.as_ref(), at.key);
    let Some(reading) = found else {
        return Err(format!(
            "there is nothing at {place}; `why {place}` says more"
        ));
    };
    if let Said::Blob { hash, .. } = reading.value {
        // It is on the disk, or at a neighbour.
        app.asked_for.push((hash, place.to_string()));
        node.load_blob(now, hash);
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
    let wanted = if only.is_empty() {
        vec!["all", BANS, OWN]
    } else {
        vec![only]
    };
    let mut count = 0;
    for name in wanted {
        for (owner, key, reading) in list_values(data, wall_clock(), namespace(name)?) {
            let place = place(name, key, owner.as_ref());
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
    let Some(why) = data.provenance(wall_clock(), at.namespace, at.owner.as_ref(), at.key) else {
        return Err(format!("nobody said anything about {place}"));
    };
    let effective = read_value(data, wall_clock(), at.namespace, at.owner.as_ref(), at.key);
    let (rule, is_deleted) = match at.namespace.name() {
        OWN => ("one value per author", false),
        BANS => ("needs endorsements by 2 voters", false),
        _ => ("last writer wins", effective.is_none()),
    };
    let holds = effective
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
    for header in &why.entries {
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
    for header in &why.deferred {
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
    fields.push(("missing_values", json!(status.missing_blobs)));
    // They had nothing to show that this bot could take: a wrong clock, other members or
    // another quota, or a lie.
    fields.push(("others_differ", json!(status.mismatches)));
    Ok(fields)
}

/// Tells what happened to the data.
pub(crate) fn tell(app: &mut TerminalApp, event: &DataEvent) {
    match event {
        DataEvent::Store(StoreEvent::Changed(change)) => match change.cause {
            ChangeCause::LocalWrite | ChangeCause::Override => {}
            _ => say("changed", &change_fields(change)),
        },
        DataEvent::Store(StoreEvent::VotersChanged) => {}
        DataEvent::QuotaMismatch { peer, .. } => {
            let says =
                "its data quota differs from this bot's: configure the same quota on all bots";
            say("data_note", &[("peer", name(*peer)), ("says", json!(says))]);
        }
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
                ("taken", json!(report.added)),
                ("overridden", json!(report.replaced)),
                ("parked", json!(report.deferred)),
                ("refused", json!(report.rejected)),
            ];
            say("data_merged", &fields);
        }
        DataEvent::Blob { hash, value } => {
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

/// Returns the output fields that describe the new value of a key.
fn change_fields(change: &ValueChange) -> Fields {
    let namespace = change.namespace.name();
    let owner = (namespace == OWN).then_some(&change.author);
    [
        ("place", json!(place(namespace, &change.key, owner))),
        ("by", name(change.author)),
        ("written", json!(words::utc(change.written_at))),
        ("value", change.value.as_ref().map_or(Value::Null, text)),
    ]
    .into()
}

/// What somebody signed.
fn word(header: &SignedEntry) -> Fields {
    let author = header.author();
    let owner = (header.namespace().name() == OWN).then_some(&author);
    let mut fields: Fields = [(
        "place",
        json!(place(header.namespace().name(), header.key(), owner)),
    )]
    .into();
    fields.push(("by", name(author)));
    fields.push(("written", json!(words::utc(header.version().time()))));
    fields.push(("value", header.value().as_ref().map_or(Value::Null, text)));
    fields
}

fn about(reading: &ResolvedValue) -> Fields {
    let by = match reading.source {
        ValueSource::Member(who, version) => {
            return [
                ("value", text(&reading.value)),
                ("by", name(who)),
                ("written", json!(words::utc(version.time()))),
            ]
            .into();
        }
        ValueSource::Voters(count) => json!(format!("{count} voters")),
        ValueSource::LocalOverride => json!("this bot's owner"),
        _ => Value::Null,
    };
    [("value", text(&reading.value)), ("by", by)].into()
}

fn text(value: &Said) -> Value {
    match value {
        Said::Inline(value) => bytes(value),
        Said::Blob { length, .. } => json!(format!("{length} bytes: `get` shows them")),
    }
}

fn bytes(value: &[u8]) -> Value {
    std::str::from_utf8(value)
        .map_or_else(|_| json!({ "hex": words::hex(value) }), |text| json!(text))
}

fn note(event: &StoreEvent) -> Fields {
    let (header, says) = match event {
        StoreEvent::Released(header) => (header, "its time has come: it holds now".to_string()),

        StoreEvent::Deferred(header) => (
            header,
            "it is of a time to come, and waits: some clock is wrong".to_string(),
        ),
        StoreEvent::Purged { author, entries } => {
            let says = format!(
                "{entries} entries of {} no longer count, because of its removal or a lower quota",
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
        SyncState::NoPeers => "nobody is linked".to_string(),
        SyncState::Querying => "asks everybody where their data stand".to_string(),
        SyncState::Fetching { from } => {
            format!("compares with {}, and takes what it lacks", from.short())
        }
        SyncState::Confirming => "asks everybody whether they have the same".to_string(),
        SyncState::Synchronised { confirmations: 0 } => {
            "has everything: there is nobody else".to_string()
        }
        SyncState::Synchronised { confirmations: 1 } => {
            "has everything: 1 other has the same".to_string()
        }
        SyncState::Synchronised {
            confirmations: witnesses,
        } => {
            format!("has everything: {witnesses} others have the same")
        }
        _ => String::new(),
    };
    [("state", json!(state.name())), ("says", json!(says))].into()
}
