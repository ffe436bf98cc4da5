//! Orders output by priority, and paces it so that the server does not see a flood.

use std::collections::VecDeque;
use std::time::Duration;

use futures_channel::mpsc::Receiver;
use futures_util::stream::{self, Stream, StreamExt};
use interbot::api::ErrorKind;

use super::claim::Claim;
use super::delivery::Source;
use super::dispatch::MAX_CHANNEL_LINES;
use super::notices::Topic;
use super::visitors::VisitorId;
use super::{Chat, State};
use crate::message::{Event, Line, Role};
use crate::rate::{Limiter, Rate};
use crate::text;

/// The maximum number of items of each priority.
const MAX_QUEUED: usize = 128;
/// After this many lines in a row, a change of a ban list goes first. A flood of questions can then
/// not hold back the ban that would end it.
const MAX_LINES_BEFORE_BAN: u32 = 3;
/// After this many lines in a row, a notice goes before all answers except those to owners.
const MAX_LINES_BEFORE_NOTICE: u32 = 3;

/// Changes of ban lists rank between notices and announcements.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    OwnerAnswer,
    TrustedAnswer,
    VisitorAnswer,
    Notice,
    Announcement,
}

impl Priority {
    const ALL: [Self; 5] = [
        Self::OwnerAnswer,
        Self::TrustedAnswer,
        Self::VisitorAnswer,
        Self::Notice,
        Self::Announcement,
    ];

    pub(super) const fn of_answer(role: Role) -> Self {
        match role {
            Role::Owner => Self::OwnerAnswer,
            Role::Trusted => Self::TrustedAnswer,
            Role::Visitor => Self::VisitorAnswer,
        }
    }
}

/// The events of one answer, notice or announcement.
#[derive(Default)]
pub(super) struct Item {
    pub(super) events: VecDeque<Event>,
    pub(super) claims: Vec<Claim>,
    /// The user whom the item answers. The users of one priority take turns, line by line.
    pub(super) sender: Option<VisitorId>,
    /// `true` if the item is withdrawn when its claim is released, because it will be offered again.
    pub(super) needs_claim: bool,
    /// `true` once the integration has got one of the events.
    pub(super) has_begun: bool,
}

impl Item {
    /// Returns `true` if another bot has taken the item over, for example after a partition, or may
    /// do so.
    fn is_withdrawn(&mut self) -> bool {
        (self.needs_claim && self.claims.is_empty()) || !self.claims.iter_mut().all(Claim::is_held)
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    /// Indexed by [`Priority`].
    queues: [VecDeque<Item>; 5],
    /// Events that cause no chat traffic, or whose lines the integration has paced.
    unpaced: VecDeque<Event>,
    /// The number of unpaced events so far.
    emitted: u64,
    /// The claims of the last event. They are completed when the next one is requested.
    sending: Vec<Claim>,
    pace: Limiter,
    lines_since_ban: u32,
    lines_since_notice: u32,
    is_closed: bool,
}

impl Outbox {
    pub(super) fn len(&self, priority: Priority) -> usize {
        self.queues[priority as usize].len()
    }

    pub(super) fn emitted(&self) -> u64 {
        self.emitted
    }

    /// Returns the number of lines that are queued for a visitor.
    pub(super) fn lines_for(&self, visitor: VisitorId) -> usize {
        let items = self.queues[Priority::VisitorAnswer as usize].iter();
        items
            .filter(|item| item.sender == Some(visitor))
            .map(|item| item.events.len())
            .sum()
    }

    /// Returns the claims of each queued item.
    pub(super) fn claims_mut(&mut self) -> impl Iterator<Item = &mut Vec<Claim>> {
        let items = self.queues.iter_mut().flatten();
        items.map(|item| &mut item.claims)
    }

    /// Drops the items that will be offered again, unless a part of them has been sent.
    pub(super) fn withdraw_waiting(&mut self) {
        for queue in &mut self.queues {
            queue.retain(|item| !item.needs_claim || item.has_begun);
        }
    }

    /// Releases all claims on unsent output.
    pub(super) fn close(&mut self) {
        self.sending.drain(..).for_each(Claim::complete);
        *self = Self {
            is_closed: true,
            ..Self::default()
        };
    }

    /// Takes the next event of `priority`.
    fn pop(&mut self, priority: Priority) -> Option<Event> {
        let queue = &mut self.queues[priority as usize];

        while queue.front_mut()?.is_withdrawn() {
            queue.pop_front();
        }

        let item = queue.front_mut()?;
        let event = item.events.pop_front();
        item.has_begun = true;
        let sender = item.sender;
        if item.events.is_empty() {
            // The claims are completed only when this last event has been carried out.
            self.sending = queue.pop_front()?.claims;
        }

        // Users take turns: the stable sort moves this sender's items behind all others.
        queue
            .make_contiguous()
            .sort_by_key(|item| item.sender == sender);

        // `next_output` uses these counts to keep notices and bans from starving.
        self.lines_since_notice = match priority {
            Priority::Notice => 0,
            _ => self.lines_since_notice.saturating_add(1),
        };
        self.lines_since_ban = self.lines_since_ban.saturating_add(1);
        event
    }
}

enum Next {
    Event(Event),
    /// Output is waiting, and may be sent after this time.
    Wait(Duration),
    Idle,
}

impl State {
    /// Queues an event ahead of all paced output.
    pub(super) fn emit(&mut self, event: Event) {
        if !self.outbox.is_closed {
            self.outbox.unpaced.push_back(event);
            self.outbox.emitted += 1;
            self.wake_output.raise();
        }
    }

    /// Returns `false` while output of `priority` must wait for the session's previous line.
    ///
    /// The integration's flood control can be slower than the session's, and lines that pile up
    /// there hold up the bot's other lines. So output waits here, except that for the owners.
    fn may_send(&self, priority: Priority) -> bool {
        let is_for_owners = matches!(priority, Priority::OwnerAnswer | Priority::Notice);
        is_for_owners || !self.delivery.has_queued_session_line()
    }

    fn pop(&mut self, priority: Priority) -> Option<Event> {
        if !self.may_send(priority) {
            return None;
        }
        self.outbox.pop(priority)
    }

    /// Chooses the next event to pass to the integration, or says how long there is none.
    fn next_output(&mut self, now: Duration) -> Next {
        let limits = self.config.limits;
        let rate = Rate {
            burst: limits.line_burst,
            interval: Duration::from_millis(limits.line_interval_ms),
        };

        // Unpaced events go first and ignore the rate limit.
        if let Some(event) = self.outbox.unpaced.pop_front() {
            return Next::Event(event);
        }

        // Charge the rate limit only if there is something to send. While `bans` is `None`, no ban
        // list may change.
        let has_ban_changes =
            self.bans.is_some() && self.channels.values().any(|list| list.has_changes());
        let mut sendable = Priority::ALL.into_iter().filter(|it| self.may_send(*it));
        if !has_ban_changes && sendable.all(|priority| self.outbox.len(priority) == 0) {
            return Next::Idle;
        }
        if !self.outbox.pace.try_acquire(now, rate) {
            return Next::Wait(self.outbox.pace.ready_at(rate) - now);
        }

        // The order is answers, notices, changes of ban lists and announcements. A change or a
        // notice that has waited for several lines moves up, so that a flood cannot starve it.
        let mut event = None;
        if !has_ban_changes || self.outbox.lines_since_ban < MAX_LINES_BEFORE_BAN {
            let mut urgent = [
                Priority::OwnerAnswer,
                Priority::TrustedAnswer,
                Priority::VisitorAnswer,
                Priority::Notice,
            ];
            if self.outbox.lines_since_notice >= MAX_LINES_BEFORE_NOTICE {
                // Move notices directly behind the answers to owners.
                urgent[1..].rotate_right(1);
            }
            event = urgent.into_iter().find_map(|priority| self.pop(priority));
        }
        if event.is_none() && has_ban_changes {
            self.outbox.lines_since_ban = 0;
            event = self
                .channels
                .values_mut()
                .find_map(|list| list.take_change(limits.bans_per_line as usize));
        }
        if event.is_none() {
            event = self.pop(Priority::Announcement);
        }

        // With the setting `ping`, the integration reports each line by its receipt number when it
        // has sent it. The claims wait for that, so that another bot answers if the line is lost.
        // `sending` has them only if this is the last line of its item.
        if self.config.ping
            && let Some(Event::Say(line)) = &mut event
        {
            let claims = std::mem::take(&mut self.outbox.sending);
            let receipt = self
                .delivery
                .track(Source::Session, &line.target, claims, None);
            line.receipt = Some(receipt);
        }
        event.map_or(Next::Idle, Next::Event)
    }

    /// Returns the channels whose ban lists have just filled up, with the number of bans left out.
    fn take_overflows(&mut self) -> Vec<(String, usize)> {
        let lists = self.channels.values_mut().filter(|_| self.bans.is_some());
        lists
            .filter_map(|list| {
                list.take_overflow()
                    .map(|count| (list.channel.name.clone(), count))
            })
            .collect()
    }
}

impl Chat {
    /// Queues an item. If the queue is full, its claims pass to another bot.
    pub(super) fn enqueue(&self, priority: Priority, item: Item) {
        let mut state = self.state();
        if item.events.is_empty() {
            item.claims.into_iter().for_each(Claim::complete);
        } else if state.outbox.is_closed || state.outbox.len(priority) >= MAX_QUEUED {
            tracing::debug!("dropping chat output: the queue is full or closed");
        } else {
            state.outbox.queues[priority as usize].push_back(item);
            state.wake_output.raise();
        }
    }

    pub(super) fn queue_announcement(&self, channel: &str, text: &str, claim: Option<Claim>) {
        let lines = text::wrap(text, MAX_CHANNEL_LINES).into_iter();
        let events = lines
            .map(|text| Event::Say(Line::in_channel(channel, &text)))
            .collect();
        self.enqueue(
            Priority::Announcement,
            Item {
                events,
                needs_claim: claim.as_ref().is_some_and(Claim::needs_pong),
                claims: claim.into_iter().collect(),
                ..Item::default()
            },
        );
    }

    /// Returns the paced events. The stream ends when the bot stops.
    pub(super) fn output(self, signals: Receiver<()>) -> impl Stream<Item = Event> + Send {
        stream::unfold((self, signals), |(chat, mut signals)| async move {
            // The request for another event shows that the previous one has been carried out.
            let sent = std::mem::take(&mut chat.state().outbox.sending);
            sent.into_iter().for_each(Claim::complete);

            loop {
                // The clock fails only if the bot has stopped, which ends the stream.
                let now = chat.now().await.ok()?;

                let overflows = chat.state().take_overflows();
                for (channel, count) in overflows {
                    let bans = text::count(count, "shared ban");
                    let text = format!(
                        "The ban list of {channel} is full, so {bans} could not be set. Remove some bans there."
                    );
                    chat.notice(now, Topic::BanLists, &text);
                }

                let next = chat.state().next_output(now);
                match next {
                    Next::Event(event) => {
                        // A server can ignore a mask that it does not support, so check later that
                        // these bans are listed.
                        if let Event::Ban { channel, bans } = &event {
                            chat.spawn(
                                chat.clone()
                                    .check_confirmation(channel.clone(), bans.clone()),
                            );
                        }
                        return Some((event, (chat, signals)));
                    }
                    Next::Idle => signals.next().await?,
                    // A signal ends the wait early, because an unpaced event may have arrived.
                    Next::Wait(delay) => match chat.bot().timeout(delay, signals.next()).await {
                        Err(error) if error.kind != ErrorKind::Timeout => return None,
                        _ => {}
                    },
                }
            }
        })
    }
}
