//! Parses ban masks as servers do.
//!
//! The extended bans (extbans) are those of Solanum (`$a:name`), UnrealIRCd (`~account:name`),
//! InspIRCd (`account:name`) and Ergo (`m:mask`).

mod glob;
mod host;

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use self::host::Host;
use crate::case::CaseMapping;

/// The maximum length of a [`Mask`] in bytes, also after omitted parts have been completed. Servers
/// truncate longer masks, which changes the users that they match.
pub const MAX_MASK_LEN: usize = 120;

/// The shortest lengths to which servers truncate the nickname, user name and host in a mask.
const TRUNCATED_LENS: [usize; 3] = [9, 9, 63];

/// A pattern with fewer letters and digits than this, and a wildcard, counts as matching all users.
const MIN_LITERALS: usize = 3;

/// Extbans that restrict an action of the users who match the mask that follows.
const ACTING_EXTBANS: &[&str] = &[
    "~q",
    "~quiet",
    "~n",
    "~nickchange",
    "~j",
    "~join",
    "~p",
    "~partmsg",
    "m",
    "mute",
    "N",
    "nonick",
    "c",
    "blockcolor",
    "C",
    "noctcp",
    "T",
    "nonotice",
    "p",
    "partmsg",
    "Q",
    "nokick",
    "A",
    "blockinvite",
    "B",
    "anticaps",
    "S",
    "stripcolor",
    "u",
    "opmoderated",
    // These match only the users who are not logged in, so the mask is an upper bound.
    "U",
    "unauthed",
];
/// Extbans with an argument (a forward channel, or minutes) before the mask.
const PARAMETERISED_EXTBANS: &[&str] = &["~f", "~forward", "~t", "~time", "d", "redirect"];

/// A pattern that selects users of a chat network.
///
/// | form | example |
/// | --- | --- |
/// | hostmask, with `*` and `?` | `*!*@*.spam.example`, `troll`, `~bot@host` |
/// | address range | `*!*@192.0.2.0/24`, `*!*@2001:db8::/48` |
/// | account | `$a:troll`, `~account:troll`, `R:troll` |
/// | real name | `$r:*casino*`, `~realname:*casino*` |
/// | restriction of one action | `mute:troll!*@*`, `~quiet:~account:troll` |
/// | forward | `troll!*@*$##overflow`, `~forward:#overflow:troll!*@*` |
/// | Matrix user id | `@*:spam.example` |
///
/// Other extbans parse too, but a bot cannot determine which users they match, and never sets them.
///
/// `Display` returns the original spelling. Two masks are equal if they differ only in the case of
/// ASCII letters outside extban names, in repeated stars, or in omitted parts of a hostmask.
///
/// ```
/// # use interbot_chat::{CaseMapping, Mask};
/// let ban: Mask = "mute:*!*@192.0.2.0/24".parse()?;
/// assert_eq!(ban.intersects(&"ann!*@192.0.2.7?".parse()?, CaseMapping::Rfc1459), Some(true));
/// assert!("*!*@*$##overflow".parse::<Mask>()?.is_too_broad());
/// # Ok::<(), interbot_chat::InvalidMask>(())
/// ```
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(
        inline,
        description = "A ban mask, such as `*!*@spam.example` or `$a:troll`."
    )
)]
pub struct Mask {
    spelling: String,
    forms: Forms,
    target: Target,
}

/// A mask with omitted parts completed, and adjacent stars merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Forms {
    /// In the original case.
    completed: String,
    /// In lower case, apart from the names of extbans.
    canonical: String,
}

impl Forms {
    fn push_exact(&mut self, text: &str) {
        self.completed.push_str(text);
        self.canonical.push_str(text);
    }

    fn push(&mut self, text: &str) {
        let text = merge_stars(text);
        self.completed.push_str(&text);
        self.canonical.push_str(&text.to_ascii_lowercase());
    }
}

/// The users that a mask selects.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Hostmask {
        nick: String,
        user: String,
        host: Host,
    },
    Account(String),
    RealName(String),
    MatrixUser(String),
    /// An extban that is negated or unknown, or that depends on state such as channel membership.
    Unknown,
}

/// The attribute of a user that a mask tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MaskKind {
    Hostmask,
    Account,
    RealName,
    MatrixUser,
    Unknown,
}

/// The reason why a text is not a [`Mask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidMask {
    /// The text has this number of bytes, which is more than [`MAX_MASK_LEN`].
    #[error("the mask has {0} bytes, and the limit is {MAX_MASK_LEN}")]
    TooLong(usize),
    /// The text has white space, a control character or a comma, or starts with a colon.
    #[error("a mask cannot contain spaces or commas, or start with a colon")]
    InvalidCharacter,
    /// A part is empty, or `!` or `@` is repeated or out of order.
    #[error("the mask is not of the form nick!user@host")]
    Malformed,
    /// The host resembles an address range, but is not in full CIDR notation.
    #[error("the address range is not of the form 192.0.2.0/24 or 2001:db8::/48")]
    InvalidRange,
}

impl Mask {
    /// Returns the original spelling.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.spelling
    }

    /// Returns whether a user can exist who matches both masks.
    ///
    /// Returns `None` if the masks test different attributes, such as a host and an account, or if
    /// one is an unknown extban. Host names are not resolved. For an IPv6 range and a wildcard
    /// pattern, the result errs towards `true`.
    #[must_use]
    pub fn intersects(&self, other: &Self, mapping: CaseMapping) -> Option<bool> {
        let overlap = |a: &str, b: &str| glob::intersects(a, b, mapping);
        match (&self.target, &other.target) {
            (
                Target::Hostmask { nick, user, host },
                Target::Hostmask {
                    nick: other_nick,
                    user: other_user,
                    host: other_host,
                },
            ) => Some(
                overlap(nick, other_nick)
                    && overlap(user, other_user)
                    && host.intersects(other_host, mapping),
            ),
            (Target::Account(a), Target::Account(b))
            | (Target::RealName(a), Target::RealName(b))
            | (Target::MatrixUser(a), Target::MatrixUser(b)) => Some(overlap(a, b)),
            _ => None,
        }
    }

    /// Returns `true` if the mask matches one user, given as `nick!user@host`, `$a:account` or a
    /// Matrix user id. A `user` that is malformed or has a wildcard matches no mask.
    ///
    /// Unlike [`intersects`](Self::intersects), this never errs towards `true`, so it can be used
    /// to recognise an owner.
    ///
    /// ```
    /// # use interbot_chat::{CaseMapping, Mask};
    /// let owner: Mask = "*!*@2001:db8:1:*".parse()?;
    /// assert!(owner.matches("ann!ann@2001:DB8:1::7", CaseMapping::Ascii));
    /// assert!(!owner.matches("ann!ann@2001:db8:2::7", CaseMapping::Ascii));
    /// assert!(!owner.matches("ann!ann@*", CaseMapping::Ascii));
    /// # Ok::<(), interbot_chat::InvalidMask>(())
    /// ```
    #[must_use]
    pub fn matches(&self, user: &str, mapping: CaseMapping) -> bool {
        if glob::has_wildcard(user) {
            return false;
        }
        let Ok(mut user) = user.parse::<Self>() else {
            return false;
        };

        if let (
            Target::Hostmask { host, .. },
            Target::Hostmask {
                host: user_host, ..
            },
        ) = (&self.target, &mut user.target)
        {
            // Comparing a range with a pattern can err towards `true`. So a pattern is compared
            // only with the text of the user's host, and a range only with a single address.
            if host.range.is_none() {
                user_host.range = None;
            } else if user_host.range.is_none() || user_host.pattern.contains('/') {
                return false;
            }
        }

        self.intersects(&user, mapping) == Some(true)
    }

    /// Returns `true` if the mask matches all users, or nearly all.
    ///
    /// A mask is narrow enough if it has three letters or digits, a part without wildcards, or an
    /// address range of at most /8 (IPv4) or /16 (IPv6). Extban names and forward channels do not
    /// count. Returns `false` for an unknown extban.
    #[must_use]
    pub fn is_too_broad(&self) -> bool {
        // Collect the patterns that could make the mask narrow. A broad range does not.
        let parts: Vec<&str> = match &self.target {
            Target::Hostmask { nick, user, host } => match host.range {
                Some(range) if range.is_broad() => vec![nick, user],
                Some(_) => return false,
                None => vec![nick, user, &host.pattern],
            },
            Target::Account(name) | Target::RealName(name) | Target::MatrixUser(name) => vec![name],
            Target::Unknown => return false,
        };

        let literals: usize = parts
            .iter()
            .map(|part| part.matches(char::is_alphanumeric).count())
            .sum();
        literals < MIN_LITERALS && parts.iter().all(|part| glob::has_wildcard(part))
    }

    /// Returns `true` if this is a hostmask whose host is an IP address, or a range of them.
    pub(crate) fn has_address(&self) -> bool {
        matches!(&self.target, Target::Hostmask { host, .. } if host.is_address())
    }

    /// Returns `true` if the mask covers a wide range of addresses, and would match the hostmask
    /// `other` at one of them.
    pub(crate) fn can_match_by_address(&self, other: &Self, mapping: CaseMapping) -> bool {
        match (&self.target, &other.target) {
            (
                Target::Hostmask { nick, user, host },
                Target::Hostmask {
                    nick: other_nick,
                    user: other_user,
                    ..
                },
            ) => {
                host.is_wide()
                    && glob::intersects(nick, other_nick, mapping)
                    && glob::intersects(user, other_user, mapping)
            }
            _ => false,
        }
    }

    pub(crate) fn kind(&self) -> MaskKind {
        match self.target {
            Target::Hostmask { .. } => MaskKind::Hostmask,
            Target::Account(_) => MaskKind::Account,
            Target::RealName(_) => MaskKind::RealName,
            Target::MatrixUser(_) => MaskKind::MatrixUser,
            Target::Unknown => MaskKind::Unknown,
        }
    }

    /// Returns the text that equal masks have in common.
    pub(crate) fn canonical(&self) -> &str {
        &self.forms.canonical
    }

    /// Returns an equal mask in the spelling that all servers read alike. They differ in how they
    /// complete `ann@host` or `host.example`.
    pub(crate) fn completed(&self) -> Self {
        Self {
            spelling: self.forms.completed.clone(),
            ..self.clone()
        }
    }

    /// Returns a mask that includes all users who match this one after a server has truncated its
    /// parts. Truncation widens a part if the rest ends with a wildcard.
    pub(crate) fn after_truncation(&self) -> Self {
        let mut mask = self.clone();
        if let Target::Hostmask { nick, user, host } = &mut mask.target {
            for (part, len) in [nick, user, &mut host.pattern]
                .into_iter()
                .zip(TRUNCATED_LENS)
            {
                let start = crate::text::truncate(part, len);
                if start.len() < part.len() && glob::has_wildcard(start) {
                    *part = format!("{start}*");
                }
            }
        }
        mask
    }
}

impl FromStr for Mask {
    type Err = InvalidMask;

    fn from_str(text: &str) -> Result<Self, InvalidMask> {
        if text.len() > MAX_MASK_LEN {
            return Err(InvalidMask::TooLong(text.len()));
        }
        // The mask becomes a parameter of an IRC command, where these characters are syntax.
        if text.starts_with(':') || text.contains(is_forbidden) {
            return Err(InvalidMask::InvalidCharacter);
        }

        // Solanum cuts a mask at the first `$` after its first character. The rest is the
        // *forward*: a channel to which it sends the banned users. A `$` at the start introduces an
        // extban instead.
        let dollar = text.match_indices('$').find(|(at, _)| *at > 0);
        let (mask, forward) = text.split_at(dollar.map_or(text.len(), |(at, _)| at));
        let mut forms = Forms::default();
        let mut target = parse_target(mask, &mut forms)?;

        // Other servers take the whole text for the mask. Unless the rest is a plain channel name,
        // it could select other users there than on Solanum.
        let is_channel = forward.starts_with("$#") && !forward.contains(['!', '@', ':', '*', '?']);
        if !forward.is_empty() && !is_channel {
            target = Target::Unknown;
        }

        forms.push(forward);
        // The bot sets the completed form, which can be longer than the text.
        if forms.completed.len() > MAX_MASK_LEN {
            return Err(InvalidMask::TooLong(forms.completed.len()));
        }
        Ok(Self {
            spelling: text.to_owned(),
            forms,
            target,
        })
    }
}

/// Returns `true` for a character that no mask may contain.
pub(crate) fn is_forbidden(c: char) -> bool {
    c.is_whitespace() || c.is_control() || c == ','
}

/// Parses a mask without a `$#channel` suffix, and appends it to `forms`.
fn parse_target(text: &str, forms: &mut Forms) -> Result<Target, InvalidMask> {
    // A Matrix user id is `@name:server`.
    let is_matrix_user = text
        .strip_prefix('@')
        .is_some_and(|id| id.contains(':') && !id.contains(['!', '@']));
    if is_matrix_user {
        forms.push(text);
        return Ok(Target::MatrixUser(normalise(text)?));
    }

    // An extban starts with `$`, or with a name and a colon. The name may follow UnrealIRCd's `~`,
    // or a `!` that negates it. An IPv6 address such as `fe::1` can start in the same way, but is a
    // host.
    let is_address = |text: &str| {
        text.split('/')
            .next()
            .is_some_and(|it| it.parse::<Ipv6Addr>().is_ok())
    };
    let (name, argument) = text.split_once(':').unwrap_or((text, ""));
    let letters = name.strip_prefix(['~', '!']).unwrap_or(name);
    let has_name =
        name.len() < text.len() && letters.chars().all(|c| c.is_ascii_alphabetic() || c == '-');
    let is_extban = text.starts_with('$') || (has_name && !is_address(text));
    if !is_extban {
        return parse_hostmask(text, forms);
    }

    // The names of extbans are case-sensitive.
    forms.push_exact(&format!("{name}:"));
    let target = match (name, argument.split_once(':')) {
        // These two kinds wrap another mask, which selects the users.
        _ if ACTING_EXTBANS.contains(&name) => return parse_target(argument, forms),
        (_, Some((parameter, mask))) if PARAMETERISED_EXTBANS.contains(&name) => {
            forms.push(&format!("{parameter}:"));
            return parse_target(mask, forms);
        }
        // In Solanum this is every user who is logged in.
        ("$a", _) if argument.is_empty() => Target::Account("*".into()),
        // In UnrealIRCd this is every user who is not logged in.
        ("~a" | "~account", _) if argument == "0" => Target::Unknown,
        ("$a" | "~a" | "~account" | "R" | "account", _) => Target::Account(normalise(argument)?),
        // UnrealIRCd matches an underscore against a space.
        ("$r" | "~r" | "~realname" | "r" | "realname", _) => {
            Target::RealName(normalise(argument)?.replace('_', "?"))
        }
        _ => {
            // The meaning of this argument is unknown, so its case and its stars are kept.
            forms.push_exact(argument);
            return Ok(Target::Unknown);
        }
    };
    forms.push(argument);
    Ok(target)
}

/// Completes a partial hostmask with stars, as Solanum does.
fn parse_hostmask(text: &str, forms: &mut Forms) -> Result<Target, InvalidMask> {
    let (nick, user, host) = match (text.split_once('!'), text.split_once('@')) {
        (Some((nick, rest)), _) => {
            let (user, host) = rest.split_once('@').unwrap_or((rest, "*"));
            (nick, user, host)
        }
        (None, Some((user, host))) => ("*", user, host),
        (None, None) if text.contains(['.', ':', '/']) => ("*", "*", text),
        (None, None) => (text, "*", "*"),
    };
    if [nick, user, host]
        .iter()
        .any(|part| part.contains(['!', '@']))
    {
        return Err(InvalidMask::Malformed);
    }

    forms.push(&format!("{nick}!{user}@{host}"));
    let nick = normalise(nick)?;
    let user = normalise(user)?;
    let host = Host::parse(&normalise(host)?).ok_or(InvalidMask::InvalidRange)?;
    Ok(Target::Hostmask { nick, user, host })
}

/// Lower-cases ASCII letters, which every case mapping does, and merges adjacent stars.
fn normalise(pattern: &str) -> Result<String, InvalidMask> {
    if pattern.is_empty() {
        return Err(InvalidMask::Malformed);
    }
    Ok(merge_stars(pattern).to_ascii_lowercase())
}

fn merge_stars(pattern: &str) -> String {
    let mut chars: Vec<char> = pattern.chars().collect();
    chars.dedup_by(|a, b| *a == '*' && *b == '*');
    chars.into_iter().collect()
}

impl PartialEq for Mask {
    fn eq(&self, other: &Self) -> bool {
        self.canonical() == other.canonical()
    }
}

impl fmt::Display for Mask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.spelling)
    }
}

impl TryFrom<String> for Mask {
    type Error = InvalidMask;

    fn try_from(text: String) -> Result<Self, InvalidMask> {
        text.parse()
    }
}

impl From<Mask> for String {
    fn from(mask: Mask) -> Self {
        mask.spelling
    }
}

impl From<InvalidMask> for interbot::api::Error {
    fn from(error: InvalidMask) -> Self {
        crate::invalid(error)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn mask(text: &str) -> Mask {
        text.parse().unwrap()
    }

    #[test]
    fn spelling_is_kept_and_ignored_by_equality() {
        for (a, b) in [
            ("N:*!*@Renamer.example", "N:renamer.example"),
            ("Ölaf!**@*", "ÖLAF"),
            ("$a:Troll", "$a:troll"),
        ] {
            assert_eq!(mask(a).to_string(), a);
            assert_eq!(mask(a), mask(b));
        }
        for (a, b) in [
            ("R:troll", "r:troll"),
            ("Ölaf", "ölaf"),
            ("m:troll", "troll"),
            ("troll$#a", "troll"),
        ] {
            assert_ne!(mask(a), mask(b));
        }
    }

    #[test]
    fn mask_for_all_users_is_too_broad_in_any_notation() {
        for text in [
            "*",
            "*!*@*",
            "??*!*@*",
            "*!~*@*.*",
            "*e*!*@*",
            "*!*@*$##overflow",
            "mute:*!*@*",
            "~quiet:*!*@*",
            "~time:600:~forward:#overflow:*",
            "redirect:#overflow:*!*@*",
            "unauthed:*",
            "*!*@0.0.0.0/0",
            "*!*@128.0.0.0/1",
            "*!*@2000::/3",
            "*!*@::ffff:0:0/96",
            "*!*@::/64",
            "*!*@*:*",
            "$a",
            "$a:*",
            "~account:?*",
            "$r:*_*",
            "@*:*",
        ] {
            assert!(mask(text).is_too_broad(), "{text}");
        }
    }

    #[test]
    fn narrow_mask_is_not_too_broad() {
        for text in [
            "*!*@1.2.3.4",
            "*!*@5.6.7.*",
            "al",
            "*!*@10.0.0.0/8",
            "2001:db8::/32",
            "dead:beef::1",
            "$a:al",
            "@*:spam.example",
        ] {
            assert!(
                !mask(text).is_too_broad() && mask(text).kind() != MaskKind::Unknown,
                "{text}"
            );
        }
    }

    #[test]
    fn extban_with_undecidable_target_is_unknown() {
        for text in [
            "$~a",
            "$~a:ann",
            "!account:ann",
            "~a:0",
            "$j:#tea",
            "$z",
            "~channel:#tea",
            "mute:j:#tea",
            "~f:troll",
            "x$y!*@*",
        ] {
            assert_eq!(mask(text).kind(), MaskKind::Unknown, "{text}");
        }
    }

    #[test]
    fn intersection_sees_through_notation() {
        for (ban, owner, expected) in [
            ("*!*@192.0.2.0/24", "*!*@192.0.2.77", Some(true)),
            ("ann{m}!*@*", "ann[m]!*@home.example", Some(true)),
            (
                "*!*@home.example$##elsewhere",
                "ann!*@home.example",
                Some(true),
            ),
            ("~quiet:a*!*@*.example", "*n!*@home.*", Some(true)),
            ("troll", "*!*@user/ann", Some(true)),
            ("troll", "ann!*@user/ann", Some(false)),
            ("mute:R:An?", "$a:ann", Some(true)),
            ("$a:ann", "ann!*@*", None),
        ] {
            assert_eq!(
                mask(ban).intersects(&mask(owner), CaseMapping::Rfc1459),
                expected,
                "{ban}"
            );
        }
    }

    #[test]
    fn malformed_mask_is_rejected() {
        for text in [
            "",
            "!u@h",
            "a!b!c@d",
            "a@b!c",
            "a!b@c@d",
            "a b",
            "a,b",
            "a\r\nQUIT",
            ":a",
            "mute:",
            "R:",
            "*!*@10.1/8",
        ] {
            assert!(text.parse::<Mask>().is_err(), "{text:?}");
        }
        for (len, completed_len) in [(121, 121), (118, 122)] {
            assert_eq!(
                "a".repeat(len).parse::<Mask>(),
                Err(InvalidMask::TooLong(completed_len))
            );
        }
    }

    #[test]
    fn completed_mask_has_all_parts_and_keeps_its_case() {
        for (text, completed) in [
            ("****Troll", "*Troll!*@*"),
            ("ann@Home.example", "*!ann@Home.example"),
            ("spam.example$#Tea", "*!*@spam.example$#Tea"),
            ("~time:5:N:Troll", "~time:5:N:Troll!*@*"),
            ("$a:Troll**", "$a:Troll*"),
        ] {
            assert_eq!(mask(text).completed().as_str(), completed);
            assert_eq!(mask(text), mask(completed));
        }
    }

    proptest! {
        #[test]
        fn any_known_mask_intersects_itself(text in "([$~!@:*?/#.0-2amRü]|mute:|~t:){1,12}") {
            if let Ok(mask) = text.parse::<Mask>() {
                let expected = (mask.kind() != MaskKind::Unknown).then_some(true);
                prop_assert_eq!(mask.intersects(&mask, CaseMapping::Rfc8265), expected);
            }
        }
    }
}
