//! The terminal's picture of a community, and what its keys do.

use ratatui::Frame;
use ratatui::crossterm::event::KeyCode;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear, List, ListState, Paragraph, Wrap};
use serde_json::Value;

use super::snapshot::{Snapshot, brief};

/// The lists from above.
const MEMBERS: usize = 0;
const PROPOSALS: usize = 1;

/// What a proposal says, in the order in which its owner reads it, and how it is called here.
const OF_PROPOSAL: [(&str, &str); 13] = [
    ("proposal", "number"),
    ("action", "action"),
    ("who", "who"),
    ("name", "name"),
    ("cutoff", "cutoff"),
    ("changes", "changes"),
    ("author", "proposed by"),
    ("reason", "reason"),
    ("votes", "votes"),
    ("your_vote", "your vote"),
    ("ends", "ends"),
    ("outcome", "outcome"),
    ("says", ""),
];
const OF_MEMBER: [(&str, &str); 9] = [
    ("name", "name"),
    ("member", "id"),
    ("is", "is"),
    ("status", "status"),
    ("via", "behind"),
    ("runs", "program"),
    ("at", "address"),
    ("offers", "commands"),
    ("height", "height"),
];

/// What the owner wants done.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScreenCommand {
    Quit,
    Vote {
        proposal: String,
        choice: &'static str,
    },
}

/// Text above the lists, and perhaps a vote that is to be confirmed.
struct Popup {
    title: String,
    lines: Vec<String>,
    scroll: u16,
    vote: Option<(String, &'static str)>,
}

/// Where the owner is.
#[derive(Default)]
pub(crate) struct Screen {
    focus: usize,
    lists: [ListState; 3],
    popup: Option<Popup>,
    /// What came of the last wish.
    pub(crate) notice: String,
}

impl Screen {
    pub(crate) fn on_key(&mut self, key: KeyCode, now: &Snapshot) -> Option<ScreenCommand> {
        self.notice.clear();
        if let Some(popup) = &mut self.popup {
            match key {
                KeyCode::Up | KeyCode::Char('k') => popup.scroll = popup.scroll.saturating_sub(1),
                KeyCode::Down | KeyCode::Char('j') => popup.scroll = popup.scroll.saturating_add(1),
                KeyCode::Enter => {
                    let vote = self.popup.take()?.vote;
                    return vote.map(|(proposal, choice)| ScreenCommand::Vote { proposal, choice });
                }
                KeyCode::Esc | KeyCode::Char('q') => self.popup = None,
                _ => {}
            }
            return None;
        }
        match key {
            KeyCode::Char('q') | KeyCode::Esc => return Some(ScreenCommand::Quit),
            KeyCode::Tab | KeyCode::Right => self.focus = (self.focus + 1) % self.lists.len(),
            KeyCode::BackTab | KeyCode::Left => {
                self.focus = (self.focus + self.lists.len() - 1) % self.lists.len()
            }
            KeyCode::Up | KeyCode::Char('k') => self.lists[self.focus].select_previous(),
            KeyCode::Down | KeyCode::Char('j') => self.lists[self.focus].select_next(),
            KeyCode::Enter => self.popup = self.details(now),
            KeyCode::Char('y') => self.ask_to_confirm(now, "yes"),
            KeyCode::Char('n') => self.ask_to_confirm(now, "no"),
            _ => {}
        }
        None
    }

    /// A vote is on the proposal that is shown, whatever moves in the list meanwhile.
    fn ask_to_confirm(&mut self, now: &Snapshot, choice: &'static str) {
        let chosen = match (self.focus, &now.proposals[..]) {
            (PROPOSALS, all) => self.lists[PROPOSALS].selected().and_then(|at| all.get(at)),
            // There is no doubt which.
            (_, [only]) => Some(only),
            _ => None,
        };
        let Some(proposal) = chosen else {
            self.notice = "choose an open proposal first, with Tab and the arrows".to_string();
            return;
        };
        let id = proposal["proposal_id"]
            .as_str()
            .unwrap_or_default()
            .to_string();
        let title = format!("Vote {choice}?");
        self.popup = Some(Popup {
            title,
            lines: lines(proposal, &OF_PROPOSAL),
            scroll: 0,
            vote: Some((id, choice)),
        });
    }

    fn details(&self, now: &Snapshot) -> Option<Popup> {
        let at = self.lists[self.focus].selected()?;
        let (title, lines) = match self.focus {
            MEMBERS => ("Member", lines(now.members.get(at)?, &OF_MEMBER)),
            PROPOSALS => {
                let proposal = now.proposals.iter().chain(&now.decisions).nth(at)?;
                ("Proposal", lines(proposal, &OF_PROPOSAL))
            }
            _ => ("Event", vec![now.events.get(at)?.says.clone()]),
        };
        Some(Popup {
            title: title.to_string(),
            lines,
            scroll: 0,
            vote: None,
        })
    }

    pub(crate) fn draw(&mut self, frame: &mut Frame, now: &Snapshot) {
        let area = frame.area();
        let head = Self::head(now);
        let needed = rows(&head, area.width);
        let (members, proposals) = (now.members.len(), now.proposals.len() + now.decisions.len());
        let share = |count: usize, of: u16| {
            (u16::try_from(count).unwrap_or(u16::MAX).max(1))
                .saturating_add(1)
                .min(of)
        };
        let room = area.height.saturating_sub(needed + 1);
        let members = share(members, room * 2 / 5);
        let proposals = share(proposals, (room - members) / 2);
        let parts = [needed, members, proposals]
            .map(Constraint::Length)
            .into_iter();
        let [top, members, proposals, events, help] =
            Layout::vertical(parts.chain([Constraint::Min(0), Constraint::Length(1)])).areas(area);
        frame.render_widget(Paragraph::new(head).wrap(Wrap { trim: true }), top);
        let width = usize::from(area.width);
        let rows = now
            .members
            .iter()
            .map(|member| member_row(now, member, width))
            .collect();
        self.list(
            frame,
            members,
            MEMBERS,
            "Members",
            "nobody is heard yet",
            rows,
        );
        let open = now
            .proposals
            .iter()
            .map(|proposal| proposal_row(now, proposal, width));
        let decided = now
            .decisions
            .iter()
            .map(|decision| decision_row(now, decision, width));
        self.list(
            frame,
            proposals,
            PROPOSALS,
            "Proposals",
            "no proposals",
            open.chain(decided).collect(),
        );
        let rows = now.events.iter().map(|event| {
            let age = format!("{:>6}  ", brief(now.at.saturating_sub(event.at)));
            Line::from(vec![
                age.dim(),
                fit(&event.says, width.saturating_sub(8)).into(),
            ])
        });
        self.list(
            frame,
            events,
            2,
            "Events",
            "what happens from now on stands here",
            rows.collect(),
        );
        self.show_popup(frame, area);
        frame.render_widget(self.help(), help);
    }

    fn head(now: &Snapshot) -> Vec<Line<'static>> {
        let [people, health, data] = now.summary.clone();
        let own = now.name(now.ready["bot"].as_str().unwrap_or_default());
        let health = match &now.trouble {
            Some(trouble) => Line::from(trouble.clone()).red().bold(),
            None => Line::from(health),
        };
        vec![
            Line::from(format!("{own}: {people}")).bold(),
            health,
            Line::from(data),
        ]
    }

    fn help(&self) -> Line<'static> {
        match &self.popup {
            _ if !self.notice.is_empty() => Line::from(self.notice.clone()).yellow(),
            Some(Popup { vote: Some(_), .. }) => {
                Line::from("Enter votes   Esc goes back").reversed()
            }
            Some(_) => Line::from("Esc goes back   ↑↓ move the text").dim(),
            None => {
                Line::from("↑↓ choose   Tab next list   Enter more   y n vote yes, no   q quit")
                    .dim()
            }
        }
    }

    fn list(
        &mut self,
        frame: &mut Frame,
        area: Rect,
        which: usize,
        title: &str,
        none: &str,
        rows: Vec<Line<'static>>,
    ) {
        let is_focused = self.focus == which;
        let title = if is_focused {
            format!("▸ {title} ").bold()
        } else {
            format!("  {title} ").into()
        };
        let block = Block::new()
            .borders(ratatui::widgets::Borders::TOP)
            .border_style(Style::new().dim())
            .title(title);
        if rows.is_empty() {
            return frame
                .render_widget(Paragraph::new(format!("  {none}").dim()).block(block), area);
        }
        let state = &mut self.lists[which];
        // So that Enter and the arrows have something to begin with.
        state.select(Some(state.selected().unwrap_or(0).min(rows.len() - 1)));
        let chosen = if is_focused {
            Style::new().reversed()
        } else {
            Style::new()
        };
        frame.render_stateful_widget(
            List::new(rows).block(block).highlight_style(chosen),
            area,
            state,
        );
    }

    fn show_popup(&mut self, frame: &mut Frame, area: Rect) {
        let Some(popup) = &mut self.popup else { return };
        let width = area.width.min(100).saturating_sub(4);
        let lines: Vec<Line> = popup
            .lines
            .iter()
            .map(|line| Line::from(line.as_str()))
            .collect();
        let needed = rows(&lines, width.saturating_sub(4)).saturating_add(2);
        let height = needed.min(area.height.saturating_sub(2));
        popup.scroll = popup.scroll.min(needed - height);
        let place = Rect::new(
            (area.width - width) / 2,
            (area.height - height) / 2,
            width,
            height,
        );
        let block = Block::bordered()
            .title(format!(" {} ", popup.title).bold())
            .padding(ratatui::widgets::Padding::horizontal(1));
        frame.render_widget(Clear, place);
        let text = Paragraph::new(lines)
            .wrap(Wrap { trim: false })
            .scroll((popup.scroll, 0));
        frame.render_widget(text.block(block), place);
    }
}

fn member_row(now: &Snapshot, member: &Value, width: usize) -> Line<'static> {
    let text = |field: &str| member[field].as_str().unwrap_or_default();
    let id = text("member");
    let heard = match member["age_s"].as_u64() {
        _ if now.ready["bot"] == id => "this bot".to_string(),
        Some(age) => format!("heard {} ago", brief(age)),
        None => "not heard yet".to_string(),
    };
    let (color, note) = match text("status") {
        _ if member["away"] == true => (Color::Red, "away"),
        "learner" | "candidate" => (Color::Green, "no vote"),
        "suspended" => (Color::Yellow, "suspended"),
        _ if member["has_all_data"] == false => (Color::Yellow, "lacks data"),
        _ => (Color::Green, ""),
    };
    let depth = usize::try_from(member["depth"].as_u64().unwrap_or(0)).unwrap_or(0);
    let branch = if depth == 0 {
        " ".to_string()
    } else {
        format!("{}└ ", "  ".repeat(depth))
    };
    let left = width
        .saturating_sub(branch.chars().count() + 2 + 18 + 11)
        .min(64_usize.saturating_sub(2 * depth));
    Line::from(vec![
        branch.dim(),
        Span::styled("● ", color),
        fit(&now.name(id), left).into(),
        fit(&format!(" {heard}"), 18).into(),
        Span::styled(fit(note, 11), color),
    ])
}

fn proposal_row(now: &Snapshot, proposal: &Value, width: usize) -> Line<'static> {
    let text = |field: &str| proposal[field].as_str().unwrap_or_default();
    let choice = match proposal.get("your_vote") {
        Some(Value::String(choice)) => format!("you: {choice}"),
        Some(_) => "you: not yet".to_string(),
        None => String::new(),
    };
    let tally = text("votes");
    Line::from(vec![
        " ? ".yellow().bold(),
        fit(
            &now.subject(proposal),
            width.saturating_sub(3 + 14 + 15 + 12),
        )
        .bold(),
        fit(&format!(" {tally}"), 14).into(),
        fit(text("ends"), 15).into(),
        fit(&choice, 12).into(),
    ])
}

fn decision_row(now: &Snapshot, decision: &Value, width: usize) -> Line<'static> {
    let outcome = decision["outcome"].as_str().unwrap_or_default();
    Line::from(vec![
        "   ".into(),
        fit(outcome, 13).into(),
        fit(&now.subject(decision), width.saturating_sub(16)).into(),
    ])
    .dim()
}

/// The fields of an answer, each in words on a line of its own.
fn lines(of: &Value, fields: &[(&str, &str)]) -> Vec<String> {
    let plain = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_string)
    };
    let mut lines = Vec::new();
    for (field, called) in fields {
        let values: Vec<String> = match &of[field] {
            Value::Null if *field == "your_vote" && of.get(field).is_some() => {
                vec!["none yet".to_string()]
            }
            Value::Null => continue,
            Value::Array(all) if all.is_empty() => continue,
            Value::Array(all) if called.is_empty() => all.iter().map(plain).collect(),
            Value::Array(all) => vec![all.iter().map(plain).collect::<Vec<_>>().join(", ")],
            value => vec![plain(value)],
        };
        let named = |value: String| {
            if called.is_empty() {
                value
            } else {
                format!("{called}: {value}")
            }
        };
        lines.extend(values.into_iter().map(named));
    }
    lines
}

/// How many rows a text takes, about: words that do not fit go to the next one, so the longer ones
/// are not full.
fn rows(lines: &[Line], width: u16) -> u16 {
    let width = usize::from(width).max(1);
    let rows = |line: &Line| {
        if line.width() <= width {
            1
        } else {
            1 + line.width() / (width * 9 / 10).max(1)
        }
    };
    u16::try_from(lines.iter().map(rows).sum::<usize>()).unwrap_or(u16::MAX)
}

/// A text in exactly so many columns; what does not fit is cut, and shows that it is.
fn fit(text: &str, width: usize) -> String {
    let text = text.replace(['\n', '\t'], " ");
    let whole = Span::raw(text.as_str());
    let (mut shown, mut used) = (String::new(), 0);
    let is_cut = whole.width() > width;
    for letter in whole.styled_graphemes(Style::new()) {
        let next = Span::raw(letter.symbol).width();
        if used + next + usize::from(is_cut) > width {
            break;
        }
        shown += letter.symbol;
        used += next;
    }
    if is_cut && width > 0 {
        shown.push('…');
        used += 1;
    }
    shown + &" ".repeat(width - used)
}
