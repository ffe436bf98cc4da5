//! Bans that members share.
//!
//! In the namespace [`BANS`] the key is the mask, and all who want the ban say the same value: so
//! it holds once two voters say it, whatever their reasons. Each
//! member's reason stands beside it, under a key of its own.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use super::clock::wall_clock;
use super::community::{Community, CommunityError};
use super::events::CommunityEvent;
use super::requests::OpenRequests;
use interbot::BotId;
use interbot::Namespace;
use interbot::UnixMillis;
use interbot::data::SignedEntry;
use interbot::node::Node;

/// The namespace with the bans of a community.
pub const BANS: &str = "bans";
/// The id of the namespace [`BANS`].
pub(super) const BAN_LIST: Namespace = Namespace::per_author(BANS);
/// Number of voters that must ask for a ban before it takes effect.
pub(super) const BAN_THRESHOLD: u32 = 2;
/// How long a ban is to last where its owner says nothing.
pub const BAN_DAYS: u32 = 90;
/// What members agree on.
const BANNED: &str = "banned";
/// Stands before the mask in the key of a reason. No mask has a blank.
const REASON: &str = "reason ";
/// A key has 128 bytes at most.
const MAX_MASK: usize = 128 - REASON.len();
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// People in a chat, as IRC names them: `nick!user@host`, where `*` stands for any characters and
/// `?` for one. Capital letters are as good as small ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostMask(String);

/// Why a ban is not said or taken back; nothing is changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BanError {
    /// The text is no mask.
    #[error(
        "`{0}` is no mask: write nick!user@host, with `*` for whatever may stand there, such as *!*@spam.example"
    )]
    NoMask(String),
    /// It is too long for a key.
    #[error("a mask has at most {MAX_MASK} bytes, this has {0}: put `*` in place of a part")]
    Long(usize),
    /// No part of it has two letters or digits in a row.
    #[error(
        "a ban of {0} would hit everybody: write a mask with at least two letters or digits in a row"
    )]
    Everybody(HostMask),
    /// It could hit somebody whom this bot was told to spare.
    #[error(
        "a ban of {0} could hit this bot's owner, who is {1}: write a mask that fits fewer people"
    )]
    Owner(HostMask, HostMask),
    /// Nobody says it.
    #[error("nobody has banned {0}: see `bans`")]
    NotBanned(HostMask),
}

impl HostMask {
    /// Whether somebody is meant, who is named as `nick!user@host`. A mask is meant when all are
    /// whom it means.
    #[must_use]
    pub fn fits(&self, who: &str) -> bool {
        let (mask, who): (Vec<char>, Vec<char>) = (
            self.0.chars().collect(),
            who.to_lowercase().chars().collect(),
        );
        let (mut at, mut to, mut star) = (0, 0, None);
        while to < who.len() {
            match (mask.get(at), star) {
                (Some('*'), _) => {
                    star = Some((at, to));
                    at += 1;
                }
                (Some(letter), _) if *letter == '?' || *letter == who[to] => {
                    (at, to) = (at + 1, to + 1)
                }
                // The last star takes one more.
                (_, Some((stands, reaches))) => {
                    star = Some((stands, reaches + 1));
                    (at, to) = (stands + 1, reaches + 1);
                }
                (_, None) => return false,
            }
        }
        mask[at..].iter().all(|letter| *letter == '*')
    }

    /// Whether a ban could hit an owner, who is known by a mask, too. An owner's `*` says nothing
    /// of who they are.
    fn could_hit(&self, owner: &Self) -> bool {
        let fits = |mask: &str, who: &str| Self(mask.to_owned()).fits(who);
        let mut parts = self.0.split(['!', '@']).zip(owner.0.split(['!', '@']));
        parts.all(|(ban, owner)| fits(ban, owner) || owner != "*" && fits(owner, ban))
    }

    fn fits_everybody(&self) -> bool {
        !self.0.as_bytes().windows(2).any(|two| {
            two.iter()
                .all(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii())
        })
    }

    fn reason_key(&self) -> String {
        format!("{REASON}{self}")
    }
}

impl FromStr for HostMask {
    type Err = BanError;

    /// Reads a mask in whatever letters; the same people have one text then.
    fn from_str(text: &str) -> Result<Self, BanError> {
        let parts = text
            .split_once('!')
            .and_then(|(nick, rest)| Some((nick, rest.split_once('@')?)));
        let is_odd = |letter: char| {
            letter.is_whitespace() || letter.is_control() || matches!(letter, '!' | '@' | ',')
        };
        let is_whole = |part: &str| !part.is_empty() && !part.contains(is_odd);
        if !parts.is_some_and(|(nick, (user, host))| [nick, user, host].into_iter().all(is_whole)) {
            return Err(BanError::NoMask(text.chars().take(MAX_MASK).collect()));
        }
        let mut mask = text.to_lowercase();
        while mask.contains("**") {
            mask = mask.replace("**", "*");
        }
        if mask.len() > MAX_MASK {
            Err(BanError::Long(mask.len()))
        } else {
            Ok(Self(mask))
        }
    }
}

impl fmt::Display for HostMask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One member's word on a ban.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BanVoice {
    /// Who says it.
    pub bot: BotId,
    /// Why, in one line; empty as long as nobody who is linked has the text.
    pub reason: String,
    /// Since when.
    pub since: UnixMillis,
}

/// A ban that at least one member wants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedBan {
    /// Whom it hits.
    pub mask: HostMask,
    /// Whether enough members say it.
    pub holds: bool,
    /// How many more have to say it until it holds.
    pub lacks: usize,
    /// When it ends, by what is said now.
    pub until: UnixMillis,
    /// Who says it, the first one first.
    pub said_by: Vec<BanVoice>,
    /// Whether it holds, but not here: this bot's owner took it back, or would be hit.
    pub ignored_here: bool,
}

impl SharedBan {
    /// The reason of whoever said it first.
    #[must_use]
    pub fn reason(&self) -> &str {
        self.said_by.first().map_or("", |voice| &voice.reason)
    }
}

/// The bans that are in effect here, as the program was told.
#[derive(Default)]
pub(super) struct BanWatch {
    owners: Vec<HostMask>,
    told: BTreeSet<HostMask>,
}

impl BanWatch {
    /// What changed under a key by this time, and whether that is news.
    pub(super) fn look(
        &mut self,
        node: &Node,
        at: UnixMillis,
        key: &str,
        is_news: bool,
    ) -> Option<CommunityEvent> {
        let mask = canonical(key)?;
        let holds = node
            .data()?
            .endorsed(at, BAN_LIST, key, BAN_THRESHOLD)
            .is_some()
            && self.spared_by(&mask).is_none();
        if holds {
            self.told
                .insert(mask.clone())
                .then_some(CommunityEvent::Banned { mask, is_news })
        } else {
            // Where it holds for all others, it is not over.
            let holds_there = count_endorsements(node.data()?.endorsements(at, BAN_LIST, key))
                >= BAN_THRESHOLD as usize;
            self.told.remove(&mask).then_some(CommunityEvent::BanOver {
                mask,
                is_news: is_news && !holds_there,
            })
        }
    }

    /// What changed under any key, but by nobody's word: what begins to hold so is told together.
    pub(super) fn look_at_all(&mut self, node: &Node) -> Vec<CommunityEvent> {
        let Some(data) = node.data() else {
            return Vec::new();
        };
        let mut keys: BTreeSet<String> = self.told.iter().map(ToString::to_string).collect();
        keys.extend(
            data.scan_endorsed(wall_clock(), BAN_LIST, "", None, BAN_THRESHOLD)
                .map(|(key, _)| key.to_owned()),
        );
        let changes = keys
            .iter()
            .filter_map(|key| self.look(node, wall_clock(), key, true));
        let told = changes.map(|event| match event {
            CommunityEvent::Banned { mask, .. } => CommunityEvent::Banned {
                mask,
                is_news: false,
            },
            event => event,
        });
        told.collect()
    }

    /// The owner whom a mask could hit.
    fn spared_by(&self, mask: &HostMask) -> Option<&HostMask> {
        self.owners.iter().find(|owner| mask.could_hit(owner))
    }
}

/// The mask that a key is, unless it is something else.
fn canonical(key: &str) -> Option<HostMask> {
    key.parse().ok().filter(|mask: &HostMask| mask.0 == key)
}

impl Community {
    /// Says who owns this bot: a ban that could hit one of them is not said, and not in effect here
    /// when others say it. It holds until the bot stops.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn set_owners(&self, owners: Vec<HostMask>) -> Result<(), CommunityError> {
        let set = self.0.orders.ask(move |node, _, requests, reply| {
            requests.bans.owners = owners;
            requests.look_at_bans(node);
            let _ = reply.send(());
        });
        set.await
    }

    /// Has this bot say for so many days that somebody is to be banned. The ban holds once enough
    /// members say so ([`CommunityEvent::Banned`]).
    ///
    /// # Errors
    /// [`CommunityError::Ban`], [`CommunityError::Put`].
    pub async fn ban(
        &self,
        mask: &HostMask,
        reason: &str,
        days: u32,
    ) -> Result<(), CommunityError> {
        if mask.fits_everybody() {
            return Err(BanError::Everybody(mask.clone()).into());
        }
        let wanted = mask.clone();
        let (end, reason) = (
            UnixMillis(wall_clock().0 + u64::from(days) * DAY_MS),
            Bytes::from(reason.to_owned()),
        );
        // In one order, so that whatever is asked next finds it done.
        let say = move |node: &mut Node, now, requests: &OpenRequests| {
            if let Some(owner) = requests.bans.spared_by(&wanted).cloned() {
                return Err(BanError::Owner(wanted, owner).into());
            }
            node.put(now, BAN_LIST, &wanted.reason_key(), reason, Some(end))?;
            node.put(now, BAN_LIST, &wanted.0, BANNED, Some(end))?;
            // What was taken back before is wanted again.
            node.clear_override(now, BAN_LIST, None, &wanted.0);
            Ok::<_, CommunityError>(())
        };
        self.0.orders.ask_and_write(say).await?;
        self.look_at_ban(mask).await
    }

    /// Takes a ban back: this bot says it no longer, and if others still do, it has no effect here.
    ///
    /// # Errors
    /// [`CommunityError::Ban`] when nobody says it; [`CommunityError::Put`].
    pub async fn unban(&self, mask: &HostMask) -> Result<(), CommunityError> {
        let unwanted = mask.clone();
        let take_back = move |node: &mut Node, now, requests: &OpenRequests| {
            let ban = read(node, &requests.bans, unwanted.clone())
                .ok_or(BanError::NotBanned(unwanted))?;
            if ban.said_by.iter().any(|voice| voice.bot != node.id()) {
                node.set_override(now, BAN_LIST, None, &ban.mask.0, None)?;
            }
            if ban.said_by.iter().any(|voice| voice.bot == node.id()) {
                node.delete(now, BAN_LIST, &ban.mask.0)?;
                node.delete(now, BAN_LIST, &ban.mask.reason_key())?;
            }
            Ok::<_, CommunityError>(())
        };
        self.0.orders.ask_and_write(take_back).await?;
        self.look_at_ban(mask).await
    }

    /// All bans that somebody wants, with who says them and why, by mask.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn bans(&self) -> Result<Vec<SharedBan>, CommunityError> {
        self.bans_under(None).await
    }

    /// The same of one mask; nothing when nobody wants it.
    ///
    /// # Errors
    /// [`CommunityError::Stopped`].
    pub async fn find_ban(&self, mask: &HostMask) -> Result<Option<SharedBan>, CommunityError> {
        Ok(self.bans_under(Some(mask.clone())).await?.pop())
    }

    async fn bans_under(&self, only: Option<HostMask>) -> Result<Vec<SharedBan>, CommunityError> {
        let found = self.0.orders.ask(move |node, _, requests, reply| {
            let masks: BTreeSet<HostMask> = match only {
                Some(mask) => [mask].into(),
                None => node
                    .data()
                    .into_iter()
                    .flat_map(|data| data.scan(wall_clock(), BAN_LIST, "", None))
                    .filter_map(|item| canonical(item.key))
                    .collect(),
            };
            let found: Vec<SharedBan> = masks
                .into_iter()
                .filter_map(|mask| read(node, &requests.bans, mask))
                .collect();
            let _ = reply.send(found);
        });
        let mut found = found.await?;
        for ban in &mut found {
            let key = ban.mask.reason_key();
            for voice in &mut ban.said_by {
                match self.get_of(voice.bot, BANS, &key).await {
                    // Programs write it into lists and channels, where a line of its own would be
                    // taken for theirs.
                    Ok(reason) => {
                        let reason = reason.unwrap_or_default();
                        voice.reason =
                            String::from_utf8_lossy(&reason).replace(char::is_control, " ");
                    }
                    Err(CommunityError::NoValue) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    /// Tells the program what its own word has changed.
    async fn look_at_ban(&self, mask: &HostMask) -> Result<(), CommunityError> {
        let key = mask.0.clone();
        let look = self.0.orders.ask(move |node, _, requests, reply| {
            requests.look_at_ban(node, wall_clock(), &key, true);
            let _ = reply.send(());
        });
        look.await
    }
}

/// Returns the greatest number of these entries that have the same value.
fn count_endorsements<'a>(entries: impl Iterator<Item = &'a SignedEntry>) -> usize {
    let mut values: Vec<_> = entries.map(SignedEntry::value).collect();
    values.sort_unstable();
    values
        .chunk_by(|a, b| a == b)
        .map(<[_]>::len)
        .max()
        .unwrap_or(0)
}

/// A ban with all who say it now, without their reasons.
fn read(node: &Node, watch: &BanWatch, mask: HostMask) -> Option<SharedBan> {
    let (now, members) = (wall_clock(), node.heads().members());
    let data = node.data()?;
    let why = data.provenance(now, BAN_LIST, None, &mask.0)?;
    let said = why.entries.iter().filter(|header| {
        let is_over = header.value().is_none() || header.expiry().is_some_and(|end| end <= now);
        !is_over && members.contains(&header.author())
    });
    let mut said: Vec<_> = said.collect();
    said.sort_unstable_by_key(|header| header.since());
    let mut ends: Vec<UnixMillis> = said
        .iter()
        .map(|header| header.expiry().unwrap_or(UnixMillis(u64::MAX)))
        .collect();
    ends.sort_unstable_by(|a, b| b.cmp(a));
    let least = BAN_THRESHOLD as usize;
    let endorsements = count_endorsements(data.endorsements(now, BAN_LIST, &mask.0));
    let holds = endorsements >= least;
    let is_overridden = data
        .endorsed(now, BAN_LIST, &mask.0, BAN_THRESHOLD)
        .is_none();
    Some(SharedBan {
        // With fewer than that it does not hold any more.
        until: *ends.get(least.saturating_sub(1)).or(ends.last())?,
        lacks: least.saturating_sub(endorsements),
        ignored_here: holds && (is_overridden || watch.spared_by(&mask).is_some()),
        said_by: said
            .iter()
            .map(|header| BanVoice {
                bot: header.author(),
                reason: String::new(),
                since: header.since().time(),
            })
            .collect(),
        mask,
        holds,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(text: &str) -> HostMask {
        text.parse().expect("a mask")
    }

    #[test]
    fn a_mask_fits_whom_irc_says() {
        for (text, who, fits) in [
            ("*!*@spam.example", "Bob!~b@SPAM.example", true),
            ("*!*@spam.example", "bob!~b@ham.example", false),
            ("b?b!*@*", "bob!~b@ham.example", true),
            ("b?b!*@*", "bb!~b@ham.example", false),
            ("*a*b*!*@*.de", "xaybz!u@a.b.de", true),
            ("*a*b*!*@*.de", "xbyaz!u@a.b.de", false),
            ("*!*@user/*", "*!ann@user/ann", true),
            ("troll!*@*", "*!ann@user/ann", false),
        ] {
            assert_eq!(mask(text).fits(who), fits, "{text} {who}");
        }
        let long = format!("{}!*@x", "*a".repeat(50));
        assert!(!mask(&long).fits(&"a".repeat(100_000)), "it takes no time");
    }

    #[test]
    fn a_ban_could_hit_an_owner_who_is_known_by_a_mask() {
        for (ban, owner, hits) in [
            ("*!~ann@127.0.0.1", "*!*ann@127.0.0.*", true),
            ("*!*@127.0.0.1", "*!*ann@127.0.0.*", true),
            ("*!~ann2@*", "*!*ann2@127.0.0.1", true),
            ("*!*@*.example", "*!*ann@home.example", true),
            ("ann!*@*", "ann!*@user/ann", true),
            ("troll!*@*", "*!ann@user/ann", false),
            ("*!~eve@127.0.0.1", "*!*ann@127.0.0.*", false),
            ("*!*@10.0.0.1", "*!*ann@127.0.0.*", false),
        ] {
            assert_eq!(mask(ban).could_hit(&mask(owner)), hits, "{ban} {owner}");
        }
    }

    #[test]
    fn the_same_people_have_one_mask_and_nothing_else_is_one() {
        assert_eq!(mask("***!*@Spam.Example").to_string(), "*!*@spam.example");
        for wrong in [
            "",
            "bob",
            "bob@host",
            "bob!host",
            "!u@h",
            "a!b!c@d",
            "a!b@c@d",
            "a b!c@d",
            "a!b@c,d",
            "a!\x02b@c",
        ] {
            assert_eq!(
                wrong.parse::<HostMask>(),
                Err(BanError::NoMask(wrong.into()))
            );
        }
        assert_eq!(
            format!("a!b@{}", "c".repeat(200)).parse::<HostMask>(),
            Err(BanError::Long(204))
        );
        for everybody in ["*!*@*", "*!~*@*.*", "?*!*@*", "*e*!*@*", "*!*@*.*.?"] {
            assert!(mask(everybody).fits_everybody(), "{everybody}");
        }
        for somebody in ["al!*@*", "*!*@*.de", "*!*@10.*", "ü!*@*"] {
            assert!(!mask(somebody).fits_everybody(), "{somebody}");
        }
    }
}
