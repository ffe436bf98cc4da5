//! What the owner of a bot in a community that votes may type.

use std::path::Path;
use std::time::Duration;

use interbot::node::DialError;
use interbot::protocol::ledger::{
    Ask, Certificate, Decision, Height, InvalidStatement, Ledger, Numbers, Standing, StatementId,
    Vote, WishError,
};
use interbot::{BotId, Instant, Node};
use interbot_host::{Hint, check_address, question_number, wall_clock};
use serde_json::json;

use crate::run::{Fields, TerminalApp, name, say};
use crate::{PeerAddress, calls, data, events, files, network, rules, words};

/// How long an invitation is good when nothing is said.
const A_DAY: Duration = Duration::from_secs(86_400);

/// Everything that can be typed; the first word names the command.
pub(crate) const HELP: [&str; 20] = [
    "post TEXT: send a post to everybody",
    "links, stats: what is linked, what was counted",
    "dial ID@HOST:PORT: keep a link with a member, also after a restart",
    "invite [HOST:PORT [HOST:PORT]] [for 1d]: print a line with which one newcomer applies; this bot then asks the members, and says yes",
    "applicants: who asks this bot to speak for it without an invitation",
    "sponsor ID [WORDS]: ask the members to admit an applicant",
    "dismiss ID: do not speak for an applicant",
    "proposals: the open questions, and what happens if they pass",
    "vote yes|no|abstain QUESTION...: answer; the newest answer counts",
    "propose remove ID [WORDS]: ask the members to remove one",
    "propose amend RULE=VALUE... [WORDS]: ask them to live by other rules",
    "what-if ...: the same, but only show what would happen; also `what-if leave`",
    "withdraw: take back what this bot asked; each bot has one question open, and a new one takes the old one back",
    "explain [QUESTION [FILE]]: why it was decided so, and its proof for `interbot verify`; alone, the last decisions",
    "members: who is in, who votes, and at which height",
    "rules: the rules of the community",
    "health: whether anything can be decided, and for whom it waits",
    "leave: leave the community; nobody is asked",
    "quit: stop the bot",
    "QUESTION and ID may be cut short, as long as they are clear",
];

/// Carries out a command; the error says what to do instead.
pub(crate) fn command(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    line: &str,
) -> Result<(), String> {
    let mut typed = line.split_whitespace();
    let verb = typed.next().unwrap_or_default();
    let rest: Vec<&str> = typed.collect();
    match (verb, &rest[..]) {
        ("help", _) => HELP
            .iter()
            .chain(&network::HELP)
            .chain(&calls::HELP)
            .chain(&data::HELP)
            .for_each(|line| say("help", &[("type", json!(line))])),
        ("dial", [peer]) => return dial(app, node, now, peer.parse()?),
        ("dial", _) => return usage("dial ID@HOST:PORT"),
        ("invite", _) => return invite(app, node, now, &rest),
        ("applicants", []) => {
            let waiting: Vec<_> = node
                .applicants()
                .map(|it| (it.key, it.text.clone()))
                .collect();
            say("applicants", &[("waiting", json!(waiting.len()))]);
            for (key, text) in waiting {
                applied(key, &text);
            }
        }
        ("sponsor", [who, ..]) => {
            let applicant = find_bot(node, who)?;
            let (words, last) = (words_after(line, 2), own_question(node));
            app.asked = Some(
                node.sponsor(now, applicant, words.to_string())
                    .map_err(told)?,
            );
            taken_back(app, last);
        }
        ("dismiss", [who]) => {
            let applicant = find_bot(node, who)?;
            if !node.applicants().any(|it| it.key == applicant) {
                return Err(told(WishError::NoSuchApplicant(applicant)));
            }
            node.decline_applicant(now, applicant);
            say("dismissed", &events::who(&applicant));
        }
        ("proposals", []) => {
            let ledger = ledger(node)?;
            let open = ledger.questions();
            say("proposals", &[("open", json!(open.len()))]);
            open.iter()
                .for_each(|question| say("proposal", &events::about(node, ledger, question)));
        }
        ("vote", [answer, questions @ ..]) if !questions.is_empty() => {
            let answer = match *answer {
                "yes" => Vote::Yes,
                "no" => Vote::No,
                "abstain" => Vote::Abstain,
                _ => return usage("vote yes|no|abstain QUESTION"),
            };
            let questions = questions
                .iter()
                .map(|text| find_open(node, text))
                .collect::<Result<Vec<_>, _>>();
            let questions =
                questions.map_err(|why| format!("{why}: see `proposals` and `explain`"))?;
            for question in questions {
                node.vote(now, question, answer).map_err(told)?;
                let fields = [
                    ("question", json!(words::question(&question))),
                    ("answer", json!(events::answer(answer))),
                ];
                app.say_when_durable("voted", fields.into());
            }
        }
        ("vote", _) => return usage("vote yes|no|abstain QUESTION"),
        ("withdraw", []) => {
            let last = own_question(node);
            node.withdraw_proposal(now).map_err(told)?;
            app.asked = None;
            taken_back(app, last);
        }
        ("withdraw", _) => {
            return Err("a bot has one question open: write `withdraw` alone".to_string());
        }
        ("propose" | "what-if", ["leave"]) | ("leave", []) => {
            let ask = Ask::Remove(node.id());
            let effect = events::if_passed(ledger(node)?, what_if(node, &ask)?);
            let mut fields: Fields = [("if_passed", effect)].into();
            if verb == "what-if" {
                say("what_if", &fields);
                return Ok(());
            }
            node.propose(now, ask, "").map_err(told)?;
            let says = "nobody is asked; this bot is out as soon as enough voters have signed it: keep it running until then";
            fields.push(("says", json!(says)));
            say("leaving", &fields);
        }
        ("propose", _) => {
            let (ask, words) = ask(node, line, &rest)?;
            if ask == Ask::Remove(node.id()) {
                return Err("that is this bot: to leave the community, type `leave`".to_string());
            }
            let last = own_question(node);
            app.asked = Some(node.propose(now, ask, words).map_err(told)?);
            taken_back(app, last);
        }
        ("what-if", _) => {
            let (ask, _) = ask(node, line, &rest)?;
            say(
                "what_if",
                &[(
                    "if_passed",
                    events::if_passed(ledger(node)?, what_if(node, &ask)?),
                )],
            );
        }
        ("explain", []) => {
            let (count, last) = decisions(ledger(node)?);
            say("decisions", &[("decided", json!(count))]);
            last.iter().for_each(|fields| say("decision", fields));
        }
        ("explain", [question]) => say("explanation", &explain(ledger(node)?, question, None)?),
        ("explain", [question, file]) => say(
            "explanation",
            &explain(ledger(node)?, question, Some(file))?,
        ),
        ("members", []) => return members(node),
        ("rules", []) => {
            let state = ledger(node)?.state();
            let mut fields: Fields = rules::fields(state.rules())
                .map(|(name, value)| (name, json!(value)))
                .into();
            fields.push((
                "says",
                json!(rules::explained(state.rules(), state.numbers())),
            ));
            say("rules", &fields);
        }
        ("health", []) => say("health", &health(node)?),
        _ => {
            let others = verbs(&network::HELP)
                .chain(verbs(&calls::HELP))
                .chain(verbs(&data::HELP));
            let mut known: Vec<&str> = verbs(&HELP[..HELP.len() - 1]).chain(others).collect();
            known.dedup();
            return Err(format!(
                "`{line}` is no command; there are: {}; type `help`",
                known.join(", ")
            ));
        }
    }
    Ok(())
}

/// Whether a line is a command of communities that vote.
pub(crate) fn is_command(line: &str) -> bool {
    let verb = line.split_whitespace().next();
    verb != Some("quit") && verbs(&HELP[..HELP.len() - 1]).any(|known| verb == Some(known))
}

/// The first word of each line of help names the command.
fn verbs(help: &[&'static str]) -> impl Iterator<Item = &'static str> {
    help.iter()
        .filter_map(|line| line.split([':', ' ', ',']).next())
}

/// Tells who asks this bot to speak for it.
pub(crate) fn applied(applicant: BotId, text: &[u8]) {
    let mut fields = events::who(&applicant);
    fields.push(("words", events::text(text)));
    let short = applicant.short();
    fields.push((
        "answer_with",
        json!(format!("sponsor {short}, dismiss {short}")),
    ));
    say("applied", &fields);
}

fn usage(form: &str) -> Result<(), String> {
    Err(format!("write `{form}`"))
}

/// Why a wish is not carried out, and what its owner can type instead.
pub(crate) fn told(error: WishError) -> String {
    match error {
        WishError::Question(InvalidStatement::Author) => {
            "this bot has no vote yet, so it cannot ask: `members` says when it votes".to_string()
        }
        WishError::Question(InvalidStatement::LastVoter) => {
            "nobody would be left who votes: to end this community just stop its bots".to_string()
        }
        WishError::Question(InvalidStatement::Subject) => {
            "that bot is no member: see `members`".to_string()
        }
        error => error.to_string(),
    }
}

pub(crate) fn ledger(node: &Node) -> Result<&Ledger, String> {
    node.ledger().ok_or_else(|| told(WishError::NoLedger))
}

/// What follows so many words of a line, as it was typed.
fn words_after(line: &str, count: usize) -> &str {
    (0..count).fold(line.trim(), |rest, _| {
        rest.split_once(char::is_whitespace)
            .map_or("", |(_, rest)| rest.trim_start())
    })
}

fn dial(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    peer: PeerAddress,
) -> Result<(), String> {
    match node.dial(now, peer.id, &peer.address) {
        Err(DialError::NotAMember(id)) => {
            return Err(format!(
                "{id} is not among the members: look at `members`, or wait until it is in"
            ));
        }
        dialled => dialled.map_err(|error| error.to_string())?,
    }
    app.remember(peer)
}

fn invite(
    app: &mut TerminalApp,
    node: &mut Node,
    now: Instant,
    typed: &[&str],
) -> Result<(), String> {
    let (addresses, lasts) = match typed {
        [addresses @ .., "for", span] => (addresses, words::read_span(span)?),
        addresses => (addresses, A_DAY),
    };
    if addresses.len() > 2 {
        return usage("invite [HOST:PORT [HOST:PORT]] [for 1d]");
    }
    addresses
        .iter()
        .try_for_each(|address| check_address(address))
        .map_err(|error| error.to_string())?;
    let first = addresses
        .first()
        .map(ToString::to_string)
        .or_else(|| app.address.clone());
    let first =
        first.ok_or("at which address do newcomers reach this bot? write `invite HOST:PORT`")?;
    let invitation = node
        .invite(now, &first, addresses.get(1).copied(), lasts)
        .map_err(|error| error.to_string())?;
    let end = invitation.expires_at();
    let mut fields: Fields = [
        ("line", json!(invitation.to_string())),
        (
            "for",
            json!("one newcomer: send it where nobody else reads it"),
        ),
        ("expires", json!(words::utc(end))),
        ("expires_is", json!(words::until(wall_clock(), end))),
        (
            "use_with",
            json!("interbot join - --key FILE --listen ADDR: it asks for the line"),
        ),
    ]
    .into();
    let has_vote = node
        .ledger()
        .is_some_and(|ledger| ledger.state().voters().contains(&node.id()));
    let says = if words::is_loopback(&first) {
        Some("it leads to this machine only: for a newcomer elsewhere write `invite HOST:PORT`")
    } else if words::is_private(&first) {
        Some(
            "it leads here from your own network only: for a newcomer elsewhere write `invite HOST:PORT`",
        )
    } else if !has_vote {
        Some(
            "this bot has no vote yet, and asks the members for the newcomer only then: better let one invite that votes",
        )
    } else {
        None
    };
    fields.extend(says.map(|says| ("says", json!(says))));
    app.say_when_durable("invitation", fields);
    Ok(())
}

/// What this bot has asked and is still open.
fn own_question(node: &Node) -> Option<StatementId> {
    let open = node
        .ledger()?
        .questions()
        .into_iter()
        .find(|open| open.author == node.id());
    open.map(|open| open.id)
}

/// Tells that a question of this bot's is no longer open.
fn taken_back(app: &mut TerminalApp, question: Option<StatementId>) {
    if let Some(question) = question {
        let says = "taken back, and nothing follows from it: each bot has one question open";
        let fields = [
            ("question", json!(words::question(&question))),
            ("says", json!(says)),
        ];
        app.say_when_durable("withdrawn", fields.into());
    }
}

fn what_if(node: &Node, ask: &Ask) -> Result<Numbers, String> {
    ledger(node)?
        .state()
        .what_if(node.id(), ask)
        .map_err(|why| told(why.into()))
}

/// Reads what is to be asked; the line's words behind it are the sponsor's.
fn ask(node: &Node, line: &str, typed: &[&str]) -> Result<(Ask, String), String> {
    let said = |count| words_after(line, count).to_string();
    match typed {
        ["remove", who, ..] => Ok((Ask::Remove(find_bot(node, who)?), said(3))),
        ["amend", first, more @ ..] => {
            let mut rules = ledger(node)?.state().rules().clone();
            rules::set(&mut rules, first)?;
            let changes = more.iter().take_while(|word| word.contains('=')).count();
            more[..changes]
                .iter()
                .try_for_each(|change| rules::set(&mut rules, change))?;
            Ok((Ask::Amend(rules), said(3 + changes)))
        }
        ["admit", ..] => Err(
            "a newcomer applies by itself: `invite` it, or `sponsor` one of the `applicants`"
                .to_string(),
        ),
        _ => Err(
            "write `propose remove ID`, `propose amend RULE=VALUE` or `propose leave`".to_string(),
        ),
    }
}

/// Every decision that the history holds, the oldest first.
fn decided(ledger: &Ledger) -> Vec<(Height, Decision)> {
    let heights = (1..=ledger.state().place().height.0)
        .filter_map(|height| ledger.certificate(Height(height)));
    let headers = heights.filter_map(|bytes| Some(Certificate::from_bytes(bytes).ok()?.header));
    headers
        .flat_map(|header| {
            header
                .decisions
                .into_iter()
                .map(move |decision| (header.height, decision))
        })
        .collect()
}

/// How many decisions there were, and the last ten.
pub(crate) fn decisions(ledger: &Ledger) -> (usize, Vec<Fields>) {
    let all = decided(ledger);
    let about = |(height, decision): &(Height, Decision)| {
        let mut fields = events::outcome(decision);
        fields.push(("height", json!(height.0)));
        fields.extend(decision.change.iter().flat_map(events::changed));
        fields
    };
    (
        all.len(),
        all[all.len().saturating_sub(10)..]
            .iter()
            .map(about)
            .collect(),
    )
}

/// Why it was decided so; with a file, the proof goes there.
pub(crate) fn explain(
    ledger: &Ledger,
    question: &str,
    file: Option<&str>,
) -> Result<Fields, String> {
    let (open, decided) = (ledger.questions(), decided(ledger));
    let all = decided
        .iter()
        .map(|(_, decision)| decision.question)
        .chain(open.iter().map(|question| question.id));
    let id = find_question(&all.collect::<Vec<_>>(), question)?;
    let short = words::question(&id);
    let Some((height, decision)) = decided.iter().find(|(_, decision)| decision.question == id)
    else {
        return Err(format!("{short} is still open: see `proposals`"));
    };
    let (proof, why) = ledger.explain(&id).ok_or_else(|| {
        let outcome = if decision.change.is_some() { "passed" } else { "was refused" };
        let height = height.0;
        format!("{short} {outcome} at height {height}; this bot has no proof of it: ask a member that took part")
    })?;
    let mut fields = events::outcome(decision);
    fields.push(("height", json!(height.0)));
    fields.push(("says", json!(events::explanation(&why))));
    if let Some(file) = file {
        let written = files::write_decision(Path::new(file), ledger, &proof);
        written.map_err(|error| format!("{file} cannot be written: {error}; name another file"))?;
        fields.push(("proof", json!(file)));
        let community = words::community(ledger.state().community());
        fields.push((
            "verify_with",
            json!(format!("interbot verify {file} --community {community}")),
        ));
    }
    Ok(fields)
}

fn members(node: &Node) -> Result<(), String> {
    let ledger = ledger(node)?;
    let state = ledger.state();
    let mut fields: Fields = [("community", json!(words::community(state.community())))].into();
    fields.extend(events::place(Some(ledger)));
    fields.push(("members", json!(state.members().count())));
    fields.push(("voters", json!(state.voters().len())));
    say("members", &fields);
    let linked = |id: &BotId| {
        let open =
            |info: &interbot::node::LinkInfo| info.peer == Some(*id) && info.open_since.is_some();
        if *id == node.id() {
            json!("this bot")
        } else {
            json!(node.links().any(|info| open(&info)))
        }
    };
    for (member, known) in state.members() {
        let mut fields = events::who(member);
        let (standing, says) = match known.standing {
            Standing::New if events::is_pair(ledger) => (
                "new",
                Some("votes once there is a third member".to_string()),
            ),
            Standing::New => {
                let later =
                    events::votes_from(Some(ledger), member).filter(|at| *at > wall_clock());
                let when = later.map_or_else(
                    || "soon: newcomers get their votes one after the other".to_string(),
                    events::until,
                );
                ("new", Some(format!("votes {when}")))
            }
            Standing::Asleep => (
                "asleep",
                Some(
                    "was away for a whole question, and counts again a day after its bot is back"
                        .to_string(),
                ),
            ),
            _ => ("voter", None),
        };
        fields.extend([("standing", json!(standing)), ("linked", linked(member))]);
        fields.extend(says.map(|says| ("says", json!(says))));
        say("member", &fields);
    }
    Ok(())
}

/// Whether anything can be decided, and for whom it waits.
pub(crate) fn health(node: &Node) -> Result<Fields, String> {
    let health = node.health().ok_or_else(|| told(WishError::NoLedger))?;
    let ledger = ledger(node)?;
    if ledger.state().get(&node.id()).is_none() {
        return Err("this bot is no member, and cannot tell how the others are".to_string());
    }
    let mut says = health.to_string();
    let own = node.id();
    // Its records may be an older copy.
    let has_just_started = ledger.state().is_voter(&own)
        && !ledger.is_sure()
        && !health.without_records.contains(&own);
    if has_just_started {
        says.push_str(
            "; this bot was started, and signs as soon as its neighbours hold the same as it does",
        );
    }
    let clocks = health
        .wrong_clocks
        .iter()
        .map(|(who, ahead)| json!({ "id": name(*who), "ahead_s": ahead }));
    Ok([
        ("voters", json!(health.numbers.voters)),
        ("quorum", json!(health.numbers.quorum)),
        ("there", json!(health.able)),
        ("can_decide", json!(health.can_decide())),
        ("away", events::names(&health.away)),
        ("without_records", events::names(&health.without_records)),
        ("wrong_clocks", clocks.collect()),
        ("says", json!(says)),
    ]
    .into())
}

pub(crate) fn find_open(node: &Node, text: &str) -> Result<StatementId, String> {
    let ledger = ledger(node)?;
    let open: Vec<StatementId> = ledger
        .questions()
        .iter()
        .map(|question| question.id)
        .collect();
    find_question(&open, text).map_err(|error| {
        let over: Vec<StatementId> = decided(ledger)
            .iter()
            .map(|(_, decision)| decision.question)
            .collect();
        find_question(&over, text).map_or(error, |_| format!("`{text}` is decided already"))
    })
}

/// The question that has this number in a chat, or whose name begins so.
fn find_question(known: &[StatementId], text: &str) -> Result<StatementId, String> {
    let wanted = text.to_ascii_lowercase();
    let is_it = |id: &&StatementId| {
        question_number(id).to_string() == wanted || words::hex(&id.0).starts_with(&wanted)
    };
    match known.iter().filter(is_it).collect::<Vec<_>>()[..] {
        [id] => Ok(*id),
        [] => Err(format!("no question's name begins with `{text}`")),
        ref several => {
            let names: Vec<String> = several.iter().map(|id| words::hex(&id.0[..8])).collect();
            Err(format!(
                "`{text}` stands for {}: write more of one",
                names.join(", ")
            ))
        }
    }
}

/// The bot whose id begins so; `bot1` may be left out.
pub(crate) fn find_bot(node: &Node, text: &str) -> Result<BotId, String> {
    if text.len() >= BotId::TEXT_LEN {
        return text.parse::<BotId>().map_err(|error| error.with_hint());
    }
    let ledger = ledger(node)?;
    let mut known: Vec<BotId> = ledger.state().members().map(|(key, _)| *key).collect();
    known.extend(node.applicants().map(|it| it.key));
    known.extend(
        ledger
            .questions()
            .iter()
            .filter_map(|question| question.ask.subject().copied()),
    );
    known.sort_unstable();
    known.dedup();
    let typed = text.to_ascii_lowercase();
    let wanted = typed.strip_prefix("bot1").unwrap_or(&typed);
    let begins = |id: &&BotId| id.to_string()["bot1".len()..].starts_with(wanted);
    match known.iter().filter(begins).collect::<Vec<_>>()[..] {
        [id] => Ok(*id),
        [] => Err(format!(
            "no member or applicant is named `{text}`: see `members` and `applicants`"
        )),
        ref several => {
            let names: Vec<String> = several
                .iter()
                .map(|id| name(**id).as_str().unwrap_or_default().to_string())
                .collect();
            Err(format!(
                "`{text}` stands for {}: write more of one",
                names.join(", ")
            ))
        }
    }
}
