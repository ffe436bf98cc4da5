use interbot::api::ProposalId;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use serde_json::json;

use super::*;
use crate::dashboard::snapshot::ProposalDetails;

fn proposal_id(number: u64) -> ProposalId {
    format!("{number}:{}", "ab".repeat(32)).parse().unwrap()
}

/// Returns a snapshot with the open proposal 2, the closed proposal 1, and one namespace.
fn snapshot() -> Snapshot {
    let details = |number, is_open| ProposalDetails {
        id: proposal_id(number),
        is_open,
        can_vote: is_open,
        own_vote: None,
        can_withdraw: false,
        table: Table::properties([("Change", format!("change {number}").into())]),
    };
    let rows =
        || ["first".to_owned(), "茶".repeat(40_000)].map(|text| vec!["key".into(), text.into()]);
    Snapshot {
        proposals: Table::new(&["#", "Change"], "", rows()),
        proposal_details: vec![details(2, true), details(1, false)],
        members: Table::new(&["Name", "Id"], "", rows()),
        namespace_details: serde_json::from_value(
            json!([{ "namespace": "facts", "kind": MergeKind::PerAuthor }]),
        )
        .unwrap(),
        ..Snapshot::default()
    }
}

fn render(screen: &mut Screen, snapshot: &Snapshot, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| screen.draw(frame, snapshot)).unwrap();
    terminal.backend().to_string()
}

/// Presses each key, with `\n` for Enter, and returns the effects.
fn press(screen: &mut Screen, snapshot: &Snapshot, keys: &str) -> Vec<Effect> {
    let code = |key| {
        if key == '\n' {
            KeyCode::Enter
        } else {
            KeyCode::Char(key)
        }
    };
    let handle = |key| {
        render(screen, snapshot, 80, 24);
        screen.handle_key(code(key), snapshot)
    };
    keys.chars().filter_map(handle).collect()
}

#[test]
fn vote_needs_confirmation_and_applies_to_the_proposal_shown() {
    let (mut screen, mut snapshot) = (Screen::default(), snapshot());
    assert_eq!(press(&mut screen, &snapshot, "2n"), []);
    snapshot.proposal_details[0].id = proposal_id(3);
    let shown = render(&mut screen, &snapshot, 80, 24);
    assert!(
        shown.contains("Vote no?") && shown.contains("change 2"),
        "{shown}"
    );
    let vote = Action::Vote {
        proposal: proposal_id(2),
        choice: Choice::No,
    };
    assert_eq!(press(&mut screen, &snapshot, "\n"), [Effect::Perform(vote)]);
}

#[test]
fn vote_on_closed_proposal_is_refused() {
    let (mut screen, snapshot) = (Screen::default(), snapshot());
    assert_eq!(press(&mut screen, &snapshot, "2jy"), []);
    assert!(render(&mut screen, &snapshot, 80, 24).contains("cannot vote"));
}

#[test]
fn invitation_is_revoked_after_a_confirmation() {
    let invitations = json!([
        { "id": "ab12", "role": "reader", "expires_at": 0, "includes_vote": true },
    ]);
    let (mut screen, mut snapshot) = (Screen::default(), snapshot());
    snapshot.invitation_details = serde_json::from_value(invitations).unwrap();
    snapshot.invitations = crate::output::views::invitations(&snapshot.invitation_details);
    assert_eq!(press(&mut screen, &snapshot, "5x"), []);
    assert!(render(&mut screen, &snapshot, 80, 24).contains("ab12"));
    let revoke = Action::Revoke {
        invitation: "ab12".into(),
    };
    assert_eq!(
        press(&mut screen, &snapshot, "\n"),
        [Effect::Perform(revoke)]
    );
}

#[test]
fn proposal_with_a_warning_needs_another_confirmation() {
    let (mut screen, snapshot) = (Screen::default(), snapshot());
    let propose = |seen| Action::Propose {
        change: Change::Amend { rules: Vec::new() },
        reason: String::new(),
        seen,
    };
    let warnings = vec!["The name is taken.".to_owned()];
    let outcome = Outcome::Warnings {
        warnings: warnings.clone(),
    };
    screen.handle_outcome(propose(Vec::new()), Ok(outcome));
    assert!(render(&mut screen, &snapshot, 80, 24).contains(&warnings[0]));
    assert_eq!(
        press(&mut screen, &snapshot, "\n"),
        [Effect::Perform(propose(warnings))]
    );
}

#[test]
fn data_tab_pages_searches_and_opens_history() {
    let (mut screen, snapshot) = (Screen::default(), snapshot());
    let (namespace, kind) = (|| "facts".to_owned(), MergeKind::PerAuthor);
    let browse = |prefix: &str, cursor| Action::Browse {
        namespace: namespace(),
        kind,
        prefix: prefix.into(),
        cursor,
    };
    assert_eq!(
        press(&mut screen, &snapshot, "4\n"),
        [Effect::Perform(browse("", None))]
    );
    let page = Outcome::Page {
        table: snapshot.members.clone(),
        keys: vec!["a".into(), "b".into()],
        next: Some("c".into()),
    };
    screen.handle_outcome(browse("", None), Ok(page));
    let history = Action::History {
        namespace: namespace(),
        kind,
        key: "b".into(),
    };
    let expected = [browse("", Some("c".into())), history, browse("q1", None)];
    assert_eq!(
        press(&mut screen, &snapshot, " j\n/q1\n"),
        expected.map(Effect::Perform)
    );
}

#[test]
fn text_that_does_not_fit_ends_with_an_ellipsis() {
    let (mut screen, snapshot) = (Screen::default(), snapshot());
    press(&mut screen, &snapshot, "2");
    let shown = render(&mut screen, &snapshot, 80, 24);
    assert!(
        shown.contains("茶…") && !shown.contains("first…"),
        "{shown}"
    );
}

#[test]
fn every_tab_renders_at_any_size() {
    for snapshot in [snapshot(), Snapshot::default()] {
        let mut screen = Screen::default();
        for key in "1\n\n2\n\n3\n4\n5\n6\n7d".chars() {
            press(&mut screen, &snapshot, &key.to_string());
            for (width, height) in [(1, 1), (7, 3), (20, 9)] {
                render(&mut screen, &snapshot, width, height);
            }
            assert!(render(&mut screen, &snapshot, 200, 60).contains("5 Invitations"));
        }
    }
}
