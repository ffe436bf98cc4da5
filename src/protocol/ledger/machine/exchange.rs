//! Keeps members in step: they compare their pools, and ask for missing certificates.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;

use super::super::certificate::{Certificate, ChainError};
use super::super::ids::{Height, Place, StatementId};
use super::super::statement::Statement;
use super::admit::Refusal;
use super::message::{LedgerMessage, MAX_NAMES, Whole};
use super::peers::Peer;
use super::pool::Digest;
use super::{Fork, Ledger, LedgerEvent, records};
use crate::identity::BotId;
use crate::ids::LinkId;

impl Ledger {
    pub(super) fn say_here(&mut self, link: LinkId) {
        let here = self.here();
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.say(here);
        }
    }

    pub(super) fn say_here_to_all(&mut self) {
        let here = self.here();
        self.peers
            .values_mut()
            .for_each(|peer| peer.say(here.clone()));
    }

    fn here(&mut self) -> LedgerMessage {
        LedgerMessage::Here {
            place: self.state.place(),
            whole: self.pool.digest(),
        }
    }

    pub(super) fn take_message(
        &mut self,
        link: LinkId,
        message: LedgerMessage,
    ) -> Result<(), Refusal> {
        let is_among_members = self.is_among_members(link);
        let Some(peer) = self.peers.get_mut(&link) else {
            return Ok(());
        };
        let is_of_heights = matches!(
            message,
            LedgerMessage::Here { .. }
                | LedgerMessage::AskCertificates { .. }
                | LedgerMessage::Part {
                    whole: Whole::Certificate | Whole::Genesis,
                    ..
                }
        );
        if !is_among_members && !is_of_heights {
            return Err(Refusal::Unwanted);
        }
        match message {
            LedgerMessage::Here { place, whole } => self.take_here(link, place, whole),
            LedgerMessage::AskCertificates { after } => {
                peer.send_certificates(after, &self.genesis);
            }
            LedgerMessage::Have { above, names } => self.take_have(link, above, &names),
            LedgerMessage::Want { names } => {
                let held = names
                    .into_iter()
                    .filter_map(|id| Some((self.pool.get(&id)?.statement.body().kind(), id)));
                peer.queue.extend(held);
            }
            LedgerMessage::Statements(statements) => {
                let results = statements
                    .iter()
                    .map(|bytes| self.take_statement(link, bytes));
                // What a peer did wrong is told before what merely came too late.
                return results
                    .collect::<Vec<_>>()
                    .into_iter()
                    .filter_map(Result::err)
                    .min()
                    .map_or(Ok(()), Err);
            }
            LedgerMessage::Part {
                whole,
                at,
                of,
                bytes,
            } => {
                let Some(bytes) = peer.arriving.take(whole, at, of, &bytes) else {
                    return Ok(());
                };
                match whole {
                    Whole::Statement => return self.take_statement(link, &bytes),
                    Whole::Certificate => self.take_certificate(link, &bytes),
                    // It is known already, or this ledger would not be.
                    Whole::Genesis => {}
                }
            }
        }
        Ok(())
    }

    fn take_statement(&mut self, link: LinkId, bytes: &Bytes) -> Result<(), Refusal> {
        // What stands in a socket's buffer is not to be kept with it.
        let bytes = Bytes::copy_from_slice(bytes);
        let statement =
            Statement::read(self.state.community(), bytes).map_err(|_| Refusal::Layout)?;
        self.admit(statement, link)
    }

    fn take_here(&mut self, link: LinkId, place: Place, whole: Digest) {
        let (own, ours) = (self.state.place(), self.pool.digest());
        let (is_known, is_among_members) =
            (self.is_on_the_chain(place), self.is_among_members(link));
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        peer.heard = Some((place, whole));
        if place.height > own.height {
            return self.ask_certificates(Some(link));
        }
        if !is_known {
            // Two histories: whoever has the other one shows its certificate.
            if let Some(before) = place.height.0.checked_sub(1) {
                peer.say(LedgerMessage::AskCertificates {
                    after: Some(Height(before)),
                });
            }
        } else if is_among_members
            && place == own
            && whole != ours
            && peer.comparisons > 0
            && self.own < peer.key
        {
            // One side begins: both would send everything twice.
            peer.comparisons -= 1;
            let (mut above, mut rest) = (StatementId([0; 32]), self.pool.names());
            loop {
                let behind = rest.split_off(rest.len().min(MAX_NAMES));
                let (last, is_full) = (rest.last().copied(), rest.len() == MAX_NAMES);
                peer.say(LedgerMessage::Have { above, names: rest });
                // A message that is not full says that there is nothing more.
                let Some(last) = last.filter(|_| is_full) else {
                    break;
                };
                (above, rest) = (last, behind);
            }
        }
    }

    /// Asks one peer at a time, of those that say that they are further the one that was asked in
    /// vain least often: whoever promises heights and brings none keeps nobody behind. A stranger
    /// is asked where no member is further: it may have become one.
    pub(super) fn ask_certificates(&mut self, first: Option<LinkId>) {
        let (state, after) = (&self.state, self.state.place().height);
        let is_member = |peer: &Peer| state.get(&peer.key).is_some();
        let has_members = self
            .peers
            .values()
            .any(|peer| peer.is_further(after) && is_member(peer));
        let may_know = |peer: &Peer| !has_members || is_member(peer);
        if self
            .peers
            .values()
            .any(|peer| may_know(peer) && peer.asked.is_some())
        {
            return;
        }
        let further = self
            .peers
            .iter_mut()
            .filter(|(_, peer)| peer.is_further(after) && may_know(peer));
        if let Some((_, peer)) =
            further.min_by_key(|(at, peer)| (peer.in_vain, Some(**at) != first))
        {
            peer.asked = Some(after);
            peer.say(LedgerMessage::AskCertificates { after: Some(after) });
        }
    }

    /// A peer says what it has: it gets what it lacks, and is asked for what is lacking here.
    fn take_have(&mut self, link: LinkId, above: StatementId, names: &[StatementId]) {
        let Some(peer) = self.peers.get_mut(&link) else {
            return;
        };
        let last = names.get(MAX_NAMES - 1);
        let is_told = |id: &StatementId| *id > above && last.is_none_or(|last| id <= last);
        let held = self
            .pool
            .iter()
            .map(|held| (held.statement.body().kind(), held.statement.id()));
        peer.queue
            .extend(held.filter(|(_, id)| is_told(id) && names.binary_search(id).is_err()));
        let wanted: Vec<StatementId> = names
            .iter()
            .filter(|id| self.pool.get(id).is_none())
            .copied()
            .collect();
        if !wanted.is_empty() {
            peer.say(LedgerMessage::Want { names: wanted });
        }
        if last.is_none() {
            // So that the other side hears when both hold the same.
            self.say_here(link);
        }
    }

    fn take_certificate(&mut self, link: LinkId, bytes: &Bytes) {
        let Ok(certificate) = Certificate::from_bytes(bytes) else {
            return;
        };
        match self.follow(&certificate) {
            Ok(()) => {
                let height = self.state.place().height;
                let Some(peer) = self.peers.get_mut(&link) else {
                    return;
                };
                peer.in_vain = 0;
                peer.asked
                    .take_if(|_| peer.heard.is_none_or(|(place, _)| place.height <= height));
            }
            Err(ChainError::Height { .. } | ChainError::Previous) => {
                let height = certificate.header.height;
                if self.look_for_fork(certificate) == Err(ChainError::Previous) {
                    // The two histories part further down.
                    let after = height.0.checked_sub(2).map(Height);
                    if let (Some(after), Some(peer)) = (after, self.peers.get_mut(&link)) {
                        peer.say(LedgerMessage::AskCertificates { after: Some(after) });
                    }
                }
            }
            Err(_) => {}
        }
    }

    /// Another certificate for a height that is known: if it holds, too many cheated.
    pub(super) fn look_for_fork(&mut self, theirs: Certificate) -> Result<(), ChainError> {
        let height = theirs.header.height;
        if self.forked.is_none() && height > self.state.place().height {
            return Err(ChainError::Previous);
        }
        let before = height
            .0
            .checked_sub(1)
            .and_then(|before| self.state_at(Height(before)));
        let Some(before) = before.filter(|_| self.forked.is_none()) else {
            return Ok(());
        };
        let ours = self
            .certificate(height)
            .and_then(|bytes| Certificate::from_bytes(bytes).ok());
        let Some(ours) = ours.filter(|ours| ours.header != theirs.header) else {
            return Ok(());
        };
        before.follow(&theirs, &*self.crypto)?;
        let signers: BTreeSet<&BotId> = ours.signers(before).collect();
        let signed_both = theirs
            .signers(before)
            .filter(|key| signers.contains(key))
            .copied()
            .collect();
        self.persist(records::FORK.into(), theirs.to_bytes().into());
        let fork = Box::new(Fork {
            ours,
            theirs,
            signed_both,
        });
        self.forked = Some(fork.clone());
        self.view_since = None;
        self.notify(LedgerEvent::Forked(fork));
        Ok(())
    }
}
