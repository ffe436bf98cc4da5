//! Formats posts for the terminal: numbered, dated, and with replies indented below their parents.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, UNIX_EPOCH};

use interbot_microblog::{BlogHash, BlogName, BlogPost};
use interbot_os::terminal::{escape, escape_prose};

/// Maximum indentation level of nested replies.
const MAX_DEPTH: usize = 8;

/// All posts seen so far. They are numbered from 1, so that the user can refer to them.
#[derive(Default)]
pub(crate) struct Timeline {
    posts: Vec<(BlogName, BlogHash, BlogPost)>,
    /// The numbers of the posts with each hash. A hash does not cover the author, so several
    /// authors can have the same one.
    numbers: HashMap<BlogHash, Vec<usize>>,
}

impl Timeline {
    /// Adds a post unless it is already present, and returns its number.
    pub(crate) fn add(&mut self, peer: BlogName, hash: BlogHash, post: BlogPost) -> usize {
        let numbers = self.numbers.entry(hash).or_default();
        let is_by_peer = |number: &&usize| self.posts[**number - 1].0 == peer;
        if let Some(number) = numbers.iter().find(is_by_peer) {
            return *number;
        }

        self.posts.push((peer, hash, post));
        numbers.push(self.posts.len());
        self.posts.len()
    }

    /// Returns the hash of the post that is displayed with this number, if there is one.
    pub(crate) fn hash(&self, number: usize) -> Option<BlogHash> {
        Some(self.posts.get(number.checked_sub(1)?)?.1)
    }

    /// Formats a post as one line.
    pub(crate) fn line(&self, number: usize) -> String {
        let (peer, _, post) = &self.posts[number - 1];
        let time = UNIX_EPOCH + Duration::from_secs(post.unix_seconds());
        let timestamp = humantime::format_rfc3339_seconds(time).to_string();
        let (date, minute) = (&timestamp[..10], &timestamp[11..16]);

        let depth = std::iter::successors(self.parent(number), |number| self.parent(*number))
            .take(MAX_DEPTH)
            .count();
        let reply_note = match (post.reply_to, self.parent(number)) {
            (Some(_), Some(parent)) => format!("  (reply to {parent})"),
            (Some(_), None) => "  (reply to an unknown post)".into(),
            (None, _) => String::new(),
        };

        let indent = "  ".repeat(depth);
        let text = escape_prose(&post.text.replace(['\r', '\n', '\t'], " "));
        format!(
            "{number:>5}  {date} {minute}  {indent}{}: {text}{reply_note}",
            escape(peer.as_str())
        )
    }

    /// Formats all posts, grouped by thread.
    pub(crate) fn threads(&self) -> Vec<String> {
        let mut replies = BTreeMap::<Option<usize>, Vec<usize>>::new();
        for number in (1..=self.posts.len()).rev() {
            replies.entry(self.parent(number)).or_default().push(number);
        }

        // Depth-first traversal. The lists are in reverse order, so the earliest post is popped
        // first.
        let mut stack = replies.remove(&None).unwrap_or_default();
        let mut lines = Vec::new();
        while let Some(number) = stack.pop() {
            lines.push(self.line(number));
            stack.extend(replies.remove(&Some(number)).unwrap_or_default());
        }
        lines
    }

    /// Returns the first post with the hash to which this one replies.
    fn parent(&self, number: usize) -> Option<usize> {
        let (_, _, post) = &self.posts[number - 1];
        self.numbers.get(&post.reply_to?)?.first().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_indented_below_their_parent() {
        let mut timeline = Timeline::default();
        let mut add = |name: &str, text: &str, reply_to| {
            let hash = BlogHash::of(text.as_bytes());
            let post = BlogPost {
                date: 33_307_404,
                reply_to,
                text: text.into(),
            };
            timeline.add(BlogName::new(name).expect("the name is valid"), hash, post);
            Some(hash)
        };
        let first = add("ann", "one", None);
        add("ann", "two\u{1b}[2J\u{202e}", None);
        let third = add("bob", "three", first);
        add("ann", "four\tand\r\nmore", third);
        add("bob", "five", Some(BlogHash::EMPTY));
        // An equal post is new only if it has another author.
        add("ann", "one", None);
        add("cleo", "one", None);
        let expected = [
            "    1  2023-01-21 12:03  ann: one",
            "    3  2023-01-21 12:03    bob: three  (reply to 1)",
            "    4  2023-01-21 12:03      ann: four and  more  (reply to 3)",
            r"    2  2023-01-21 12:03  ann: two\u{1b}[2J\u{202e}",
            "    5  2023-01-21 12:03  bob: five  (reply to an unknown post)",
            "    6  2023-01-21 12:03  cleo: one",
        ];
        assert_eq!(timeline.threads(), expected);
    }
}
