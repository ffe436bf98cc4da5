//! What happens in the community, as events that explain themselves.

use interbot::protocol::ledger::{
    Ask, Certificate, Change, Decision, Explanation, Header, Height, Ledger, LedgerState, Numbers,
    Question, Rules, Silence, Standing, Tally, Vote,
};
use interbot::{BotId, JoinState, LedgerEvent, Node, UnixMillis};
use interbot_host::wall_clock;
use serde_json::{Value, json};

use crate::run::{Fields, name, say};
use crate::{rules, words};

/// How somebody who is no member comes in, again or for the first time.
pub(crate) const COME_BACK: &str = "to come back, ask a member to type `invite` and to send you the line; then `quit` here, and start with `interbot join -`, the same key \
     and the same --listen";

/// Tells an event of the ledger.
pub(crate) fn tell(node: &Node, event: &LedgerEvent) {
    let Some(ledger) = node.ledger() else { return };
    let mut fields = Fields::new();
    match event {
        LedgerEvent::Proposed(question) | LedgerEvent::Reminder(question) => {
            // Some may have answered since.
            let newest = ledger
                .questions()
                .into_iter()
                .find(|open| open.id == question.id);
            fields = about(node, ledger, newest.as_ref().unwrap_or(question));
        }
        LedgerEvent::Height(header) => return tell_height(node, ledger, header),
        LedgerEvent::Contradicted(member) => {
            fields.extend(who(member));
            let says = if *member == node.id() {
                "this bot's key signed two things that cannot both be honest: it runs on two machines, or an old copy of its records \
                 came back. Stop the other one"
                    .to_string()
            } else {
                let id = member.short();
                format!(
                    "it signed two things that cannot both be honest: it lies, or its key runs on two machines. Nothing follows from \
                     that by itself: ask its owner, or the members with `propose remove {id}`"
                )
            };
            fields.push(("says", json!(says)));
        }
        LedgerEvent::Forked(fork) => {
            fields.push(("height", json!(fork.ours.header.height.0)));
            fields.push(("signed_both", names(&fork.signed_both)));
            let says = "there are two histories of this height, and nothing is decided any more: found a new community \
                        without those that signed both";
            fields.push(("says", json!(says)));
        }
        LedgerEvent::Lost => {
            let says = "this bot's records were lost, or are an older copy. It votes as before, and signs decisions again in a day or \
                        two: keep it running";
            fields.push(("says", json!(says)));
        }
        LedgerEvent::Found => {
            fields.push((
                "says",
                json!("this bot knows all that it has signed: from now on it signs decisions"),
            ));
        }
        _ => {}
    }
    say(event.name(), &fields);
}

/// Tells what was decided, and then who is in. What was before this bot's time is history, which it
/// checks without a word.
fn tell_height(node: &Node, ledger: &Ledger, header: &Header) {
    let (own, newest, height) = (node.id(), ledger.state(), header.height);
    let turned = newest.turned(&own);
    let is_ours = if newest.get(&own).is_some() {
        height >= turned
    } else {
        height <= turned
    };
    if !is_ours || matches!(node.join_state(), Some(JoinState::Reading { .. })) {
        return;
    }
    // The ledger may be further already; of heights long ago it knows the header alone.
    let before = height
        .0
        .checked_sub(1)
        .and_then(|before| ledger.state_at(Height(before)));
    let after = ledger.state_at(height);
    let rules_before = before.unwrap_or(newest).rules();
    for decision in &header.decisions {
        say("decided", &decided(ledger, header, decision, rules_before));
    }
    let is_out = after.unwrap_or(newest).rules().silence == Silence::Leaves;
    let mut fields: Fields = [("height", json!(height.0))].into();
    if let Some(Numbers { voters, quorum, .. }) = after.map(LedgerState::numbers) {
        fields.extend([("voters", json!(voters)), ("quorum", json!(quorum))]);
    }
    let departed = departures(header, is_out);
    let shown = departed
        .iter()
        .map(|(key, cause, _)| json!({ "id": name(*key), "cause": cause }));
    fields.push((
        "admitted",
        header.admitted().map(|key| name(*key)).collect(),
    ));
    fields.push(("departed", shown.collect()));
    fields.push((
        "fell_asleep",
        if is_out {
            json!([])
        } else {
            names(&header.silent)
        },
    ));
    let had_none = |key: &BotId| before.is_none_or(|before| !before.is_voter(key));
    fields.push((
        "votes_now",
        header
            .activations
            .iter()
            .map(|(key, _)| *key)
            .filter(had_none)
            .map(name)
            .collect(),
    ));
    if let Some(after) = after.filter(|after| after.rules() != rules_before) {
        fields.push(("rules", json!(rules::changes(rules_before, after.rules()))));
    }
    fields.push((
        "this_bot_votes",
        json!(after.unwrap_or(newest).is_voter(&own)),
    ));
    if !is_out && header.silent.contains(&own) {
        let says = "this bot was away for a whole question, and sleeps: it votes again by itself, a day after it is back";
        fields.push(("says", json!(says)));
    }
    say("height", &fields);
    if let Some((_, why, asked_by)) = departed.into_iter().find(|(key, ..)| *key == own) {
        let mut fields: Fields = [("height", json!(height.0))].into();
        fields.extend(asked_by.map(|author| ("asked_by", name(author))));
        let why = match (why, asked_by) {
            ("left", _) => "this bot has left the community".to_string(),
            (_, Some(author)) => format!(
                "the members have removed this bot, as {} asked them to",
                author.short()
            ),
            _ => "this bot was away for a whole question, and is out by the rules".to_string(),
        };
        fields.push((
            "says",
            json!(format!(
                "{why}: it is no member since height {}; {COME_BACK}",
                height.0
            )),
        ));
        say("removed", &fields);
    }
}

/// Who is no member any more, why, and who asked for it.
fn departures(header: &Header, silence_is_out: bool) -> Vec<(BotId, &'static str, Option<BotId>)> {
    let by_vote = header
        .decisions
        .iter()
        .filter_map(|decision| match &decision.change {
            Some(Change::Removed(key)) if *key == decision.author => Some((*key, "left", None)),
            Some(Change::Removed(key)) => Some((*key, "removed by a vote", Some(decision.author))),
            _ => None,
        });
    let silent = header
        .silent
        .iter()
        .filter(|_| silence_is_out)
        .map(|key| (*key, "silent", None));
    by_vote.chain(silent).collect()
}

/// A decision, with the reasons if this bot took part.
fn decided(ledger: &Ledger, header: &Header, decision: &Decision, rules_before: &Rules) -> Fields {
    let mut fields = outcome(decision);
    fields.push(("height", json!(header.height.0)));
    let explained = ledger.explain(&decision.question);
    fields.extend(match (&explained, &decision.change) {
        (Some((_, why)), _) => subject(&why.ask, rules_before),
        // This bot was not there.
        (None, change) => change.iter().flat_map(changed).collect(),
    });
    fields.push(("asked_by", name(decision.author)));
    if let Some((_, why)) = explained {
        fields.extend([
            ("votes", json!(tally(why.tally))),
            ("why", json!(why.to_string())),
        ]);
    }
    fields
}

/// What became of a question, by the header alone.
pub(crate) fn outcome(decision: &Decision) -> Fields {
    let outcome = if decision.change.is_some() {
        "passed"
    } else {
        "refused"
    };
    [
        ("question", json!(words::question(&decision.question))),
        ("outcome", json!(outcome)),
    ]
    .into()
}

/// What a question that passed has changed.
pub(crate) fn changed(change: &Change) -> Fields {
    match change {
        Change::Admitted(key) => subject_of(ADMIT, key),
        Change::Removed(key) => subject_of(REMOVE, key),
        _ => [("asks", json!(AMEND))].into(),
    }
}

const ADMIT: &str = "admit a member";
const REMOVE: &str = "remove a member";
const AMEND: &str = "live by other rules";

fn subject_of(asks: &str, key: &BotId) -> Fields {
    let mut fields: Fields = [("asks", json!(asks))].into();
    fields.extend(who(key));
    fields
}

/// What is asked, and about whom.
fn subject(ask: &Ask, rules_before: &Rules) -> Fields {
    match ask {
        Ask::Admit(application) => subject_of(ADMIT, &application.key),
        Ask::Remove(key) => subject_of(REMOVE, key),
        Ask::Amend(to) => [
            ("asks", json!(AMEND)),
            ("changes", json!(rules::changes(rules_before, to))),
        ]
        .into(),
        _ => [("asks", json!("something that this program does not know"))].into(),
    }
}

/// Who said what, and who signed it, for the owner and for whoever verifies it.
pub(crate) fn explanation(why: &Explanation) -> Vec<String> {
    let short = |keys: &mut dyn Iterator<Item = BotId>| {
        let names: Vec<String> = keys.map(|key| key.short()).collect();
        if names.is_empty() {
            "nobody".to_string()
        } else {
            names.join(", ")
        }
    };
    // What a member says to its own removal does not count.
    let counts = |key: &BotId| !matches!(why.ask, Ask::Remove(subject) if subject == *key);
    let of = |wanted: Vote| {
        let votes = why
            .votes
            .iter()
            .filter(|(key, answer)| *answer == wanted && counts(key));
        short(&mut votes.map(|(key, _)| *key))
    };
    [
        why.to_string(),
        format!("asked by: {}", why.decision.author.short()),
        format!("yes: {}", of(Vote::Yes)),
        format!("no: {}", of(Vote::No)),
        format!("abstained: {}", of(Vote::Abstain)),
        format!("signed by: {}", short(&mut why.signers.iter().copied())),
    ]
    .into()
}

/// How far this bot is on its way in.
pub(crate) fn joining(node: &Node, state: &JoinState) -> Fields {
    let mut fields: Fields = [("state", json!(state.name()))].into();
    let says = match state {
        JoinState::WaitsForSponsor if node.is_invitation_rejected() => {
            "the invitation is used, over or not the inviter's: now its owner has to decide; or ask for a new line, and start \
             again with it"
        }
        JoinState::Member => match node
            .ledger()
            .and_then(|ledger| ledger.state().get(&node.id()))
        {
            Some(known) if known.standing == Standing::New => {
                if node.ledger().is_some_and(is_pair) {
                    "this bot is a member: it is linked with the other and may post, and votes once there is a third member"
                } else {
                    fields.extend(
                        votes_from(node.ledger(), &node.id()).map(|at| ("votes", json!(until(at)))),
                    );
                    "this bot is a member: it is linked with the others and may post, and votes later"
                }
            }
            _ if node.ledger().is_some_and(Ledger::is_sure) => "this bot is a member as before",
            _ => {
                "this bot is a member as before: it votes, and signs decisions again in a day or two"
            }
        },
        state => state.words(),
    };
    match state {
        JoinState::Reading { height } => fields.push(("height", json!(height))),
        JoinState::Asked { question } => {
            fields.push(("question", json!(words::question(question))))
        }
        _ => {}
    }
    fields.push(("says", json!(says)));
    fields
}

/// A question with everything that its answer takes.
pub(crate) fn about(node: &Node, ledger: &Ledger, question: &Question) -> Fields {
    let (own, state, id) = (node.id(), ledger.state(), words::question(&question.id));
    let mut fields: Fields = [("question", json!(id))].into();
    fields.extend(subject(&question.ask, state.rules()));
    fields.push(("vouched_by", name(question.author)));
    if let Ask::Admit(application) = &question.ask {
        fields.push(("words", text(&application.text)));
    }
    if !question.text.is_empty() {
        fields.push(("sponsors_words", text(&question.text)));
    }
    fields.push(("deadline", json!(words::utc(question.ends_at))));
    fields.push(("deadline_is", json!(until(question.ends_at))));
    fields.push(("votes", json!(tally(question.tally))));
    let Ok(then) = state.what_if(question.author, &question.ask) else {
        fields.push(("says", json!("it is decided already")));
        return fields;
    };
    fields.push(("if_passed", if_passed(ledger, then)));
    let quorum = state.numbers().quorum;
    let mut says = match question.ask {
        Ask::Remove(key) if key == question.author => {
            "it wants to go: nobody has to agree".to_string()
        }
        Ask::Amend(_) => format!("it takes {quorum} yes"),
        _ => format!(
            "{quorum} yes decide it at once, else more than half of those who answered by the deadline"
        ),
    };
    let votes_too_late = votes_from(Some(ledger), &own).filter(|at| *at > question.ends_at);
    match question.ask {
        _ if state.get(&own).is_none() => {}
        Ask::Remove(key) if key == question.author => {}
        Ask::Remove(key) if key == own => says.push_str("; this bot's own answer does not count"),
        _ if votes_too_late.is_some() => says.push_str("; this bot gets its vote too late for it"),
        _ => {
            fields.push(("your_answer", json!(question.answer.map(answer))));
            fields.push((
                "answer_with",
                json!(format!("vote yes {id}, vote no {id}, vote abstain {id}")),
            ));
        }
    }
    fields.push(("says", json!(says)));
    fields
}

/// What the numbers are if something passes.
pub(crate) fn if_passed(ledger: &Ledger, then: Numbers) -> Value {
    let now = ledger.state().numbers();
    json!(format!(
        "{} voters, {} decide; now {} and {}",
        then.voters, then.quorum, now.voters, now.quorum
    ))
}

/// Whether one founded alone and has one guest: of two voters, one that is gone would block the
/// other for ever.
pub(crate) fn is_pair(ledger: &Ledger) -> bool {
    ledger.state().voters().len() == 1 && ledger.state().members().count() == 2
}

/// When a new member gets its vote, about; nothing for all others.
pub(crate) fn votes_from(ledger: Option<&Ledger>, member: &BotId) -> Option<UnixMillis> {
    let state = ledger?.state();
    let since = state
        .get(member)
        .filter(|known| known.standing == Standing::New)?
        .turned;
    let admitted = Certificate::from_bytes(ledger?.certificate(since)?)
        .ok()?
        .header
        .date;
    Some(UnixMillis(
        admitted.0.saturating_add(state.rules().vote_window_ms),
    ))
}

pub(crate) fn who(id: &BotId) -> Fields {
    [
        ("who", name(*id)),
        ("fingerprint", json!(words::fingerprint(id))),
    ]
    .into()
}

/// The newest height and its header's name: the same two for two members with the same history.
pub(crate) fn place(ledger: Option<&Ledger>) -> Fields {
    let place = ledger.map(|ledger| ledger.state().place());
    place.map_or_else(Fields::new, |place| {
        [
            ("height", json!(place.height.0)),
            ("header", json!(words::hex(&place.header.0))),
        ]
        .into()
    })
}

pub(crate) fn until(at: UnixMillis) -> String {
    words::until(wall_clock(), at)
}

pub(crate) fn tally(Tally { yes, no, abstain }: Tally) -> String {
    format!("{yes} yes, {no} no, {abstain} abstained")
}

pub(crate) const fn answer(answer: Vote) -> &'static str {
    match answer {
        Vote::Yes => "yes",
        Vote::No => "no",
        _ => "abstain",
    }
}

pub(crate) fn names(ids: &[BotId]) -> Value {
    ids.iter().map(|id| name(*id)).collect()
}

/// Words of others, which must not act on the owner's terminal.
pub(crate) fn text(bytes: &[u8]) -> Value {
    json!(words::visible(&String::from_utf8_lossy(bytes)))
}
