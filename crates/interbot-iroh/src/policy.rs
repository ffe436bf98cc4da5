//! Decides which relays a bot may contact, and which it prefers as its home.

use std::io;

use interbot::BotId;
use interbot_host::AddressFilter;
use interbot_host::transport::Roster;

use crate::RelayAddress;
use crate::client::RelayClient;
use crate::protocol::Referral;
use crate::resolver::Scope;

/// The relays that a bot may use, according to its owner and the current members.
#[derive(Debug)]
pub(crate) struct Policy<'a> {
    /// The relays in the configuration.
    pub(crate) configured: &'a [RelayAddress],
    /// The host at which this bot serves a relay, if it does.
    pub(crate) served_host: Option<&'a str>,
    pub(crate) roster: &'a Roster,
}

impl Policy<'_> {
    /// Returns the candidates for a home relay, in order of preference and without duplicates.
    pub(crate) fn candidates(&self) -> Vec<RelayClient> {
        if !self.roster.is_member && self.roster.application.is_none() {
            return Vec::new();
        }
        let scope = self.scope();
        let named = self.configured.iter().cloned().chain(self.invited());
        let named = named.map(|address| RelayClient::new(address, Scope::Trusted));
        let members = self.roster.members.iter();
        let operated = members.filter_map(|(member, addresses)| operated_by(member, addresses));
        let mut candidates: Vec<RelayClient> = Vec::new();
        for mut client in named.chain(operated.map(|address| RelayClient::new(address, scope))) {
            if !candidates.iter().any(|it| it.address == client.address) {
                client.referral = self.referral_for(&client.address);
                candidates.push(client);
            }
        }
        candidates
    }

    /// Returns the terms for dialling a bot through the relay at `address`, or the reason why that
    /// is not allowed. `filter` is that of the dial.
    pub(crate) fn for_dial(
        &self,
        address: RelayAddress,
        filter: AddressFilter,
    ) -> io::Result<RelayClient> {
        let mut candidates = self.candidates().into_iter();
        let candidate = candidates.find(|client| client.address == address);
        // The node keeps trusting the addresses in its invitation after they have become obsolete.
        let is_invited = relays(&self.roster.invitation_addresses).any(|other| other == address);
        if filter == AddressFilter::Trusted && !is_invited {
            return Ok(RelayClient {
                referral: self.referral_for(&address),
                ..RelayClient::new(address, Scope::Trusted)
            });
        }
        let problem = match (candidate, address.pin) {
            (Some(candidate), _) => return Ok(candidate),
            (None, None) => {
                "this relay belongs to a third party; to allow it, name it as this bot's relay"
            }
            // An applicant may not know the members yet.
            (None, Some(_)) if self.roster.is_member && self.operators(&address).count() == 0 => {
                "the bot that runs this relay is not a member"
            }
            (None, Some(_)) => return Ok(RelayClient::new(address, self.scope())),
        };
        Err(io::Error::new(io::ErrorKind::PermissionDenied, problem))
    }

    /// Returns the relays in this bot's invitation, except those that are known to be obsolete.
    fn invited(&self) -> impl Iterator<Item = RelayAddress> {
        relays(&self.roster.invitation_addresses).filter(|relay| {
            let is_current = |addresses: &Vec<String>| {
                addresses.is_empty() || relays(addresses).any(|other| other == *relay)
            };
            self.roster.application.is_some()
                || !relay.is_pinned()
                || self.operators(relay).any(is_current)
        })
    }

    /// Returns the signed addresses of each member that may be the operator of `relay`.
    fn operators(&self, relay: &RelayAddress) -> impl Iterator<Item = &Vec<String>> {
        let (members, pin) = (self.roster.members.iter(), relay.pin);
        members
            .filter(move |(member, _)| pin.is_some_and(|pin| pin.matches_operator(member)))
            .map(|(_, addresses)| addresses)
    }

    /// Returns the scope for relays that other members have named. It includes private networks
    /// only if the owner has named a relay in one.
    fn scope(&self) -> Scope {
        let invited = relays(&self.roster.invitation_addresses);
        let named = self.configured.iter().cloned().chain(invited);
        named
            .map(|relay| Scope::around(&relay.host))
            .chain(self.served_host.map(Scope::around))
            .max()
            .unwrap_or(Scope::Public)
    }

    /// Returns an applicant's referral, if `relay` is a member's and is in the invitation.
    fn referral_for(&self, relay: &RelayAddress) -> Option<Referral> {
        let ((inviter, token_hash), pin) = (self.roster.application?, relay.pin?);
        let mut invited = relays(&self.roster.invitation_addresses);
        let is_invited = invited.any(|other| other.is_same_relay(relay));
        is_invited.then(|| Referral::new(inviter, &token_hash, &pin))
    }
}

fn relays(addresses: &[String]) -> impl Iterator<Item = RelayAddress> {
    let addresses = addresses.iter();
    addresses
        .filter(|address| address.starts_with(crate::address::SCHEME))
        .filter_map(|address| address.parse().ok())
}

/// Returns the relay that `member` runs itself, according to its signed `addresses`.
fn operated_by(member: &BotId, addresses: &[String]) -> Option<RelayAddress> {
    relays(addresses).find(|relay| relay.pin.is_some_and(|pin| pin.matches_operator(member)))
}

#[cfg(test)]
mod tests {
    use interbot::Identity;

    use super::*;
    use crate::address::RelayPin;

    const THIRD_PARTY: &str = "iroh://relay.example.org";

    fn bot(number: u8) -> BotId {
        Identity::from_seed([number; 32]).id()
    }

    /// Returns the address of the relay that the bot with this number runs at `host`.
    fn relay(number: u8, host: &str) -> String {
        let address = RelayAddress {
            host: host.into(),
            port: 7701,
            pin: Some(RelayPin::new(&[number], &bot(number))),
        };
        address.to_string()
    }

    fn roster(members: &[(u8, &[&str])], invitation: &[&str]) -> Roster {
        let strings = |all: &[&str]| all.iter().map(|text| text.to_string()).collect();
        let mut roster = Roster::default();
        roster.is_member = true;
        roster.members = (members.iter())
            .map(|(number, addresses)| (bot(*number), strings(addresses)))
            .collect();
        roster.invitation_addresses = strings(invitation);
        roster
    }

    const fn policy(roster: &Roster) -> Policy<'_> {
        Policy {
            configured: &[],
            served_host: None,
            roster,
        }
    }

    fn candidates(roster: &Roster) -> Vec<(String, Scope)> {
        let all = policy(roster).candidates().into_iter();
        all.map(|it| (it.address.to_string(), it.scope)).collect()
    }

    #[test]
    fn member_contributes_only_one_relay_that_it_runs_itself() {
        let (first, second, foreign) = (relay(1, "a.org"), relay(1, "b.org"), relay(3, "c.org"));
        let roster = roster(
            &[(1, &[&first, &second]), (2, &[THIRD_PARTY, &foreign])],
            &[],
        );
        assert_eq!(candidates(&roster), [(first, Scope::Public)]);
    }

    #[test]
    fn relay_in_invitation_is_used_until_its_operator_moves_it_or_is_removed() {
        let (old, new) = (relay(1, "10.0.0.1"), relay(1, "10.0.0.2"));
        let trusted = [(old.clone(), Scope::Trusted)];
        assert_eq!(candidates(&roster(&[(1, &[])], &[&old])), trusted);
        assert_eq!(candidates(&roster(&[(1, &[&old])], &[&old])), trusted);
        let moved = roster(&[(1, &[&new])], &[&old]);
        assert_eq!(candidates(&moved), [(new, Scope::Private)]);
        assert_eq!(candidates(&roster(&[(2, &[&old])], &[&old])), []);
    }

    #[test]
    fn applicant_shows_its_referral_only_to_pinned_relays_in_its_invitation() {
        let (invited, other) = (relay(1, "a.org"), relay(2, "b.org"));
        let mut roster = roster(&[(2, &[&other])], &[&invited, THIRD_PARTY]);
        (roster.is_member, roster.application) = (false, Some((bot(3), [7; 32])));
        let all = policy(&roster).candidates();
        let has_referral: Vec<_> = all.iter().map(|it| it.referral.is_some()).collect();
        assert_eq!(has_referral, [true, false, false]);
        roster.application = None;
        assert_eq!(candidates(&roster), []);
    }

    #[test]
    fn dial_through_relay_of_third_party_or_non_member_needs_the_owner() {
        let (member, foreign) = (relay(1, "a.org"), relay(2, "b.org"));
        let dial = |invitation: &[&str], address: &str, filter| {
            let roster = roster(&[(1, &[])], invitation);
            let client = policy(&roster).for_dial(address.parse().unwrap(), filter);
            client.ok().map(|client| client.scope)
        };
        use AddressFilter::{Trusted, Untrusted};
        assert_eq!(dial(&[], &member, Untrusted), Some(Scope::Public));
        assert_eq!(dial(&[], &foreign, Untrusted), None);
        assert_eq!(dial(&[], THIRD_PARTY, Untrusted), None);
        assert_eq!(dial(&[], THIRD_PARTY, Trusted), Some(Scope::Trusted));
        assert_eq!(
            dial(&[THIRD_PARTY], THIRD_PARTY, Untrusted),
            Some(Scope::Trusted)
        );
    }
}
