//! What `irc_bot.toml` says.

use std::path::Path;

use interbot_host::HostMask;
use irc::client::prelude::{Config, Message, Prefix};
use serde::Deserialize;

/// What `irc_bot init` writes.
pub const TEMPLATE: &str = include_str!("../irc_bot.toml");

/// What becomes of the bans that members agree on.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BanMode {
    Apply,
    #[default]
    Notify,
    Ignore,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    server: String,
    port: u16,
    tls: bool,
    pub nickname: String,
    pub channels: Vec<String>,
    password: Option<String>,
    nickserv: Option<String>,
    owners: Vec<Owner>,
    pub listen: String,
    pub address: Option<String>,
    #[serde(default)]
    pub bans: BanMode,
    #[serde(default = "sign")]
    pub sign: String,
    #[serde(default = "folder")]
    pub folder: String,
}

fn sign() -> String {
    "!".into()
}

fn folder() -> String {
    "state".into()
}

/// How an owner is known.
#[derive(Deserialize)]
#[serde(try_from = "String")]
enum Owner {
    Account(String),
    Mask(HostMask),
}

impl TryFrom<String> for Owner {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if let Some(account) = text.strip_prefix("account:") {
            return Ok(Self::Account(account.into()));
        }
        let mask: HostMask = text
            .parse()
            .map_err(|error| format!("{error}; or an account, such as account:ann"))?;
        let host = text.rsplit('@').next().unwrap_or_default();
        if host
            .chars()
            .filter(|letter| letter.is_alphanumeric())
            .count()
            < 2
        {
            return Err(format!(
                "anybody could be `{text}`: write the host, too, as /whois shows it, or account:ann"
            ));
        }
        Ok(Self::Mask(mask))
    }
}

impl Settings {
    pub fn read(file: &Path) -> Result<Self, String> {
        let shown = file.display();
        let text = std::fs::read_to_string(file).map_err(|error| {
            format!("{shown} cannot be read: {error}; `irc_bot init` writes one for you to fill in")
        })?;
        toml::from_str(&text).map_err(|error| format!("{shown}: {error}"))
    }

    pub fn irc(&self) -> Config {
        Config {
            server: Some(self.server.clone()),
            port: Some(self.port),
            use_tls: Some(self.tls),
            nickname: Some(self.nickname.clone()),
            alt_nicks: vec![
                format!("{}_", self.nickname),
                format!("{}__", self.nickname),
            ],
            username: Some(self.nickname.clone()),
            realname: Some("a bot of an interbot community".into()),
            password: self.password.clone(),
            nick_password: self.nickserv.clone(),
            // One command for all of them: servers count commands.
            channels: if self.channels.is_empty() {
                Vec::new()
            } else {
                vec![self.channels.join(",")]
            },
            ..Config::default()
        }
    }

    pub fn owner_masks(&self) -> Vec<HostMask> {
        let masks = self.owners.iter().filter_map(|owner| {
            if let Owner::Mask(mask) = owner {
                Some(mask)
            } else {
                None
            }
        });
        masks.cloned().collect()
    }

    pub fn is_owner(&self, who: &str, account: Option<&str>) -> bool {
        self.owners.iter().any(|owner| match owner {
            Owner::Account(name) => {
                account.is_some_and(|account| account.eq_ignore_ascii_case(name))
            }
            Owner::Mask(mask) => mask.fits(who),
        })
    }

    /// Whether an owner sent this: by the account that the server names, or by nick!user@host.
    pub fn is_from_owner(&self, message: &Message) -> bool {
        let Some(prefix @ Prefix::Nickname(..)) = &message.prefix else {
            return false;
        };
        let account = message
            .tags
            .iter()
            .flatten()
            .find(|tag| tag.0 == "account")
            .and_then(|tag| tag.1.as_deref());
        self.is_owner(&prefix.to_string(), account)
    }
}
