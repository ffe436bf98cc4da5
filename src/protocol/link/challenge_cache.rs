//! The replay cache for handshake challenge strings, which a client sends and the server returns
//! reversed (rule L-24).

use alloc::collections::{BTreeMap, VecDeque};

use super::key_schedule::short_hash;
use crate::identity::BotId;

/// The number of challenges that are remembered of one client (L-24).
const MAX_CHALLENGES: usize = 1_024;
/// The number of clients whose challenges are remembered. No community has more members.
const MAX_CLIENTS: usize = 10_000;

/// The challenges that clients have recently sent to a server, which refuses a repeated one (rule
/// L-24).
///
/// A host creates one for all its links, and passes it to [`Link::admit`](super::Link::admit). It
/// need not survive a restart.
///
/// It holds 8 bytes for each of the last 1,024 challenges of a client. Beyond 10,000 clients, it
/// forgets the one that has been absent for longest. That bounds it at about 83 MB, which takes ten
/// million handshakes to reach.
///
/// It does not know who is a member. If the host admits strangers on member links, they can fill it
/// with new keys, so that it forgets the members' challenges. A member could then repeat one
/// unnoticed. Nobody can replay a handshake in that way, because the client also signs the server's
/// fresh ephemeral key.
#[derive(Clone, Debug, Default)]
pub struct ChallengeCache {
    clients: BTreeMap<BotId, Client>,
    insertions: u64,
}

#[derive(Clone, Debug, Default)]
struct Client {
    /// The hashes of its challenges, oldest first.
    hashes: VecDeque<u64>,
    /// The value of [`ChallengeCache::insertions`] at its latest challenge.
    last_insertion: u64,
}

impl ChallengeCache {
    /// Creates an empty cache.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a [challenge](super::AuthenticatedPeer::challenge) of `client`. Returns `false` if it
    /// was already there.
    ///
    /// [`Link::admit`](super::Link::admit) calls this. Only a host whose protocol treats a repeated
    /// challenge differently calls it itself, and then passes an empty cache to `admit`.
    pub fn insert(&mut self, client: BotId, challenge: &str) -> bool {
        if self.clients.len() == MAX_CLIENTS && !self.clients.contains_key(&client) {
            self.evict();
        }

        // The key of the hash need not be secret: a client that finds a collision only has its own
        // link refused.
        let hash = short_hash(client.as_bytes(), challenge);
        let known = self.clients.entry(client).or_default();
        if known.hashes.contains(&hash) {
            return false;
        }

        if known.hashes.len() == MAX_CHALLENGES {
            known.hashes.pop_front();
        }
        known.hashes.push_back(hash);
        self.insertions += 1;
        known.last_insertion = self.insertions;
        true
    }

    /// Forgets the clients for which `keep` returns `false`.
    pub(crate) fn retain(&mut self, keep: impl Fn(&BotId) -> bool) {
        self.clients.retain(|client, _| keep(client));
    }

    /// Forgets the client that has been absent for longest.
    fn evict(&mut self) {
        let clients = self.clients.iter();
        if let Some((&oldest, _)) = clients.min_by_key(|(_, client)| client.last_insertion) {
            self.clients.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    fn client(number: usize) -> BotId {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&(number as u64).to_le_bytes());
        BotId::from_bytes_unchecked(key)
    }

    #[test]
    fn replay_cache_remembers_only_last_1024_handshake_challenges() {
        let mut challenges = ChallengeCache::new();
        for n in 0..=MAX_CHALLENGES {
            assert!(challenges.insert(client(1), &format!("string {n}")));
        }
        assert!(!challenges.insert(client(1), "string 1"));
        assert!(!challenges.insert(client(1), "string 1024"));
        assert!(challenges.insert(client(2), "string 1"));
        assert!(challenges.insert(client(1), "string 0"));
        assert_eq!(challenges.clients[&client(1)].hashes.len(), MAX_CHALLENGES);
    }

    #[test]
    fn full_replay_cache_forgets_client_that_was_absent_for_longest() {
        let mut challenges = ChallengeCache::new();
        for number in 0..MAX_CLIENTS {
            assert!(challenges.insert(client(number), "first"));
        }
        assert!(challenges.insert(client(0), "second"));
        assert_eq!(challenges.clients.len(), MAX_CLIENTS);

        assert!(challenges.insert(client(MAX_CLIENTS), "first"));
        assert_eq!(challenges.clients.len(), MAX_CLIENTS);
        assert!(!challenges.insert(client(0), "first"));
        assert!(challenges.insert(client(1), "first"));
    }

    #[test]
    fn replay_cache_forgets_clients_that_are_not_retained() {
        let mut challenges = ChallengeCache::new();
        assert!(challenges.insert(client(1), "ab") && challenges.insert(client(2), "ab"));
        challenges.retain(|id| *id == client(1));
        assert!(!challenges.insert(client(1), "ab"));
        assert!(challenges.insert(client(2), "ab"));
    }
}
