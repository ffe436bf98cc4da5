//! Chooses a nickname, logs in and joins the channels.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use irc_proto::CapSubCommand::{ACK, END, NAK, REQ};
use irc_proto::{ChannelExt, Command, Response};
use tokio::time::Instant;

use crate::log;
use crate::settings::{REAL_NAME, Settings};

/// How long the services may take for a SASL login. Many servers end a registration after 20 s.
const SASL_TIMEOUT: Duration = Duration::from_secs(10);
const SASL_CHUNK_LEN: usize = 400;

/// The start of one connection. Each method returns the commands to send.
pub struct Registration<'a> {
    settings: &'a Settings,
    alternative_nicks: std::array::IntoIter<String, 2>,
    /// The account's password, until SASL has accepted it.
    password: Option<&'a str>,
    /// When to give up the SASL login, if one is under way.
    pub sasl_deadline: Option<Instant>,
}

impl<'a> Registration<'a> {
    pub fn start(settings: &'a Settings) -> (Self, Vec<Command>) {
        let [nick, alternatives @ ..] = settings.nicknames();
        let password = settings.nickserv_password.as_deref();
        let registration = Self {
            settings,
            alternative_nicks: alternatives.into_iter(),
            password: password.filter(|text| !text.is_empty()),
            sasl_deadline: None,
        };

        // A server grants all of a request or nothing. One without capabilities ignores `CAP`.
        let request = |name: &str| Command::CAP(None, REQ, None, Some(name.into()));
        let mut commands = vec![request("account-tag")];
        commands.push(match registration.password {
            Some(_) => request("sasl"),
            None => Command::CAP(None, END, None, None),
        });
        let server_password = settings.server_password.iter().filter(|it| !it.is_empty());
        commands.extend(server_password.cloned().map(Command::PASS));
        commands.push(Command::NICK(nick.clone()));
        commands.push(Command::USER(nick, "0".into(), REAL_NAME.into()));
        (registration, commands)
    }

    /// Handles a command from the server. An error ends the connection.
    pub fn handle(&mut self, command: &Command) -> Result<Vec<Command>, &'static str> {
        use Response::*;

        Ok(match command {
            Command::CAP(_, NAK, Some(name), _) if name.trim() == "sasl" => self.end_sasl(),
            Command::CAP(_, ACK, Some(name), _) if name.trim() == "sasl" => {
                self.sasl_deadline = Some(Instant::now() + SASL_TIMEOUT);
                vec![Command::AUTHENTICATE("PLAIN".into())]
            }
            Command::AUTHENTICATE(_) if self.sasl_deadline.is_some() => self.credentials(),
            Command::Response(RPL_SASLSUCCESS, _) => {
                self.password = None;
                self.end_sasl()
            }
            Command::Response(RPL_SASLMECHS, _) => self.fail_sasl("the server lacks PLAIN"),
            Command::Response(ERR_SASLFAIL | ERR_SASLTOOLONG | ERR_NICKLOCKED, arguments) => {
                let reason = arguments.last().map_or("", String::as_str);
                let hint = "check `nickserv_password` and `account`";
                self.fail_sasl(&format!("{reason}; {hint}"))
            }
            Command::Response(ERR_PASSWDMISMATCH, _) => {
                return Err("the server has rejected `server_password`");
            }
            // After a netsplit, a server can hold back a nickname or a channel with 437.
            Command::Response(
                ERR_NICKNAMEINUSE | ERR_ERRONEOUSNICKNAME | ERR_UNAVAILRESOURCE,
                arguments,
            ) if !arguments.get(1).is_some_and(|name| name.is_channel_name()) => {
                let nick = self.alternative_nicks.next();
                let nick = nick.ok_or("the nickname and its alternatives are taken")?;
                vec![Command::NICK(nick)]
            }
            // A bouncer repeats this when it has reconnected.
            Command::Response(RPL_ENDOFMOTD | ERR_NOMOTD, _) => self.identify_and_join(),
            _ => Vec::new(),
        })
    }

    /// Continues without SASL, and tells the owner why.
    pub fn fail_sasl(&mut self, reason: &str) -> Vec<Command> {
        if self.sasl_deadline.is_none() {
            return Vec::new();
        }
        let account = self.settings.account();
        log(&format!(
            "Cannot log in as {account} with SASL: {reason}. Trying NickServ."
        ));
        self.end_sasl()
    }

    fn end_sasl(&mut self) -> Vec<Command> {
        self.sasl_deadline = None;
        vec![Command::CAP(None, END, None, None)]
    }

    /// Returns the message of RFC 4616 in chunks, of which the last must be short or `+`.
    fn credentials(&self) -> Vec<Command> {
        let password = self.password.unwrap_or_default();
        let mut rest = BASE64_STANDARD.encode(format!("\0{}\0{password}", self.settings.account()));
        let mut chunks = Vec::new();
        while rest.len() >= SASL_CHUNK_LEN {
            chunks.push(rest.drain(..SASL_CHUNK_LEN).collect());
        }
        chunks.push(if rest.is_empty() { "+".into() } else { rest });
        chunks.into_iter().map(Command::AUTHENTICATE).collect()
    }

    fn identify_and_join(&self) -> Vec<Command> {
        let identify = self.password.map(|password| {
            let mut words = vec!["IDENTIFY".into()];
            words.extend(self.settings.account.clone());
            words.push(password.into());
            Command::NICKSERV(words)
        });
        // Flood limits count commands, so each JOIN names several channels.
        let groups = self.settings.channels.chunks(8);
        let joins = groups.map(|names| Command::JOIN(names.join(","), None, None));
        identify.into_iter().chain(joins).collect()
    }
}
