//! The state of the terminal dashboard, and the effect of each key. It performs no I/O.

mod draw;

use interbot::api::{Choice, InvitedRole, MergeKind};
use ratatui::crossterm::event::KeyCode;
use ratatui::widgets::TableState;

use super::{Action, Change, Outcome, Snapshot};
use crate::doctor;
use crate::error::Result;
use crate::output::{Cell, Table, Tone, token};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Tab {
    #[default]
    Members,
    Proposals,
    Peers,
    Data,
    Invitations,
    Requests,
    Events,
}

const TABS: [Tab; 7] = [
    Tab::Members,
    Tab::Proposals,
    Tab::Peers,
    Tab::Data,
    Tab::Invitations,
    Tab::Requests,
    Tab::Events,
];

/// What the event loop must do after a key.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    Quit,
    Perform(Action),
}

/// Text that covers the list.
struct Dialog {
    title: String,
    lines: Vec<String>,
    scroll: u16,
    /// The action that Enter confirms.
    action: Option<Action>,
}

/// One page of the keys in a namespace.
struct Page {
    namespace: String,
    kind: MergeKind,
    prefix: String,
    table: Table,
    keys: Vec<String>,
    next: Option<String>,
}

impl Page {
    fn browse(&self, prefix: String, cursor: Option<String>) -> Effect {
        Effect::Perform(Action::Browse {
            namespace: self.namespace.clone(),
            kind: self.kind,
            prefix,
            cursor,
        })
    }
}

#[derive(Default)]
pub(super) struct Screen {
    tab: Tab,
    selection: TableState,
    /// The page that the data tab shows, or `None` if it lists the namespaces.
    page: Option<Page>,
    /// The key prefix that is being typed.
    search: Option<String>,
    dialog: Option<Dialog>,
    /// The result of the last action.
    notice: Option<Cell>,
}

impl Screen {
    pub(super) fn handle_key(&mut self, key: KeyCode, snapshot: &Snapshot) -> Option<Effect> {
        self.notice = None;
        if self.dialog.is_some() {
            return self.handle_dialog_key(key);
        } else if self.search.is_some() {
            return self.handle_search_key(key);
        }
        let tab = self.tab as usize;
        match key {
            KeyCode::Char('q') => return Some(Effect::Quit),
            KeyCode::Char('d') => {
                let tables = [&doctor::table(&snapshot.checks), &snapshot.status];
                let lines = tables.map(lines).join(&String::new());
                self.open_dialog("Checks and status", lines, None);
            }
            KeyCode::Tab | KeyCode::Right => self.open_tab(tab + 1),
            KeyCode::BackTab | KeyCode::Left => self.open_tab(tab + TABS.len() - 1),
            KeyCode::Char(digit @ '1'..='7') => self.open_tab(digit as usize - '1' as usize),
            KeyCode::Up | KeyCode::Char('k') => self.selection.select_previous(),
            KeyCode::Down | KeyCode::Char('j') => self.selection.select_next(),
            KeyCode::Esc => self.open_tab(tab),
            _ => return self.handle_tab_key(key, snapshot),
        }
        None
    }

    fn open_tab(&mut self, index: usize) {
        *self = Self {
            tab: TABS[index % TABS.len()],
            ..Self::default()
        };
    }

    fn handle_tab_key(&mut self, key: KeyCode, snapshot: &Snapshot) -> Option<Effect> {
        let row = self.selection.selected().unwrap_or(0);
        match (self.tab, key, &self.page) {
            (Tab::Proposals, KeyCode::Enter, _) => {
                self.show("Proposal", &snapshot.proposal_details.get(row)?.table, None);
            }
            (Tab::Proposals, KeyCode::Char(letter @ ('y' | 'n')), _) => {
                let details = snapshot.proposal_details.get(row)?;
                let choice = if letter == 'y' {
                    Choice::Yes
                } else {
                    Choice::No
                };
                if details.can_vote {
                    let action = Action::Vote {
                        proposal: details.id,
                        choice,
                    };
                    self.show(
                        &format!("Vote {}?", token(&choice)),
                        &details.table,
                        Some(action),
                    );
                } else {
                    self.notice =
                        Some(Tone::Warning.cell("This bot cannot vote on that proposal."));
                }
            }
            (Tab::Data, KeyCode::Enter, None) => {
                let info = snapshot.namespace_details.get(row)?;
                let (namespace, kind) = (info.namespace.clone(), info.kind);
                return Some(Effect::Perform(Action::Browse {
                    namespace,
                    kind,
                    prefix: String::new(),
                    cursor: None,
                }));
            }
            (Tab::Data, KeyCode::Enter, Some(page)) => {
                let key = page
                    .keys
                    .get(row)
                    .filter(|_| page.kind != MergeKind::Counter)?;
                let (namespace, key) = (page.namespace.clone(), key.clone());
                return Some(Effect::Perform(Action::History {
                    namespace,
                    kind: page.kind,
                    key,
                }));
            }
            (Tab::Data, KeyCode::Char('/'), Some(_)) => self.search = Some(String::new()),
            (Tab::Data, KeyCode::Char(' '), Some(page)) => {
                return Some(page.browse(page.prefix.clone(), page.next.clone()));
            }
            (Tab::Invitations, KeyCode::Char(letter @ ('r' | 'l' | 'v')), _) => {
                let role = match letter {
                    'r' => InvitedRole::Reader,
                    'l' => InvitedRole::Learner,
                    _ => InvitedRole::Voter,
                };
                return Some(Effect::Perform(Action::Invite { role }));
            }
            (Tab::Invitations, KeyCode::Char('x'), _) => {
                let invitation = snapshot.invitation_details.get(row)?.id.clone();
                let details = single_row(&snapshot.invitations, row)?;
                let action = Action::Revoke { invitation };
                self.show("Revoke this invitation?", &details, Some(action));
            }
            (Tab::Requests, KeyCode::Enter, _) => {
                let request = snapshot.request_details.get(row)?;
                let change = Change::Admit {
                    bot: request.applicant.id,
                    role: request.role,
                    name: String::new(),
                };
                let action = Action::Propose {
                    change,
                    reason: String::new(),
                    seen: Vec::new(),
                };
                self.show(
                    "Propose to admit this bot?",
                    &single_row(&snapshot.requests, row)?,
                    Some(action),
                );
            }
            (_, KeyCode::Enter, _) => {
                self.show("Details", &single_row(self.table(snapshot), row)?, None)
            }
            _ => {}
        }
        None
    }

    fn handle_dialog_key(&mut self, key: KeyCode) -> Option<Effect> {
        let dialog = self.dialog.as_mut()?;
        match key {
            KeyCode::Up | KeyCode::Char('k') => dialog.scroll = dialog.scroll.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => dialog.scroll = dialog.scroll.saturating_add(1),
            KeyCode::Enter => return self.dialog.take()?.action.map(Effect::Perform),
            KeyCode::Esc | KeyCode::Char('q') => self.dialog = None,
            _ => {}
        }
        None
    }

    fn handle_search_key(&mut self, key: KeyCode) -> Option<Effect> {
        match key {
            KeyCode::Char(character) => self.search.as_mut()?.push(character),
            KeyCode::Backspace => drop(self.search.as_mut()?.pop()),
            KeyCode::Enter => return Some(self.page.as_ref()?.browse(self.search.take()?, None)),
            KeyCode::Esc => self.search = None,
            _ => {}
        }
        None
    }

    /// Shows the result of an action that [`handle_key`](Self::handle_key) returned earlier.
    pub(super) fn handle_outcome(&mut self, action: Action, outcome: Result<Outcome>) {
        match (action, outcome) {
            (_, Err(error)) => self.notice = Some(Tone::Bad.cell(format!("Error: {error}"))),
            (_, Ok(Outcome::Receipt { message })) => self.notice = Some(Tone::Good.cell(message)),
            (_, Ok(Outcome::History { table })) => self.show("History", &table, None),
            (
                _,
                Ok(Outcome::Invitation {
                    invitation,
                    message,
                }),
            ) => {
                let lines = vec![message, String::new(), invitation];
                self.open_dialog("Invitation", lines, None);
            }
            (Action::Propose { change, reason, .. }, Ok(Outcome::Warnings { warnings })) => {
                let seen = warnings.clone();
                let action = Action::Propose {
                    change,
                    reason,
                    seen,
                };
                self.open_dialog("Propose it despite this?", warnings, Some(action));
            }
            (
                Action::Browse {
                    namespace,
                    kind,
                    prefix,
                    ..
                },
                Ok(Outcome::Page { table, keys, next }),
            ) if self.tab == Tab::Data => {
                self.page = Some(Page {
                    namespace,
                    kind,
                    prefix,
                    table,
                    keys,
                    next,
                });
                self.selection = TableState::default();
            }
            (_, Ok(Outcome::Page { .. } | Outcome::Value { .. } | Outcome::Warnings { .. })) => {}
        }
    }

    fn show(&mut self, title: &str, table: &Table, action: Option<Action>) {
        self.open_dialog(title, lines(table), action);
    }

    fn open_dialog(&mut self, title: &str, lines: Vec<String>, action: Option<Action>) {
        self.dialog = Some(Dialog {
            title: title.into(),
            lines,
            scroll: 0,
            action,
        });
    }

    /// Returns the list that the current tab shows.
    fn table<'a>(&'a self, snapshot: &'a Snapshot) -> &'a Table {
        match self.tab {
            Tab::Members => &snapshot.members,
            Tab::Proposals => &snapshot.proposals,
            Tab::Peers => &snapshot.peers,
            Tab::Data => self
                .page
                .as_ref()
                .map_or(&snapshot.namespaces, |page| &page.table),
            Tab::Invitations => &snapshot.invitations,
            Tab::Requests => &snapshot.requests,
            Tab::Events => &snapshot.events,
        }
    }
}

fn lines(table: &Table) -> Vec<String> {
    let text = anstream::adapter::strip_str(&table.to_string()).to_string();
    text.lines().map(String::from).collect()
}

/// Returns one row of `table` as a list of properties.
fn single_row(table: &Table, row: usize) -> Option<Table> {
    let titles = table.header.iter().copied().chain(std::iter::repeat(""));
    Some(Table::properties(
        titles.zip(table.rows.get(row)?.iter().cloned()),
    ))
}

#[cfg(test)]
mod tests;
