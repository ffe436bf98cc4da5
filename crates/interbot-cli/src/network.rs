//! Who is there: what every member said of itself last, and what an owner may type about it.

use std::collections::BTreeSet;

use interbot::protocol::data::Value as Said;
use interbot::protocol::heads::{Freshness, HeadEntry};
use interbot::protocol::overlay::{Neighbour, Overlay, Role};
use interbot::{BotId, BotInfo, HeadEvent, Instant, Node};
use interbot_host::wall_clock;
use serde_json::{Value, json};

use crate::run::{Fields, name, say};
use crate::words;

/// Everything that can be typed; the first word names the command.
pub(crate) const HELP: [&str; 3] = [
    "who: every member, how it is, and how old that news is",
    "peers: the neighbours, what they are to this bot, and over which links posts go",
    "tree: who is behind which neighbour",
];

/// What this bot tells everybody about itself.
pub(crate) fn card(address: Option<String>) -> BotInfo {
    BotInfo::new(concat!("interbot ", env!("CARGO_PKG_VERSION")), address)
}

/// Carries out a command about the network; nothing when it is none. The error says what to do
/// instead.
pub(crate) fn command(node: &Node, now: Instant, line: &str) -> Option<Result<(), String>> {
    Some(match line.trim() {
        "who" => who(node),
        "peers" => peers(node, now),
        "tree" => tree(node),
        _ => return None,
    })
}

fn who(node: &Node) -> Result<(), String> {
    let (members, not_heard) = members(node);
    members.iter().for_each(|(_, fields)| say("member", fields));
    say(
        "listed",
        &[
            ("members", json!(node.heads().members().len())),
            ("not_heard", json!(not_heard)),
        ],
    );
    Ok(())
}

/// Every member, how it is, and how old that news is; and how many were not heard yet.
pub(crate) fn members(node: &Node) -> (Vec<(BotId, Fields)>, usize) {
    let heads = node.heads();
    let linked: BTreeSet<BotId> = node
        .links()
        .filter(|info| info.open_since.is_some())
        .filter_map(|info| info.peer)
        .collect();
    let mut all = Vec::new();
    let mut silent: BTreeSet<BotId> = heads.members().iter().copied().collect();
    for seen in heads.iter() {
        let (member, state) = (seen.head.author(), seen.head.state());
        silent.remove(&member);
        let mut fields: Fields = [("member", name(member)), ("is", json!(how(&seen)))].into();
        fields.push(("age_s", json!(seen.age.as_secs())));
        fields.push((
            "hops",
            if member == node.id() {
                json!("this bot")
            } else {
                json!(u16::from(seen.hops) + 1)
            },
        ));
        if member != node.id() {
            fields.push(("linked", json!(linked.contains(&member))));
            fields.extend(
                seen.via
                    .filter(|via| *via != member)
                    .map(|via| ("via", name(via))),
            );
        }
        fields.push(("height", json!(state.epoch.height)));
        fields.push(("has_all_data", json!(state.is_synchronised)));
        fields.push(("free_slots", json!(state.free_slots)));
        if let Some(card) = heads.info(&member) {
            fields.push(("runs", json!(card.software)));
            fields.push(("at", json!(card.endpoints)));
        }
        all.push((member, fields));
    }
    let not_heard = |member: &BotId| {
        (
            *member,
            [("member", name(*member)), ("is", json!("not heard yet"))].into(),
        )
    };
    all.extend(silent.iter().map(not_heard));
    for (member, fields) in &mut all {
        let registered = || {
            let name = &node.ledger()?.state().member(member)?.name;
            (!name.is_empty()).then(|| words::visible(name))
        };
        fields.extend(
            name_of(node, member)
                .or_else(registered)
                .map(|name| ("name", json!(name))),
        );
    }
    (all, silent.len())
}

/// What a bot calls itself, under its own key `name`. Nothing keeps two from the same name.
pub(crate) fn name_of(node: &Node, member: &BotId) -> Option<String> {
    match node
        .data()?
        .get(
            wall_clock(),
            interbot::Namespace::per_author("own"),
            Some(member),
            "name",
        )?
        .value
    {
        Said::Inline(name) => Some(words::visible(&String::from_utf8_lossy(&name))),
        // No name has more than 32 bytes.
        Said::Blob { .. } => None,
    }
}

fn peers(node: &Node, now: Instant) -> Result<(), String> {
    let open = || node.links().filter(|info| info.open_since.is_some());
    for info in open() {
        let since = info.open_since.map(|at| now.since(at).as_secs());
        let carries = if info.is_eager {
            "every post"
        } else {
            "what is missing"
        };
        let peer = info.peer.map_or(Value::Null, name);
        let mut fields: Fields = [
            ("peer", peer),
            ("carries", json!(carries)),
            ("open_for_s", json!(since)),
        ]
        .into();
        // A bot that dials only whom it is told to sees no difference between them.
        let found = |all: &Overlay| {
            all.iter()
                .find(|neighbour| Some(neighbour.peer) == info.peer)
                .map(place_of)
        };
        fields.extend(
            node.overlay()
                .map(|all| ("is", json!(found(all).unwrap_or("a visitor")))),
        );
        say("peer", &fields);
    }
    say("listed", &[("peers", json!(open().count()))]);
    Ok(())
}

fn place_of(neighbour: Neighbour) -> &'static str {
    match (neighbour.role, neighbour.local_role) {
        (Role::Parent, _) => "the parent",
        (_, Role::Parent) => "a child",
        (Role::Mesh, _) | (_, Role::Mesh) => "an equal",
        _ => "in reserve",
    }
}

/// A neighbour is one hop away; whoever is behind it is heard by its link first.
fn tree(node: &Node) -> Result<(), String> {
    let heads = node.heads();
    for info in node.links().filter(|info| info.open_since.is_some()) {
        let is_behind = |seen: &HeadEntry| seen.via.is_some() && seen.via == info.peer;
        let mut behind: Vec<HeadEntry> = heads.iter().filter(is_behind).collect();
        behind.retain(|seen| Some(seen.head.author()) != info.peer);
        behind.sort_by_key(|seen| (seen.hops, seen.head.author()));
        let behind: Vec<Value> = behind
            .iter()
            .map(|seen| json!([seen.head.author().to_string(), u16::from(seen.hops) + 1]))
            .collect();
        say(
            "branch",
            &[
                ("peer", info.peer.map_or(Value::Null, name)),
                ("behind_it", json!(behind)),
            ],
        );
    }
    Ok(())
}

fn how(seen: &HeadEntry) -> &'static str {
    match seen.freshness() {
        Freshness::Fresh => "there",
        Freshness::Stale => "not heard for ten minutes",
        Freshness::Silent => "not heard for an hour",
    }
}

/// Tells what was heard of a member.
pub(crate) fn tell(node: &Node, event: &HeadEvent) {
    let says = match event {
        HeadEvent::DuplicateIdentity { .. } => {
            "another bot was started with this bot's key, here or on another machine, and the members hear only that one: stop it, and \
             give it a key of its own with `interbot keygen`. Ten minutes later they hear this one again"
                .to_string()
        }
        HeadEvent::Equivocation { .. } if event.member() == node.id() => {
            "another bot runs with this bot's key, here or on another machine: stop one of the two, and give it a key of its own \
             with `interbot keygen`"
                .to_string()
        }
        HeadEvent::Appeared { age, hops, .. } => {
            format!("it is there, heard {} s ago over {hops} others: `who` shows everybody", age.as_secs())
        }
        HeadEvent::InfoAvailable { member } => {
            let card = node.heads().info(member).unwrap_or_default();
            let offers: Vec<&str> = card.commands.iter().map(|offer| offer.name.as_str()).collect();
            if offers.is_empty() {
                // Whoever wants to know the rest types `who`.
                return;
            }
            format!("it offers {}: `call` runs it", offers.join(", "))
        }
        HeadEvent::MembershipMismatch { epoch, .. } => {
            format!(
                "it takes others for the members than this bot does, at height {}: compare the two lists",
                epoch.height
            )
        }
        HeadEvent::Equivocation { proof, .. } => {
            let signed: Vec<String> = proof.iter().map(|head| words::hex(head.as_bytes())).collect();
            let says = "it says one thing here and another there: it is broken, lies, or two bots run with its key";
            return say("head", &[("member", name(event.member())), ("says", json!(says)), ("signed", json!(signed))]);
        }
        HeadEvent::RollbackDetected { .. } => {
            "this bot's records are an older copy, or were lost: its posts are heard as before, and what others said in the last two \
             minutes may be missing"
                .to_string()
        }
        HeadEvent::ClockSkew { ahead_secs, .. } => {
            let by = words::span(ahead_secs.unsigned_abs().saturating_mul(1000));
            let side = if *ahead_secs > 0 { "ahead of" } else { "behind" };
            format!(
                "this bot's clock is {by} {side} most others': set it, if it is the wrong one. Until then they take what it \
                 writes too late, and may refuse its calls"
            )
        }
        // Nothing that this version knows.
        _ => return,
    };
    say(
        "head",
        &[
            ("member", name(event.member())),
            ("what", json!(event.name())),
            ("says", json!(says)),
        ],
    );
}
