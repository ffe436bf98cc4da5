//! Admission to closed channels (PT-20).
//!
//! Each member admits for itself, and a message speaks only for its sender. So nothing but
//! [`Ptpchat::admit`] adds a reader, whatever other nodes claim or replay.

use alloc::string::String;

use interbot::Now;

use crate::channels::MAX_MEMBERS;
use crate::{ChatError, ChatNode, Guid, Ptpchat, PtpchatEvent};

/// Maximum number of pending requests to join, in all channels together.
pub(super) const MAX_JOIN_REQUESTS: usize = 100;

/// A node that waits for admission to a closed channel.
pub(super) struct JoinRequest {
    pub(super) channel: String,
    node: ChatNode,
    /// When the node joined, in Unix milliseconds by its own clock.
    stamp: u64,
}

impl JoinRequest {
    fn is_for(&self, channel: &str, node: &ChatNode) -> bool {
        self.channel == channel && self.node == *node
    }
}

impl Ptpchat {
    /// Returns the nodes that wait for [`admit`](Self::admit), each with the name of its channel,
    /// oldest first.
    ///
    /// Only the latest 100 requests are kept. A node repeats its request at least once a minute.
    pub fn join_requests(&self) -> impl Iterator<Item = (&str, &ChatNode)> {
        self.join_requests
            .iter()
            .map(|request| (&*request.channel, &request.node))
    }

    /// Lets `node` read this node's future texts in a closed channel, and accepts its texts.
    ///
    /// This binds no other member, and `node` must admit this node in turn. The admission ends when
    /// either leaves the channel, or when this node restarts. Only the id identifies a node:
    /// anybody can take a name.
    ///
    /// # Errors
    ///
    /// - [`ChatError::NotJoined`] if this node has not joined a closed channel of that name.
    /// - [`ChatError::ChannelFull`] if the channel has 48 reachable members. The request is
    ///   dropped, and reported again when the node repeats it.
    pub fn admit(&mut self, now: Now, name: &str, node: &ChatNode) -> Result<(), ChatError> {
        self.advance_time(now);
        let channel = self
            .channels
            .get(name)
            .filter(|channel| channel.is_closed)
            .ok_or(ChatError::NotJoined)?;
        if channel.member(node).is_some() {
            return Ok(());
        }

        // A stamp from this node's clock could outrank the member's next LEAVE or JOIN.
        let joined_at = self.request_stamp(name, node).unwrap_or(self.now.wall.0);
        let stamp = channel.next_stamp(node, joined_at);
        let is_full = channel.reachable_members(&self.local).len() + 1 >= MAX_MEMBERS;
        self.remove_request(name, node);
        if is_full {
            return Err(ChatError::ChannelFull);
        }

        self.update_members(name, &[(node.clone(), stamp, true)]);
        self.schedule_announce(Some(name));
        self.run_timers();
        Ok(())
    }

    /// Handles an authenticated JOIN, CHANNEL or LEAVE in a closed channel.
    pub(super) fn handle_closed_announcement(
        &mut self,
        name: &str,
        id: Guid,
        from: &ChatNode,
        changes: &[(ChatNode, u64, bool)],
    ) {
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        let Some(&(_, stamp, is_joined)) = changes.iter().find(|(node, ..)| node == from) else {
            return;
        };
        let Some(member) = channel.member(from) else {
            return self.update_request(name, from, stamp, is_joined);
        };

        // PT-14: the members' lists may differ for good, so a difference triggers nothing. But a
        // member that has joined again has forgotten this node, its key, and the texts it has seen.
        let has_rejoined = is_joined && stamp > member.stamp;
        channel.id = channel.id.min(id);
        if has_rejoined {
            channel.prepare_key_for(from, &mut self.random, self.now);
            self.schedule_announce(Some(name));
        }
        self.update_members(name, &[(from.clone(), stamp, is_joined)]);
    }

    /// Records and reports a non-member's request to join, or withdraws it if the node has left.
    fn update_request(&mut self, name: &str, node: &ChatNode, stamp: u64, is_joined: bool) {
        if self
            .request_stamp(name, node)
            .is_some_and(|pending| stamp <= pending)
        {
            return;
        }

        self.remove_request(name, node);
        if !is_joined {
            return;
        }

        self.join_requests.push_back(JoinRequest {
            channel: name.into(),
            node: node.clone(),
            stamp,
        });
        if self.join_requests.len() > MAX_JOIN_REQUESTS {
            self.join_requests.pop_front();
        }
        self.notify(PtpchatEvent::JoinRequested(name.into(), node.clone()));
    }

    fn request_stamp(&self, name: &str, node: &ChatNode) -> Option<u64> {
        self.join_requests
            .iter()
            .find(|request| request.is_for(name, node))
            .map(|request| request.stamp)
    }

    fn remove_request(&mut self, name: &str, node: &ChatNode) {
        self.join_requests
            .retain(|request| !request.is_for(name, node));
    }
}
