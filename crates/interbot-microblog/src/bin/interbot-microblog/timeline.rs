//! Formats posts for the terminal: numbered, dated, and with replies indented below their parents.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, UNIX_EPOCH};

use interbot_microblog::{BlogHash, BlogName, BlogPost};

/// Maximum indentation level of nested replies.
const MAX_DEPTH: usize = 8;

#[derive(Default)]
pub(crate) struct Timeline {
    posts: Vec<(BlogName, BlogHash, BlogPost)>,
    numbers: HashMap<BlogHash, usize>,
}

impl Timeline {
    /// Adds a post unless it is already present, and returns its number.
    pub(crate) fn add(&mut self, peer: BlogName, hash: BlogHash, post: BlogPost) -> usize {
        if let Some(number) = self.numbers.get(&hash) {
            return *number;
        }
        self.posts.push((peer, hash, post));
        self.numbers.insert(hash, self.posts.len());
        self.posts.len()
    }

    /// Returns the hash of the post with this number, if there is one.
    pub(crate) fn hash(&self, number: usize) -> Option<BlogHash> {
        Some(self.posts.get(number.checked_sub(1)?)?.1)
    }

    /// Formats a post as one line.
    pub(crate) fn line(&self, number: usize) -> String {
        let (peer, _, post) = &self.posts[number - 1];
        let date = humantime::format_rfc3339_seconds(
            UNIX_EPOCH + Duration::from_secs(post.unix_seconds()),
        )
        .to_string();
        let depth = std::iter::successors(self.parent(number), |number| self.parent(*number))
            .take(MAX_DEPTH)
            .count();
        let reply_note = match (post.reply_to, self.parent(number)) {
            (Some(_), Some(parent)) => format!("  (answers {parent})"),
            (Some(_), None) => "  (answers somebody you do not follow)".into(),
            (None, _) => String::new(),
        };
        let (date, indent, text) = (
            date[..16].replace('T', " "),
            "  ".repeat(depth),
            sanitize(&post.text),
        );
        format!(
            "{number:>5}  {date}  {indent}{}: {text}{reply_note}",
            sanitize(peer.as_str())
        )
    }

    /// Formats all posts, grouped by thread.
    pub(crate) fn threads(&self) -> Vec<String> {
        let mut replies = BTreeMap::<Option<usize>, Vec<usize>>::new();
        (1..=self.posts.len())
            .rev()
            .for_each(|number| replies.entry(self.parent(number)).or_default().push(number));
        let mut open = replies.remove(&None).unwrap_or_default();
        let next = std::iter::from_fn(move || {
            let number = open.pop()?;
            open.extend(replies.remove(&Some(number)).into_iter().flatten());
            Some(number)
        });
        next.map(|number| self.line(number)).collect()
    }

    fn parent(&self, number: usize) -> Option<usize> {
        self.numbers
            .get(&self.posts[number - 1].2.reply_to?)
            .copied()
    }
}

/// Replaces control characters with spaces, so that untrusted text cannot inject terminal escape
/// sequences.
pub(crate) fn sanitize(text: &str) -> String {
    text.chars()
        .map(|character| {
            if character.is_control() {
                ' '
            } else {
                character
            }
        })
        .collect()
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
            timeline.add(BlogName::new(name).expect("a name"), hash, post);
            Some(hash)
        };
        let first = add("ann", "one", None);
        add("ann", "two\u{1b}[2J", None);
        let third = add("bob", "three", first);
        add("ann", "four", third);
        add("bob", "five", Some(BlogHash::EMPTY));
        let expected = [
            "    1  2023-01-21 12:03  ann: one",
            "    3  2023-01-21 12:03    bob: three  (answers 1)",
            "    4  2023-01-21 12:03      ann: four  (answers 3)",
            "    2  2023-01-21 12:03  ann: two [2J",
            "    5  2023-01-21 12:03  bob: five  (answers somebody you do not follow)",
        ];
        assert_eq!(timeline.threads(), expected);
    }
}
