//! Decides from the options and the stored state how a node starts.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use zeroize::Zeroizing;

use super::config::default_crypto;
use super::requests::{Settings, check_address, check_advertised};
use super::{Config, Input, Node, Options, Start};
use crate::api::{Error, ErrorKind, Warning, WarningKind};
use crate::crypto::{CryptoProvider, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::protocol::heads::BotInfo;
use crate::protocol::membership::{Genesis, Membership, StoredCommunity};
use crate::storage::{self, ItemError, RestoreError, StorageItem};
use crate::time::{Now, UnixMillis};

/// What the stored state says about a bot's community.
struct StoredStart {
    settings: Settings,
    are_settings_corrupted: bool,
    /// The community with voted membership, if there is one.
    voted: Option<StoredCommunity>,
}

impl StoredStart {
    fn read(local_id: &BotId, items: &[StorageItem]) -> Result<Self, Error> {
        if items.iter().any(storage::is_from_newer_version) {
            let message = "the stored state was written by a newer version of interbot";
            return Err(Error::new(ErrorKind::UnsupportedVersion, message)
                .with_hint("run that version again; nothing was changed"));
        }
        let find = |key: &[u8]| -> Option<&Bytes> {
            let item = items.iter().find(|item| item.key == key)?;
            Some(&item.value).filter(|value| !value.is_empty())
        };
        let settings = find(Settings::STORAGE_KEY).map(|value| Settings::decode(local_id, value));
        if let Some(Err(ItemError::WrongIdentity(other))) = settings {
            return Err(RestoreError::WrongIdentity(other).into());
        }
        Ok(Self {
            are_settings_corrupted: matches!(settings, Some(Err(_))),
            settings: settings.and_then(Result::ok).unwrap_or_default(),
            voted: StoredCommunity::read(local_id, find)?,
        })
    }

    /// Returns the community of which this bot is or was a member. An application that has not even
    /// downloaded a ledger does not commit the bot to anything.
    fn joined_community(&self) -> Option<CommunityId> {
        match self.voted {
            Some(StoredCommunity::Ledger(community)) => Some(community),
            _ => self.settings.fixed_community,
        }
    }

    /// Returns the configuration that resumes the stored community, or `None` if there is none.
    fn resume(&self, wall: UnixMillis) -> Result<Option<Config>, Error> {
        Ok(match (self.settings.fixed_community, self.voted) {
            (Some(community), _) => Some(Config::new(community, self.settings.fixed_ids(), wall)),
            (
                None,
                Some(StoredCommunity::Ledger(community) | StoredCommunity::Application(community)),
            ) => Some(Config::from_storage(community, wall)),
            (None, None) if self.are_settings_corrupted => {
                return Err(Error::new(
                    ErrorKind::StorageCorrupted,
                    "the stored member list is damaged",
                )
                .with_hint("start once with the community's name and members"));
            }
            (None, None) => None,
        })
    }

    /// Returns the configuration for `start`, and updates the settings accordingly.
    fn configure(
        &mut self,
        start: Start,
        identity: &Identity,
        nonce: [u8; 16],
        crypto: &dyn CryptoProvider,
        wall: UnixMillis,
    ) -> Result<Config, Error> {
        let config = match start {
            Start::Resume => return Ok(self.resume(wall)?.ok_or(RestoreError::NoLedger)?),
            Start::Create { rules, description } => {
                if let Some(config) = self.resume(wall)? {
                    return Ok(config);
                }
                let founders = [(identity, self.settings.name.as_str())];
                let genesis = Genesis::create(rules, nonce, &description, &founders, crypto)?;
                Config::from_genesis(genesis, wall)
            }
            Start::Genesis(genesis) => Config::from_genesis(*genesis, wall),
            Start::Join { invitation, reason } => {
                for address in invitation.addresses() {
                    self.settings.add_peer(invitation.inviter(), address.into());
                }
                Config::from_invitation(*invitation, &self.settings.name, &reason, wall)
            }
            Start::Fixed { community, members } => {
                self.settings.set_fixed_members(identity.id(), members)?;
                Config::new(
                    CommunityId::from_name(&community),
                    self.settings.fixed_ids(),
                    wall,
                )
            }
        };
        if self
            .joined_community()
            .is_some_and(|stored| stored != config.community)
        {
            return Err(RestoreError::WrongCommunity.into());
        }
        self.settings.fixed_community = config.membership.is_none().then_some(config.community);
        Ok(config)
    }
}

impl Node {
    /// Starts a bot: it resumes its stored community, or creates or joins one as `options` say.
    ///
    /// - `seed` must be 32 fresh bytes from the system's random generator at every start, because
    ///   all ephemeral keys are derived from it.
    /// - `items` are the storage items that earlier runs have persisted, in any order, and are
    ///   empty at the first start. For a key that starts with [`StorageItem::BLOB_PREFIX`], any
    ///   non-empty value will do.
    ///
    /// The node replicates the shared data and chooses its neighbours by itself. It already has
    /// actions queued, so [poll](Self::poll) it before waiting for input.
    ///
    /// # Errors
    ///
    /// Nothing has been written if this fails. The error's kind is
    ///
    /// - [`InvalidArgument`](ErrorKind::InvalidArgument) or [`TooLarge`](ErrorKind::TooLarge) for
    ///   an invalid name, address or rule;
    /// - [`NoCommunity`](ErrorKind::NoCommunity) if there is nothing to resume;
    /// - [`WrongCommunity`](ErrorKind::WrongCommunity) if the items belong to another community or
    ///   another key;
    /// - [`UnsupportedVersion`](ErrorKind::UnsupportedVersion) if a newer version wrote them;
    /// - [`StorageCorrupted`](ErrorKind::StorageCorrupted) if the membership ledger is damaged.
    ///   Other damage causes only a [`Warning`].
    ///
    /// # Examples
    ///
    /// ```
    /// use interbot::api::Rules;
    /// use interbot::{Identity, Instant, Node, Now, Options, Start, UnixMillis};
    ///
    /// let mut options = Options::default();
    /// options.start = Start::Create { rules: Rules::default(), description: "tea lovers".into() };
    /// options.name = "ann".into();
    /// options.addresses = vec!["ann.example.org:7700".into()];
    ///
    /// // A real host uses the system's clocks and random generator.
    /// let now = Now { instant: Instant::ZERO, wall: UnixMillis(1_700_000_000_000) };
    /// let identity = Identity::from_seed([1; 32]);
    /// let node = Node::open(options, &identity, [2; 32], now, [])?;
    /// assert_eq!(node.id(), identity.id());
    /// # Ok::<(), interbot::api::Error>(())
    /// ```
    pub fn open(
        options: Options,
        identity: &Identity,
        seed: [u8; 32],
        now: Now,
        items: impl IntoIterator<Item = StorageItem>,
    ) -> Result<Self, Error> {
        Self::open_with(
            options,
            identity,
            &Zeroizing::new(seed),
            now,
            items.into_iter().collect(),
        )
    }

    fn open_with(
        options: Options,
        identity: &Identity,
        seed: &Zeroizing<[u8; 32]>,
        now: Now,
        mut items: Vec<StorageItem>,
    ) -> Result<Self, Error> {
        for monitor in &options.monitors {
            monitor.on_open(&options, identity, seed, now, &items);
        }
        Settings::check_name(&options.name)?;
        check_advertised(&options.addresses)?;
        for (_, address) in &options.peers {
            check_address(address)?;
        }
        let mut stored = StoredStart::read(&identity.id(), &items)?;
        if !options.name.is_empty() {
            stored.settings.name = options.name;
        }
        let crypto = options.crypto.unwrap_or_else(default_crypto);
        let mut nonce = [0; 16];
        Random::derive(seed, "genesis nonce").fill(&mut nonce);
        let mut config = stored
            .configure(options.start, identity, nonce, &*crypto, now.wall)?
            .with_info(&BotInfo::new(options.software, options.addresses))?
            .with_data(options.quota)
            .with_overlay(options.overlay);
        config.crypto = crypto;
        config.limits = options.limits;
        config.command_limits = options.command_limits;
        config.prefer_aes = options.prefer_aes;
        config.capabilities = options.capabilities;
        if matches!(stored.voted, Some(StoredCommunity::Application(other)) if other != config.community)
        {
            items.retain(|item| !item.key.starts_with(Membership::STORAGE_PREFIX));
        }
        // An address that is new in the options is more current than what the overlay has stored.
        let mut new_peers: Vec<(BotId, String)> = options.peers;
        new_peers.retain(|(peer, address)| stored.settings.add_peer(*peer, address.clone()));

        let is_restart = !items.is_empty();
        let mut node = Self::restore(config, identity, **seed, now.instant, items)?;
        node.apply_settings(now.instant, stored.settings);
        if is_restart {
            node.allow_offline_start(now.instant);
        }
        for (peer, address) in new_peers.into_iter().rev() {
            node.add_peer_address(now.instant, peer, address);
        }
        if stored.are_settings_corrupted {
            let message = "The stored addresses of other members were damaged. Check the disk.";
            let warning = Warning {
                kind: WarningKind::StorageCorrupted,
                member: None,
                message: message.into(),
            };
            node.handle(now, Input::Warning(warning))?;
        }
        node.monitors = options.monitors;
        Ok(node)
    }
}
