//! Rendering of the terminal dashboard.

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{self, Block, Borders, Paragraph, Row, Tabs, Wrap};
use unicode_truncate::UnicodeTruncateStr;

use super::{Screen, Snapshot, TABS, Tab};
use crate::doctor::Outcome;
use crate::output::{Cell, Table, Tone, escape};

/// The rows of the status that the header shows. The key `d` shows all.
const HEADER_ROWS: [&str; 4] = ["Membership", "Members", "Data", "Voting"];
const COLUMN_SPACING: u16 = 2;

impl Screen {
    pub(in super::super) fn draw(&mut self, frame: &mut Frame<'_>, snapshot: &Snapshot) {
        let mut header = header(snapshot);
        if self.dialog.is_some() {
            header.truncate(1);
        }
        let width = usize::from(frame.area().width).max(1);
        let heights = header.iter().map(|line| wrapped_height(line, width));
        let header_height = cells(heights.sum()).min(frame.area().height / 2);
        let footer_height = if self.notice.is_some() { 2 } else { 1 };
        let [top, tabs, body, bottom] = Layout::vertical([
            Constraint::Length(header_height + 1),
            Constraint::Length(1),
            Constraint::Fill(1),
            Constraint::Length(footer_height),
        ])
        .areas(frame.area());
        frame.render_widget(Paragraph::new(header).wrap(Wrap { trim: false }), top);
        let titles = TABS
            .iter()
            .zip(1..)
            .map(|(tab, number)| format!("{number} {tab:?}"));
        let tab_bar = Tabs::new(titles)
            .select(self.tab as usize)
            .divider("")
            .padding("", "  ");
        frame.render_widget(
            tab_bar.highlight_style(Style::new().bold().reversed()),
            tabs,
        );
        self.draw_body(frame, body, snapshot);
        frame.render_widget(
            Paragraph::new(self.footer()).wrap(Wrap { trim: true }),
            bottom,
        );
    }

    fn draw_body(&mut self, frame: &mut Frame<'_>, area: Rect, snapshot: &Snapshot) {
        // There are no side borders, so that wrapped text can be selected and copied.
        let block = Block::new()
            .borders(Borders::TOP)
            .border_style(Style::new().dim());
        if let Some(dialog) = &self.dialog {
            let lines: Vec<Line<'_>> = dialog.lines.iter().map(Line::raw).collect();
            let text = Paragraph::new(lines)
                .wrap(Wrap { trim: false })
                .scroll((dialog.scroll, 0));
            return frame.render_widget(
                text.block(block.title(format!("{} ", dialog.title).bold().not_dim())),
                area,
            );
        }
        let block = match &self.page {
            Some(page) => {
                block.title(escape(&format!("{}: {}* ", page.namespace, page.prefix)).not_dim())
            }
            None => block,
        };
        let table = self.table(snapshot);
        if table.rows.is_empty() {
            return frame.render_widget(Paragraph::new(table.placeholder.dim()).block(block), area);
        }
        let widths = fit_columns(table, area.width);
        let rows = table.rows.iter().map(|row| {
            Row::new(
                row.iter()
                    .zip(&widths)
                    .map(|(cell, width)| ellipsise(span(cell), *width)),
            )
        });
        let mut widget = widgets::Table::new(rows, widths.clone())
            .column_spacing(COLUMN_SPACING)
            .row_highlight_style(Style::new().reversed())
            .block(block);
        if !table.header.is_empty() {
            widget = widget.header(Row::new(table.header.iter().copied()).bold());
        }
        let last = table.rows.len() - 1;
        self.selection
            .select(Some(self.selection.selected().unwrap_or(0).min(last)));
        frame.render_stateful_widget(widget, area, &mut self.selection);
    }

    fn footer(&self) -> Line<'static> {
        if let Some(notice) = &self.notice {
            return span(notice).into();
        } else if let Some(prefix) = &self.search {
            return format!("Keys that start with: {}_", escape(prefix)).into();
        }
        let keys = match (&self.dialog, self.tab, &self.page) {
            (Some(dialog), ..) if dialog.action.is_some() => "Enter confirm   Esc cancel",
            (Some(_), ..) => "↑↓ scroll   Esc back",
            (_, Tab::Proposals, _) => "y/n vote   Enter details   ↑↓ select   ←→ tab   q quit",
            (_, Tab::Data, None) => "Enter open   ↑↓ select   ←→ tab   q quit",
            (_, Tab::Data, Some(page)) if page.next.is_some() => {
                "Space next page   Enter history   / search   Esc back   q quit"
            }
            (_, Tab::Data, Some(_)) => {
                "Space reload   Enter history   / search   Esc back   q quit"
            }
            (_, Tab::Invitations, _) => {
                "r/l/v invite a reader/learner/voter   x revoke   ←→ tab   q quit"
            }
            (_, Tab::Requests, _) => "Enter propose   ↑↓ select   ←→ tab   q quit",
            _ => "Enter details   ↑↓ select   ←→ tab   q quit",
        };
        keys.dim().into()
    }
}

fn header(snapshot: &Snapshot) -> Vec<Line<'static>> {
    let mut title = Line::from(snapshot.title.clone().bold());
    title.push_span("  d checks and status".dim());
    title.extend(
        snapshot
            .problem
            .iter()
            .flat_map(|problem| ["  ".into(), span(problem)]),
    );
    let properties = snapshot
        .status
        .rows
        .iter()
        .filter_map(|row| match &row[..] {
            [name, value] if HEADER_ROWS.contains(&&*name.text) => Some(Line::from(vec![
                format!("{:12}", name.text).dim(),
                span(value),
            ])),
            _ => None,
        });
    let failure = (snapshot.checks.first())
        .filter(|check| check.finding.outcome == Outcome::Failed)
        .map(|check| &check.finding);
    // A failed check takes the room of the properties, and explains them better.
    match failure {
        Some(finding) => {
            let advice = finding.advice.iter().map(|it| format!("-> {it}").into());
            let problem = [title, finding.message.clone().red().into()];
            problem.into_iter().chain(advice).collect()
        }
        None => std::iter::once(title).chain(properties).collect(),
    }
}

/// Returns the height of `line`, with one row to spare if it wraps, because that keeps words whole.
fn wrapped_height(line: &Line<'_>, width: usize) -> usize {
    line.width().div_ceil(width) + usize::from(line.width() > width)
}

/// Returns column widths that fit into `available` cells, by narrowing the widest columns first.
fn fit_columns(table: &Table, available: u16) -> Vec<u16> {
    let widths: Vec<u16> = table.widths().into_iter().map(cells).collect();
    let room = usize::from(
        available.saturating_sub(COLUMN_SPACING * cells(widths.len().saturating_sub(1))),
    );
    let fits = |limit: &u16| {
        widths
            .iter()
            .map(|width| usize::from(*width.min(limit)))
            .sum::<usize>()
            <= room
    };
    let limit = (0..=available).rev().find(fits).unwrap_or(0);
    widths.iter().map(|width| limit.min(*width)).collect()
}

/// Shortens `span` to `width` cells, and marks the omission.
fn ellipsise(span: Span<'static>, width: u16) -> Span<'static> {
    if span.width() <= width.into() {
        return span;
    }
    let (kept, _) = span
        .content
        .unicode_truncate(width.saturating_sub(1).into());
    Span::styled(format!("{kept}…"), span.style)
}

fn cells(count: usize) -> u16 {
    count.try_into().unwrap_or(u16::MAX)
}

fn span(cell: &Cell) -> Span<'static> {
    let span = Span::raw(cell.text.clone());
    match cell.tone {
        Tone::Normal => span,
        Tone::Muted => span.dim(),
        Tone::Good => span.green(),
        Tone::Warning => span.yellow(),
        Tone::Bad => span.red(),
    }
}
