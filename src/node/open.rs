//! Decides from the options and the stored state how a node starts.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

use super::core::Core;
use super::requests::{Requests, check_address, check_advertised};
use super::settings::Settings;
use super::{Node, Options, Start};
use crate::api::format::check_items;
use crate::api::text::Notice;
use crate::api::{Error, ErrorKind};
use crate::crypto::{CryptoProvider, Random};
use crate::identity::{BotId, CommunityId, Identity};
use crate::protocol::data::mailbox::Mailbox;
use crate::protocol::membership::{Bootstrap, Genesis, Membership, StoredCommunity};
use crate::storage::{ItemError, RestoreError, StorageItem, StoredState};
use crate::time::Now;

/// The resources from which the parts of a node are restored.
pub(super) struct StartContext<'a> {
    pub(super) identity: &'a Identity,
    pub(super) community: CommunityId,
    pub(super) crypto: Arc<dyn CryptoProvider>,
    pub(super) now: Now,
    /// The storage items that no part has taken yet.
    pub(super) stored: StoredState,
    /// The keys of corrupted items without which the node can start.
    pub(super) corrupted_keys: Vec<String>,
    seed: &'a [u8; 32],
}

impl StartContext<'_> {
    /// Derives an independent generator from the host's seed.
    pub(super) fn random(&self, purpose: &str) -> Random {
        Random::derive(self.seed, purpose)
    }

    pub(super) fn seed(&self, purpose: &str) -> [u8; 32] {
        *self.random(purpose).secret()
    }
}

/// The community that a node starts in.
enum ChosenCommunity {
    Fixed(CommunityId),
    Voted(Bootstrap),
}

impl ChosenCommunity {
    fn id(&self) -> CommunityId {
        match self {
            Self::Fixed(community) => *community,
            Self::Voted(bootstrap) => bootstrap.community(),
        }
    }
}

/// What the stored state says about a bot's community.
struct StoredStart {
    settings: Settings,
    are_settings_corrupted: bool,
    /// The community with voted membership, if there is one.
    voted: Option<StoredCommunity>,
}

impl StoredStart {
    fn read(local_id: &BotId, items: &StoredState) -> Result<Self, Error> {
        check_items(items)?;
        let find = |key: &[u8]| items.get(key);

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

    /// Returns the community of which this bot is or was a member.
    ///
    /// An applicant that has not downloaded a ledger yet has not joined anything, and may still
    /// start in another community.
    fn joined_community(&self) -> Option<CommunityId> {
        match self.voted {
            Some(StoredCommunity::Ledger(community)) => Some(community),
            _ => self.settings.fixed_community(),
        }
    }

    /// Returns the stored community, or `None` if there is none.
    fn resume(&self) -> Result<Option<ChosenCommunity>, Error> {
        Ok(match (self.settings.fixed_community(), self.voted) {
            (Some(community), _) => Some(ChosenCommunity::Fixed(community)),
            (
                None,
                Some(StoredCommunity::Ledger(community) | StoredCommunity::Application(community)),
            ) => Some(ChosenCommunity::Voted(Bootstrap::Storage(community))),
            (None, None) if self.are_settings_corrupted => {
                let message = "the stored member list is damaged";
                return Err(Error::new(ErrorKind::StorageCorrupted, message)
                    .with_hint("start once with the community's name and members"));
            }
            (None, None) => None,
        })
    }

    /// Returns the community that `options` ask for, and updates the settings accordingly.
    ///
    /// `nonce` is used only for a new genesis, where it keeps outsiders from guessing the community
    /// id.
    fn choose(
        &mut self,
        options: &Options,
        identity: &Identity,
        nonce: [u8; 16],
        crypto: &dyn CryptoProvider,
    ) -> Result<ChosenCommunity, Error> {
        let chosen = match options.start.clone() {
            Start::Resume => return Ok(self.resume()?.ok_or(RestoreError::NoLedger)?),
            Start::Create { rules, description } => {
                // A program may pass `Create` at every start. Only the first creates a community,
                // because each new genesis would have another id.
                if let Some(stored) = self.resume()? {
                    return Ok(stored);
                }
                let founders = [(identity, self.settings.name())];
                let genesis = Genesis::create(rules, nonce, &description, &founders, crypto)?;
                ChosenCommunity::Voted(Bootstrap::Genesis(Box::new(genesis)))
            }
            Start::Genesis(genesis) => ChosenCommunity::Voted(Bootstrap::Genesis(genesis)),
            Start::Join { invitation, reason } => {
                // Store the inviter's addresses, so that a later start can dial it without the
                // invitation. The address that was added last is dialled first.
                let addresses: Vec<_> = invitation.addresses().collect();
                for address in addresses.into_iter().rev() {
                    self.settings.add_peer(invitation.inviter(), address.into());
                }
                let name = self.settings.name().into();
                ChosenCommunity::Voted(Bootstrap::Invitation {
                    invitation,
                    name,
                    reason,
                })
            }
            Start::Fixed { community, members } => {
                self.settings
                    .set_fixed_members(identity.id(), members, &options.former_members)?;
                self.settings.set_fixed_quota(options.quota);
                ChosenCommunity::Fixed(CommunityId::from_name(&community))
            }
        };

        // The stored state of one community must never be used in another.
        if let Some(joined) = self.joined_community()
            && joined != chosen.id()
        {
            return Err(RestoreError::WrongCommunity.into());
        }

        // This must follow the check, which would otherwise compare the new id with itself.
        if let ChosenCommunity::Fixed(community) = chosen {
            self.settings.set_fixed_community(community);
        }
        Ok(chosen)
    }
}

/// Returns the crypto provider that a node uses unless the host supplies another.
fn default_crypto() -> Arc<dyn CryptoProvider> {
    #[cfg(feature = "std")]
    let provider = crate::crypto::CachingRustCrypto::default();
    #[cfg(not(feature = "std"))]
    let provider = crate::crypto::RustCrypto;
    Arc::new(provider)
}

impl Node {
    /// Starts a bot: it resumes its stored community, or creates or joins one as `options` say.
    ///
    /// - `seed` must be 32 fresh bytes from the system's random generator at every start, because
    ///   all ephemeral keys are derived from it.
    /// - `items` are the storage items that earlier runs have persisted, in any order, and are
    ///   empty at the first start. For a key that starts with [`StorageItem::BLOB_PREFIX`], any
    ///   non-empty value will do. If a key occurs several times, its last item counts.
    ///
    /// The node replicates the shared data and chooses its neighbours by itself. It already has
    /// actions queued, so [poll](Self::poll) it before waiting for input.
    ///
    /// # Errors
    ///
    /// Nothing has been written if this fails. The error's kind is
    ///
    /// - [`InvalidArgument`](ErrorKind::InvalidArgument) or [`TooLarge`](ErrorKind::TooLarge) for
    ///   an invalid name, address, limit or rule, and for a fixed member list or quota that would
    ///   remove stored entries;
    /// - [`NoCommunity`](ErrorKind::NoCommunity) if there is nothing to resume;
    /// - [`WrongCommunity`](ErrorKind::WrongCommunity) if the items belong to another community or
    ///   another key;
    /// - [`UnsupportedVersion`](ErrorKind::UnsupportedVersion) if a later or a pre-release version
    ///   wrote them;
    /// - [`StorageCorrupted`](ErrorKind::StorageCorrupted) if the membership ledger is damaged.
    ///   Other damage causes only a [`Warning`](crate::api::Warning).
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
            now.clamped(),
            items.into_iter().collect(),
        )
    }

    fn open_with(
        options: Options,
        identity: &Identity,
        seed: &[u8; 32],
        now: Now,
        items: Vec<StorageItem>,
    ) -> Result<Self, Error> {
        for monitor in &options.monitors {
            monitor.on_open(&items);
        }

        options.check_limits()?;
        Settings::check_name(&options.name)?;
        check_advertised(&options.addresses)?;
        for (_, address) in &options.peers {
            check_address(address)?;
        }

        // Decide on the community, and merge the options into the stored settings.
        let mut items: StoredState = items.into_iter().collect();
        let mut stored = StoredStart::read(&identity.id(), &items)?;
        // An empty name means that none was given, and keeps the stored one. The name is set first,
        // because `choose` puts it into a genesis or a join request.
        if !options.name.is_empty() {
            stored.settings.set_name(options.name.clone());
        }
        let crypto = options.crypto.clone().unwrap_or_else(default_crypto);
        let mut nonce = [0; 16];
        Random::derive(seed, "genesis nonce").fill(&mut nonce);
        let chosen = stored.choose(&options, identity, nonce, &*crypto)?;
        let community = chosen.id();
        if matches!(stored.voted, Some(StoredCommunity::Application(other)) if other != community) {
            // This bot had asked to join another community, but has no ledger of it. It has joined
            // nothing, so the stored request can be discarded.
            items.take(Membership::STORAGE_PREFIX);
        }
        for (peer, address) in &options.peers {
            stored.settings.add_peer(*peer, address.clone());
        }

        // Restore both halves of the node. Each part takes its own items out of `start.stored`.
        let mut start = StartContext {
            identity,
            community,
            crypto,
            now,
            stored: items,
            corrupted_keys: Vec::new(),
            seed,
        };
        let bootstrap = match chosen {
            ChosenCommunity::Fixed(_) => None,
            ChosenCommunity::Voted(bootstrap) => Some(bootstrap),
        };
        // The marks record which direct messages the application has processed. They belong to
        // `Requests`, so take them out before the core consumes `start`.
        let marks = start.stored.take(Mailbox::STORAGE_PREFIX);
        let mut core = Core::restore(&options, bootstrap, stored.settings, start)?;
        let mut node = Self {
            requests: Requests::new(&mut core, marks),
            core,
            monitors: options.monitors,
        };

        // Nothing can fail from here on, so it is safe to write. Queue the first actions for the
        // host, and store the merged settings, which also replaces damaged ones.
        node.settle();
        node.core.save_settings();
        if stored.are_settings_corrupted {
            let warning = Notice::DamagedSettings.into();
            node.requests.announce_warning(&mut node.core, warning);
        }
        Ok(node)
    }
}
