//! Decides which relays a bot may contact, and which it prefers as its home.

use std::io;

use interbot::BotId;
use interbot_host::AddressFilter;
use interbot_host::transport::Roster;

use crate::RelayAddress;
use crate::client::RelayClient;
use crate::protocol::Referral;
use crate::resolver::Scope;

const THIRD_PARTY: &str =
    "this relay belongs to a third party; to allow it, name it as this bot's relay";
const NOT_A_MEMBER: &str = "the bot that runs this relay is not a member";
const NOT_SIGNED: &str = "the member that is said to run this relay has not announced it";

/// The relays that a bot may use, according to its owner and the current members.
///
/// A relay must be *configured* by the owner, or *signed*: a member advertises it, with a pin that
/// names that member as the operator. After a start the bot has no signed addresses, so it also
/// relies on second-hand ones until it has those of their operators.
#[derive(Debug)]
pub(crate) struct Policy<'a> {
    own_id: BotId,
    roster: &'a Roster,
    /// The scope of all relays that are not configured.
    scope: Scope,
    /// The relay of each other member that runs one.
    signed: Vec<RelayAddress>,
    /// The relays that can be a home, in order of preference and without duplicates.
    known: Vec<RelayClient>,
}

impl<'a> Policy<'a> {
    /// Creates the policy of the bot `own_id`, which runs the relay `served`, if there is one.
    pub(crate) fn new(
        own_id: BotId,
        configured: &[RelayAddress],
        served: Option<&RelayAddress>,
        roster: &'a Roster,
    ) -> Self {
        let invited = relays(&roster.invitation_addresses).filter(RelayAddress::is_pinned);
        let invited: Vec<_> = invited.collect();

        // Other members' relays may be private or local only if a configured, invited or own relay
        // is. `Scope::around` does not resolve names: an invitation can have any member's relay,
        // and that member could point its name at a private address to widen the scope.
        let named = configured.iter().chain(&invited).chain(served);
        let scope = named.map(|relay| Scope::around(&relay.host)).max();

        // Each other member contributes at most one relay, whose pin names it as the operator.
        let others = roster.members.iter().filter(|(id, _)| *id != own_id);
        let signed = others.filter_map(|(id, all)| relays(all).find(|it| it.names_operator(id)));
        let mut policy = Self {
            own_id,
            roster,
            scope: scope.unwrap_or(Scope::Public),
            signed: signed.collect(),
            known: Vec::new(),
        };

        // The candidates for a home: the owner's relays, then the invitation's, then the members'.
        let invited = invited.iter().filter(|relay| policy.is_current(relay));
        let learnt = invited.chain(&policy.signed).map(|it| (it, policy.scope));
        let configured = configured.iter().map(|it| (it, Scope::Trusted));
        let mut known: Vec<RelayClient> = Vec::new();
        for (address, scope) in configured.chain(learnt) {
            // A home relay is advertised. If its pin named this bot as the operator, that would
            // make it a signed relay for the other members, although this bot may not run it.
            if !address.names_operator(&own_id) && known.iter().all(|it| it.address != *address) {
                known.push(policy.client(address, scope));
            }
        }
        policy.known = known;
        policy
    }

    /// Returns the candidates for a home relay, in order of preference and without duplicates.
    pub(crate) fn candidates(&self) -> &[RelayClient] {
        if self.roster.is_member || self.roster.application.is_some() {
            &self.known
        } else {
            &[]
        }
    }

    /// Returns the terms for using the relay at `address`, or the reason why that is not allowed.
    ///
    /// If the operator has signed another host or port, the terms have that in its place.
    pub(crate) fn terms(&self, address: &RelayAddress) -> Result<RelayClient, &'static str> {
        if let Some(client) = self.known.iter().find(|it| it.address == *address) {
            return Ok(client.clone());
        }
        if let Some(signed) = self.signed.iter().find(|it| it.is_same_relay(address)) {
            return Ok(self.client(signed, self.scope));
        }

        // The address is second-hand. It is usable only while this bot cannot know better.
        if !address.is_pinned() {
            return Err(THIRD_PARTY);
        }
        if address.names_operator(&self.own_id) {
            return Err(NOT_SIGNED);
        }
        match self.operator_addresses(address) {
            // The operator's signed addresses have arrived, and this relay is not among them.
            Some([_, ..]) => Err(NOT_SIGNED),
            // An applicant may not know the members yet.
            None if self.roster.is_member => Err(NOT_A_MEMBER),
            Some([]) | None => Ok(self.client(address, self.scope)),
        }
    }

    /// Returns the terms for dialling `peer` through the relay at `address`, or the reason why that
    /// is not allowed. `filter` is that of the dial.
    pub(crate) fn for_dial(
        &self,
        peer: &BotId,
        address: &RelayAddress,
        filter: AddressFilter,
    ) -> io::Result<RelayClient> {
        // A trusted dial normally has an address from the owner, which needs no further check. But
        // the node also trusts the addresses in its invitation, which the owner has not seen.
        let is_invited = relays(&self.roster.invitation_addresses).any(|other| other == *address);
        if filter == AddressFilter::Trusted && !is_invited {
            return Ok(self.client(address, Scope::Trusted));
        }

        let denied =
            |problem: &'static str| io::Error::new(io::ErrorKind::PermissionDenied, problem);
        let client = self.terms(address).map_err(denied)?;

        // A second-hand relay is used only where it is needed: while this bot knows no signed relay
        // at all, or to reach that relay's own operator.
        let is_first_hand = self.known.contains(&client) || self.signed.contains(&client.address);
        let is_needed = self.signed.is_empty() || address.names_operator(peer);
        if !is_first_hand && !is_needed {
            return Err(denied(NOT_SIGNED));
        }
        Ok(client)
    }

    fn client(&self, address: &RelayAddress, scope: Scope) -> RelayClient {
        RelayClient {
            referral: self.referral_for(address),
            ..RelayClient::new(address.clone(), scope)
        }
    }

    /// Returns `true` if `relay`, which is in this bot's invitation, can still be its home.
    fn is_current(&self, relay: &RelayAddress) -> bool {
        if self.roster.application.is_some() || self.signed.contains(relay) {
            return true;
        }

        // After a start the bot has no signed addresses. It keeps the relay until it knows a signed
        // one, or has the addresses of the operator, or the operator is no longer a member.
        self.signed.is_empty() && matches!(self.operator_addresses(relay), Some([]))
    }

    /// Returns the signed addresses of the operator of `relay`, or `None` if it is not a member.
    fn operator_addresses(&self, relay: &RelayAddress) -> Option<&[String]> {
        let mut members = self.roster.members.iter();
        let (_, addresses) = members.find(|(member, _)| relay.names_operator(member))?;
        Some(addresses)
    }

    /// Returns an applicant's referral, if `relay` is a member's and is in the invitation.
    fn referral_for(&self, relay: &RelayAddress) -> Option<Referral> {
        let (inviter, token_hash) = self.roster.application?;
        let pin = relay.pin?;
        let mut invited = relays(&self.roster.invitation_addresses);
        let is_invited = invited.any(|other| other.is_same_relay(relay));
        is_invited.then(|| Referral::new(inviter, &token_hash, &pin))
    }
}

fn relays(addresses: &[String]) -> impl Iterator<Item = RelayAddress> {
    addresses.iter().filter_map(|address| address.parse().ok())
}

#[cfg(test)]
mod tests;
