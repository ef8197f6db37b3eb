//! Draws the screen of `relaybus top`. It needs at least 60 columns, and is readable without colour.

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::Style;
use ratatui::text::Line;
use ratatui::widgets::{HighlightSpacing, List, ListState, Paragraph, Wrap};
use relaybus::admin::words::time;
use relaybus::admin::{Figure, Need, NeedKind, Overview};

use super::reading::Reading;
use super::state::{Mode, State};
use crate::operate::output::has_colour;
use crate::operate::tables::sparkline;
use crate::operate::text::{Text, Tone};
use crate::operate::views;

/// The minimum width of the column with each problem's kind. The usual kinds fit, so the next column rarely shifts.
const MIN_KIND_WIDTH: usize = 9;

pub(super) fn screen(frame: &mut Frame<'_>, state: &State) {
    let head = head(state);
    let width = usize::from(frame.area().width.max(1));
    let height: usize = lines(&head)
        .iter()
        .map(|line| line.width().div_ceil(width))
        .sum();
    let parts = [
        Constraint::Length(height.min(9) as u16 + 1),
        Constraint::Fill(1),
        Constraint::Length(2),
    ];
    let [top, middle, bottom] = Layout::vertical(parts).areas(frame.area());
    frame.render_widget(wrapped(&head), top);
    match (&state.mode, &state.reading) {
        (Mode::Reading { text, scrolled, .. }, _) => {
            frame.render_widget(wrapped(text).scroll((*scrolled, 0)), middle)
        }
        (Mode::Confirming(plan) | Mode::GivingReason(plan, _), _) => {
            frame.render_widget(wrapped(&views::plan(plan)), middle);
        }
        (_, Some(reading)) => rows(frame, reading, state.chosen, middle),
        (_, None) => {}
    }
    frame.render_widget(wrapped(&foot(state)), bottom);
}

fn head(state: &State) -> Text {
    let mut text = Text::default();
    if let Some(error) = &state.error {
        text.toned(Tone::Trouble, format!("NOT LIVE: {error}"));
    }
    if let Some(Reading { overview, .. }) = &state.reading {
        text.toned(Tone::Heading, views::title(overview))
            .line(views::totals(overview))
            .line(last_hour(overview));
    }
    text
}

fn last_hour(
    Overview {
        figures, read_at, ..
    }: &Overview,
) -> String {
    let bars = |of: fn(&Figure) -> u64| {
        sparkline(
            &figures
                .points
                .iter()
                .map(|point| of(&point.total))
                .collect::<Vec<_>>(),
            3,
        )
    };
    let (handled, failed) = (bars(|all| all.handled), bars(|all| all.failed + all.dead));
    let started = figures
        .versions
        .last()
        .map(|mark| format!("{} started {}", mark.version, time(mark.at, *read_at)));
    format!(
        "{handled} handled  {failed} failed   {}",
        started.unwrap_or_default()
    )
}

fn rows(frame: &mut Frame<'_>, reading: &Reading, chosen: usize, area: Rect) {
    let needs = &reading.overview.needs;
    let mut text = Text::default();
    match needs.len() {
        0 => text.line(format!("{}.", reading.overview.all_clear())),
        count => text.toned(Tone::Heading, format!("NEEDS ATTENTION  {count}")),
    };
    let width: usize = needs
        .iter()
        .map(|need| need.kind.as_str().len())
        .fold(MIN_KIND_WIDTH, usize::max);
    for need in needs {
        text.toned(
            Tone::Trouble,
            format!("{:width$}  {}", need.kind.as_str(), need.headline),
        );
    }
    text.line("")
        .append(reading.table(usize::from(area.width).saturating_sub(1)));
    // Skip the lines that cannot be selected: the heading, and the blank line and header above the table.
    let line = chosen + if chosen < needs.len() { 1 } else { 3 };
    let list = List::new(lines(&text))
        .highlight_symbol("▸")
        .highlight_spacing(HighlightSpacing::Always)
        .highlight_style(Style::new().reversed());
    frame.render_stateful_widget(
        list,
        area,
        &mut ListState::default().with_selected(Some(line)),
    );
}

fn foot(state: &State) -> Text {
    let actions = state
        .actions()
        .map(|(letter, action)| format!("{letter} {}  ", action.verb().to_lowercase()));
    let actions: String = actions.collect();
    let mut text = Text::default();
    match &state.mode {
        Mode::Browsing => text
            .toned(Tone::Command, format!("{actions}w details  / find  ? help"))
            .line("1 handlers  2 deliveries  3 dead  4 keys  5 workers  q quit"),
        Mode::Reading { .. } => text.toned(Tone::Command, format!("{actions}j k scroll  esc back")),
        Mode::Waiting => text
            .line("Waiting for the store; ctrl-c quits")
            .line(backfill_progress(state).unwrap_or_default()),
        Mode::Finding(typed) => text.line(format!("Find: {typed}_")),
        Mode::Confirming(plan) => {
            text.toned(Tone::Heading, format!("{}? [y/N]", plan.action.verb()))
        }
        Mode::GivingReason(_, typed) => text.line(format!("Reason (enter confirms): {typed}_")),
    };
    text
}

/// Returns the progress of a running backfill. The overview lists a backfill as a pause without a suggested fix.
fn backfill_progress(state: &State) -> Option<&str> {
    let needs: &[Need] = &state.reading.as_ref()?.overview.needs;
    let paused: &Need = needs
        .iter()
        .find(|need| need.kind == NeedKind::Paused && need.remedy.is_none())?;
    Some(&paused.detail)
}

fn wrapped(text: &Text) -> Paragraph<'_> {
    Paragraph::new(lines(text)).wrap(Wrap { trim: false })
}

fn lines(text: &Text) -> Vec<Line<'_>> {
    let has_colour = has_colour();
    let style = |tone| match tone {
        Tone::Heading => Style::new().bold(),
        Tone::Trouble if has_colour => Style::new().yellow(),
        Tone::Command if has_colour => Style::new().cyan(),
        _ => Style::new(),
    };
    text.lines()
        .iter()
        .map(|(tone, line)| Line::styled(line, style(*tone)))
        .collect()
}
