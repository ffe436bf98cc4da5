//! Executes the commands about membership and voting.

use std::time::Duration;

use interbot::api::{
    self, Error, InvitedRole, JoinPhase, MemberRole, MemberStatus, Presence, ProposedChange,
};
use interbot::client::Bot;
use interbot::membership::ParseCodeError;
use interbot::{BotId, Invitation, UnixMillis};

use super::Chat;
use crate::commands::{CommunityCommand, Reply, ReplyStyle, Verb, describe, parse_duration};
use crate::message::{Event, Message};
use crate::migration::{last_listener_warning, migration_notice};
use crate::{invalid, text};

const MAX_LISTED_MEMBERS: usize = 20;
/// The length at which the parts of an invitation are discarded. No valid one is as long.
const MAX_INVITATION_LEN: usize = 4_096;

impl CommunityCommand {
    pub(super) async fn execute(self, chat: &Chat, message: &Message) -> Result<Reply, Error> {
        let bot = chat.bot();
        let text = match self {
            Self::Status => status(bot, message).await?,
            Self::Health => bot.health().await?.summary,
            Self::Members => text::list(members(bot).await?, MAX_LISTED_MEMBERS, "; "),
            Self::Proposals => proposals(bot).await?,
            Self::Rules => bot
                .rules()
                .await?
                .values()
                .map(|(name, value)| format!("{name}={value}"))
                .join(" "),
            // `invite` and `join` return a whole reply: one is secret, and the other has an event.
            Self::Invite(role) => return invite(bot, role).await,
            Self::Invitations => invitations(bot).await?,
            Self::Revoke(id) => {
                bot.revoke_invitation(id).await?;
                "The invitation is revoked.".into()
            }
            // The node's message repeats what was voted on, so that the owner can check that the
            // number meant the intended proposal (M-50).
            Self::Vote(proposal, choice) => bot.vote(proposal, choice).await?.message,
            Self::Propose(verb, words) => propose(bot, verb, &words).await?,
            Self::Withdraw(proposal) => bot.withdraw(proposal).await?.message,
            Self::Connect { member, address } => {
                bot.connect(&member, &address).await?;
                format!("This bot is now linked with {member} at {address}.")
            }
            Self::Join { invitation, force } => {
                return join(chat, &invitation, force, &message.nick).await;
            }
            Self::Resign => bot.resign().await?.message,
            Self::Leave { force } => leave(bot, force).await?,
        };
        Ok(text.into())
    }
}

async fn leave(bot: &Bot, force: bool) -> Result<String, Error> {
    let warning = last_listener_warning(&bot.members().await?, bot.id());
    let receipt = bot.request(api::Leave::new().with_force(force)).await?;
    Ok(with_warning(&receipt.message, warning))
}

fn with_warning(text: &str, warning: Option<&str>) -> String {
    match warning {
        Some(warning) => format!("{text} {warning}"),
        None => text.into(),
    }
}

/// Creates an invitation. The reply is private even in a channel, where anyone could use it.
async fn invite(bot: &Bot, role: InvitedRole) -> Result<Reply, Error> {
    if role != InvitedRole::Rejoin && bot.status().await?.addresses.is_empty() {
        let error = invalid("other bots have no address at which to reach this one");
        return Err(error.with_hint(
            "set `listen` in its settings, as in 0.0.0.0:7700; if that is set, also set \
             `advertise` to the HOST:PORT that they should use",
        ));
    }

    let invitation = bot.request(api::Invite::new().with_role(role)).await?;

    let parts = match text::wrap(&invitation.to_string(), usize::MAX).len() {
        1 => String::new(),
        lines => format!(" It has {lines} lines. In a chat, send each in turn after `join`."),
    };
    let warning = match &invitation.warning {
        Some(warning) => format!(" Warning: {warning}."),
        None => String::new(),
    };
    let text = format!(
        "Send this invitation privately to the other bot's owner. It works once.{parts}{warning}\n{invitation}"
    );
    Ok(Reply::styled(ReplyStyle::Secret, text))
}

/// Describes the bot and its community, with any problems first.
async fn status(bot: &Bot, message: &Message) -> Result<String, Error> {
    let status = bot.status().await?;
    if !status.is_member {
        let progress = match &status.joining {
            None => "To return, send `join INVITATION`.".into(),
            // The reason why the inviter cannot be reached has its address.
            Some(it) if it.phase == JoinPhase::Connecting && !message.is_confidential() => {
                "It is connecting to its inviter. Its owner gets the details in private.".into()
            }
            Some(progress) => describe::join_progress(progress),
        };
        return Ok(format!("This bot is not a member. {progress}"));
    }

    // A fixed member list has no invitations or votes to give advice about. A sole member is told
    // how to get company, and any other how healthy its community is.
    let advice = match status.members {
        _ if status.has_fixed_members => String::new(),
        1 => "`invite` lets another bot in, and `join INVITATION` moves this one to another community.".into(),
        _ => bot.health().await?.summary,
    };
    let members = text::count(status.members as usize, "member");
    let links = text::count(status.links as usize, "link");

    // The problems get a line each: a reason to upgrade this bot, members on another branch of the
    // membership ledger, with which it exchanges no data, a wrong clock, and a departure.
    let others = status.other_branches.iter();
    let upgrade = status.upgrade.iter().map(|upgrade| &upgrade.message);
    let problems: String = upgrade
        .chain(others.map(|other| &other.message))
        .chain(&status.clock_warning)
        .chain(status.leaving.iter().map(|leaving| &leaving.message))
        .flat_map(|message| [message.as_str(), "\n"])
        .collect();

    Ok(format!(
        "{problems}{} has {links}. The community has {members}, {} online. {advice}",
        describe::bot(&status.bot),
        status.online_members
    ))
}

async fn members(bot: &Bot) -> Result<Vec<String>, Error> {
    let members = bot.members().await?;
    let now = bot.now().await?.wall;
    Ok(members.into_iter().map(|one| member(one, now)).collect())
}

fn member(member: api::Member, now: UnixMillis) -> String {
    let presence = match (member.presence, member.last_seen) {
        (Presence::Online, _) => "online".into(),
        (_, None) => "not seen".into(),
        (_, Some(at)) => {
            let age = Duration::from_millis(now.0.saturating_sub(at.0));
            format!("offline, last seen {} ago", text::duration(age))
        }
    };
    let role = match member.status {
        Some(MemberStatus::Reader) => ", reader",
        Some(status) if !status.is_voter() => ", no vote",
        _ => "",
    };
    let name = describe::bot(&api::NamedBot {
        id: member.id,
        name: member.name,
    });
    format!("{name}: {presence}{role}")
}

async fn invitations(bot: &Bot) -> Result<String, Error> {
    let invitations = bot.invitations().await?;
    if invitations.is_empty() {
        return Ok("This bot has no open invitations.".into());
    }
    let described = invitations.iter().map(|invitation| {
        let state = match &invitation.applicant {
            Some(applicant) => format!("used by {}", describe::bot(applicant)),
            None => "unused".into(),
        };
        format!("{}: {}, {state}", invitation.id, invitation.role.name())
    });
    Ok(text::list(described, MAX_LISTED_MEMBERS, "; "))
}

async fn proposals(bot: &Bot) -> Result<String, Error> {
    let proposals = bot.proposals().await?;
    let status = bot.status().await?.status;
    let mut lines: Vec<_> = proposals
        .iter()
        .map(|proposal| describe::proposal(proposal, status))
        .collect();

    let requests = bot.request(api::ListJoinRequests::new()).await?;
    lines.extend(requests.iter().map(describe::join_request));

    Ok(if lines.is_empty() {
        "No proposals are open.".into()
    } else {
        lines.join("\n")
    })
}

/// Submits a proposal. `words` has a bot, `NAME=VALUE` options and a reason.
async fn propose(bot: &Bot, verb: Verb, words: &str) -> Result<String, Error> {
    let (subject, mut rest) = text::split_word(words);

    // The options end at the first word without `=`. What then remains in `rest` is the reason.
    let mut role = None;
    let mut name = String::new();
    // The time after which the writes of a removed or demoted member are void.
    let mut cutoff_at = None;
    while let Some((option, value)) = text::split_word(rest).0.split_once('=') {
        match (verb, option) {
            (Verb::Admit | Verb::Promote | Verb::Demote, "role") => role = Some(parse_role(value)?),
            (Verb::Admit, "name") => name = value.into(),
            (Verb::Demote | Verb::Remove, "cutoff") => {
                cutoff_at = Some(cutoff(value, bot.now().await?.wall)?)
            }
            _ => {
                let verb = format!("{verb:?}").to_lowercase();
                return Err(invalid(format!(
                    "`{option}={value}` is not an option of `propose {verb}`"
                )));
            }
        }
        rest = text::split_word(rest).1;
    }

    // A bot to admit is not in the member list, so only its full id identifies it. `promote` and
    // `demote` check the direction against the member's present role. Without a `role`, the first
    // chooses the next higher one, and the second a learner.
    let change = match verb {
        Verb::Admit => ProposedChange::admit(
            subject
                .parse::<BotId>()
                .map_err(|error| invalid(error).with_hint("give the bot's full id"))?,
            role,
            name,
        ),
        Verb::Promote => ProposedChange::promote(&bot.member(subject).await?, role)?,
        Verb::Demote => ProposedChange::demote(&bot.member(subject).await?, role, cutoff_at)?,
        Verb::Remove => ProposedChange::remove(subject, cutoff_at),
    };
    Ok(bot.propose(change, rest).await?.message)
}

fn parse_role(text: &str) -> Result<MemberRole, Error> {
    [MemberRole::Reader, MemberRole::Learner, MemberRole::Voter]
        .into_iter()
        .find(|role| role.name() == text)
        .ok_or_else(|| invalid("role must be reader, learner or voter"))
}

/// Returns the time after which a removed member's entries are void.
fn cutoff(text: &str, now: UnixMillis) -> Result<UnixMillis, Error> {
    let seconds = match text {
        "all" => u64::MAX,
        "now" => 0,
        "none" => return Ok(UnixMillis(u64::MAX)),
        _ => parse_duration(text)
            .ok_or_else(|| invalid("cutoff must be all, now, none or a duration such as 3d"))?
            .as_secs(),
    };
    Ok(UnixMillis(
        now.0.saturating_sub(seconds.saturating_mul(1_000)),
    ))
}

/// Handles an invitation, or a part of one that is too long for a message. `nick` is the owner who
/// has sent it, and is told the result of the move.
async fn join(chat: &Chat, part: &str, force: bool, nick: &str) -> Result<Reply, Error> {
    // A part without the prefix of an invitation continues the earlier parts. Any other starts
    // anew. The stored parts are cleared, and are put back below only if more can follow.
    let earlier = chat.replace_partial_invitation(String::new());
    let (text, parsed) = match part.parse::<Invitation>() {
        Err(ParseCodeError::WrongPrefix(_)) => {
            let text = earlier + part;
            let parsed = text.parse();
            (text, parsed)
        }
        parsed => (part.to_owned(), parsed),
    };

    // An incomplete invitation fails its checksum, so keep the text and ask for the next part.
    if matches!(parsed, Err(ParseCodeError::InvalidChecksum)) && text.len() < MAX_INVITATION_LEN {
        // Quoting the last characters shows the owner where to continue.
        let end: String = text
            .chars()
            .skip(text.chars().count().saturating_sub(8))
            .collect();
        chat.replace_partial_invitation(text);
        let error = invalid(format!(
            "the invitation is incomplete or mistyped, and ends with `{end}` so far"
        ));
        return Err(error.with_hint("send `join` with its next part, or start again"));
    }

    let invitation = parsed.map_err(invalid)?;
    if invitation.expires_at() <= chat.bot().now().await?.wall {
        return Err(invalid("the invitation has expired")
            .with_hint("ask for a new one, or check this bot's clock"));
    }

    // The integration moves the bot to the invitation's community when it gets the event.
    let notice = migration_notice(&chat.bot().status().await?, &invitation);
    let warning = last_listener_warning(&chat.bot().members().await?, chat.bot().id());
    Ok(Reply {
        event: Some(Event::Migrate {
            invitation: invitation.to_string(),
            force,
            nick: nick.into(),
        }),
        ..Reply::from(with_warning(notice, warning))
    })
}
