//! Admission to closed channels (PT-20).

use alloc::string::String;

use interbot::Now;

use crate::{ChatError, ChatNode, Ptpchat, PtpchatEvent};

/// Maximum number of pending requests to join, in all channels together.
pub(super) const MAX_JOIN_REQUESTS: usize = 100;

/// A node that waits for admission to a closed channel.
pub(super) struct JoinRequest {
    pub(super) channel: String,
    node: ChatNode,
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

    /// Admits `node` to a closed (members-only) chat channel. The new member can then admit others.
    ///
    /// # Errors
    ///
    /// Returns [`ChatError::NotJoined`] if this node has not joined a closed channel of that name.
    pub fn admit(&mut self, now: Now, name: &str, node: &ChatNode) -> Result<(), ChatError> {
        self.advance_time(now);
        let channel = self
            .channels
            .get(name)
            .filter(|channel| channel.is_closed)
            .ok_or(ChatError::NotJoined)?;

        self.join_requests
            .retain(|request| !request.is_for(name, node));
        if !channel.reachable_members(&self.local).contains(node) {
            let change = (node.clone(), channel.next_stamp(node, self.now), true);
            self.update_members(name, &[change]);
            self.schedule_announce(Some(name));
        }
        self.run_timers();
        Ok(())
    }

    /// Records and reports a request to join, unless it is already pending.
    pub(super) fn handle_join_request(&mut self, name: &str, node: &ChatNode) {
        if self
            .join_requests
            .iter()
            .any(|request| request.is_for(name, node))
        {
            return;
        }

        self.join_requests.push_back(JoinRequest {
            channel: name.into(),
            node: node.clone(),
        });
        if self.join_requests.len() > MAX_JOIN_REQUESTS {
            self.join_requests.pop_front();
        }
        self.notify(PtpchatEvent::JoinRequested(name.into(), node.clone()));
    }
}
