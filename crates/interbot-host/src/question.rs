//! Open questions to the members, as people read and answer them.

use std::fmt;
use std::ops::Deref;

use super::clock::wall_clock;
use super::community::CommunityError;
use super::orders::WeakOrders;
use interbot::BotId;
use interbot::protocol::ledger::{
    Ask, Ledger, Numbers, Question, Rules, Silence, StatementId, Tally, Tolerance, Vote,
};

/// Characters of somebody's words that are printed; the question has them all.
const MAX_WORDS: usize = 200;

/// An open question. Its text is one line for a chat: what is asked, about whom, what follows if it
/// passes, the answers so far, and how much time is left.
///
/// ```text
/// 0c814a94: remove bot1rqzac4sy54knc5me? bot175pfkcqq asks: "too loud". If it passes, 4 of 6 voters decide, now 5 of 7. So far 1 yes, 0 no, …
/// ```
#[derive(Clone)]
pub struct PendingQuestion {
    question: Question,
    rules: Rules,
    now: Numbers,
    /// Nothing when it is as good as decided.
    then: Option<Numbers>,
    /// Why this bot's answer does not count, if it does not.
    is_mute: Option<&'static str>,
    orders: WeakOrders,
}

impl PendingQuestion {
    pub(super) fn new(ledger: &Ledger, own: BotId, question: Question, orders: WeakOrders) -> Self {
        let state = ledger.state();
        let is_mute = match question.ask {
            Ask::Remove(key) if key == own => Some("This bot's own answer does not count."),
            _ if !state.is_voter(&own) => Some("This bot has no vote yet."),
            _ => None,
        };
        let (rules, now, then) = (
            state.rules().clone(),
            state.numbers(),
            state.what_if(question.author, &question.ask).ok(),
        );
        Self {
            question,
            rules,
            now,
            then,
            is_mute,
            orders,
        }
    }

    /// All that are open.
    pub(super) fn all(ledger: Option<&Ledger>, own: BotId, orders: &WeakOrders) -> Vec<Self> {
        let open = ledger.into_iter().flat_map(|ledger| {
            ledger
                .questions()
                .into_iter()
                .map(move |open| (ledger, open))
        });
        open.map(|(ledger, question)| Self::new(ledger, own, question, orders.clone()))
            .collect()
    }

    /// What people call it: the first eight digits of its id, with which its text begins.
    #[must_use]
    pub fn name(&self) -> String {
        name_of(&self.id)
    }

    /// Answers it for this bot's owner; the last answer before it is decided counts.
    ///
    /// # Errors
    /// [`CommunityError::Wish`].
    pub async fn vote(&self, answer: Vote) -> Result<(), CommunityError> {
        let question = self.id;
        self.orders
            .upgrade()?
            .ask_and_write(move |node, now, _| node.vote(now, question, answer))
            .await
    }

    /// Whether this bot's answer counts.
    pub(super) const fn counts_here(&self) -> bool {
        self.is_mute.is_none()
    }

    /// How long it waits for answers from now on.
    fn time_left(&self) -> String {
        span(self.ends_at.0.saturating_sub(wall_clock().0))
    }
}

impl Deref for PendingQuestion {
    type Target = Question;

    fn deref(&self) -> &Question {
        &self.question
    }
}

impl PartialEq for PendingQuestion {
    fn eq(&self, other: &Self) -> bool {
        self.question == other.question
    }
}

impl Eq for PendingQuestion {}

impl fmt::Debug for PendingQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.question.fmt(f)
    }
}

impl fmt::Display for PendingQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (author, quorum) = (self.author.short(), self.now.quorum);
        write!(f, "{}: ", self.name())?;
        match &self.ask {
            Ask::Remove(key) if *key == self.author => {
                return write!(f, "{author} leaves; nobody has to agree.");
            }
            Ask::Remove(key) => write!(f, "remove {}?", fingerprint(key))?,
            Ask::Admit(application) => {
                write!(f, "let {} in?", fingerprint(&application.key))?;
                if !application.text.is_empty() {
                    write!(f, " It says {}.", quoted(&application.text))?;
                }
            }
            Ask::Amend(rules) => {
                write!(f, "live by other rules: {}?", changes(&self.rules, rules))?
            }
            other => write!(f, "{other:?}?")?,
        }
        write!(f, " {author} asks")?;
        if !self.text.is_empty() {
            write!(f, ": {}", quoted(&self.text))?;
        }
        let Some(then) = self.then else {
            return f.write_str(". It is as good as decided.");
        };
        write!(
            f,
            ". If it passes, {} of {} voters decide",
            then.quorum, then.voters
        )?;
        if then != self.now {
            write!(f, ", now {quorum} of {}", self.now.voters)?;
        }
        let Tally { yes, no, abstain } = self.tally;
        write!(f, ". So far {yes} yes, {no} no, {abstain} abstained. ")?;
        let left = self.time_left();
        match self.ask {
            Ask::Amend(_) => write!(f, "It takes {quorum} yes within {left}.")?,
            _ => write!(
                f,
                "{quorum} yes decide at once, else most of those who have answered in {left}."
            )?,
        }
        match (self.is_mute, self.answer) {
            (Some(why), _) => write!(f, " {why}"),
            (None, Some(Vote::Yes)) => f.write_str(" This bot said yes."),
            (None, Some(Vote::No)) => f.write_str(" This bot said no."),
            (None, Some(_)) => f.write_str(" This bot abstained."),
            (None, None) => Ok(()),
        }
    }
}

pub(super) fn name_of(question: &StatementId) -> String {
    question.0[..4]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// So much of a key that nobody finds another one with it: 80 bits.
fn fingerprint(key: &BotId) -> String {
    let mut text = key.to_string();
    text.truncate("bot1".len() + 16);
    text
}

/// Somebody's words, in which no character acts on a terminal or a chat.
pub(super) fn quoted(words: &[u8]) -> String {
    let words = String::from_utf8_lossy(words);
    match words.char_indices().nth(MAX_WORDS) {
        Some((end, _)) => format!("{:?}…", &words[..end]),
        None => format!("{words:?}"),
    }
}

/// What other rules change.
fn changes(from: &Rules, to: &Rules) -> String {
    let window = format!(
        "a question waits {}, not {}",
        span(to.vote_window_ms),
        span(from.vote_window_ms)
    );
    let faults = if to.faults == Tolerance::Third {
        "a third may lie without harm"
    } else {
        "no liar is borne"
    };
    let silence = if to.silence == Silence::Sleeps {
        "whoever is silent sleeps"
    } else {
        "whoever is silent once is out"
    };
    let least = format!(
        "silence does nothing that leaves fewer than {} voters",
        to.least
    );
    let all = [
        (from.vote_window_ms != to.vote_window_ms, window.as_str()),
        (from.faults != to.faults, faults),
        (from.silence != to.silence, silence),
        (from.least != to.least, &least),
    ];
    let changed: Vec<&str> = all
        .into_iter()
        .filter(|(is_other, _)| *is_other)
        .map(|(_, text)| text)
        .collect();
    if changed.is_empty() {
        "the same as now".into()
    } else {
        changed.join(", ")
    }
}

/// The two greatest units of a time, such as `6 d 23 h`.
pub(super) fn span(millis: u64) -> String {
    crate::format_duration(std::time::Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::super::orders::Orders;
    use super::*;
    use interbot::Identity;
    use interbot::UnixMillis;
    use interbot::protocol::ledger::{Application, Preset};

    fn id(seed: u8) -> BotId {
        Identity::from_seed([seed; 32]).id()
    }

    fn printed(ask: Ask, text: &'static str, answer: Option<Vote>) -> String {
        let (rules, ends_at) = (
            Rules::preset(Preset::Bft),
            UnixMillis(wall_clock().0 + 7_199_000),
        );
        let (now, then) = (rules.numbers(7), Some(rules.numbers(6)));
        let (tally, id) = (
            Tally {
                yes: 1,
                no: 0,
                abstain: 0,
            },
            StatementId([0x0c; 32]),
        );
        let question = Question {
            id,
            author: self::id(1),
            ask,
            text: text.into(),
            ends_at,
            tally,
            answer,
        };
        let orders = Orders::new(watch::channel(None).1).0.downgrade();
        PendingQuestion {
            question,
            rules,
            now,
            then,
            is_mute: None,
            orders,
        }
        .to_string()
    }

    #[tokio::test]
    async fn a_question_is_one_line_that_says_all_its_answer_takes() {
        let (author, subject) = (id(1).short(), &id(2).to_string()[..20]);
        assert_eq!(
            printed(Ask::Remove(id(2)), "too\nloud", None),
            format!(
                "0c0c0c0c: remove {subject}? {author} asks: \"too\\nloud\". If it passes, 4 of 6 voters decide, now 5 of 7. So far 1 yes, \
                 0 no, 0 abstained. 5 yes decide at once, else most of those who have answered in 1 h 59 m."
            )
        );
        let application = Application {
            key: id(2),
            by: id(1),
            text: "x\u{202e}".repeat(200).into(),
            signature: [0; 64],
        };
        let text = printed(Ask::Admit(application), "", Some(Vote::No));
        assert!(
            text.contains("in? It says \"x\\u{202e}") && text.ends_with("This bot said no."),
            "{text}"
        );
        assert!(
            text.chars()
                .all(|letter| !letter.is_control() && letter != '\u{202e}'),
            "{text}"
        );
        assert_eq!(
            printed(Ask::Remove(id(1)), "", None),
            format!("0c0c0c0c: {author} leaves; nobody has to agree.")
        );
        let rules = Rules::preset(Preset::Bft).with_min_voters(2);
        let text = printed(Ask::Amend(rules), "", None);
        assert!(
            text.contains("silence does nothing that leaves fewer than 2 voters? "),
            "{text}"
        );
        assert!(text.contains("It takes 5 yes within 1 h 59 m."), "{text}");
    }

    #[test]
    fn times_have_two_units_at_most() {
        let all = [0, 1, 59_000, 60_000, 3_601_000, 604_800_000, 601_200_000].map(span);
        assert_eq!(all, ["0 s", "1 s", "59 s", "1 m", "1 h", "7 d", "6 d 23 h"]);
    }
}
