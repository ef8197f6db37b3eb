//! Formats lines and tables for a terminal. All text is made printable, so event data cannot inject escape sequences.

use relaybus::admin::words::printable;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::suggestions;

/// The width to which a free-text column can shrink on a narrow terminal.
const NARROWEST: usize = 12;
/// The maximum width of a free-text column.
const WIDEST: usize = 100;
const GAP: &str = "  ";

/// The style of a line. The text must also be understandable without its style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Heading,
    Trouble,
    Command,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Text(Vec<(Tone, String)>);

impl Text {
    pub(super) fn of(line: impl AsRef<str>) -> Self {
        let mut text = Self::default();
        text.line(line);
        text
    }

    pub(super) fn line(&mut self, line: impl AsRef<str>) -> &mut Self {
        self.toned(Tone::Plain, line)
    }

    pub(super) fn toned(&mut self, tone: Tone, line: impl AsRef<str>) -> &mut Self {
        let mut line: String = printable(line.as_ref());
        if tone == Tone::Command {
            line = suggestions::command(&line);
        }
        self.0.push((tone, line.trim_end().to_owned()));
        self
    }

    pub(super) fn heading(&mut self, line: &str) -> &mut Self {
        self.line("").toned(Tone::Heading, line)
    }

    pub(super) fn append(&mut self, mut other: Self) -> &mut Self {
        self.0.append(&mut other.0);
        self
    }

    pub(super) fn lines(&self) -> &[(Tone, String)] {
        &self.0
    }
}

/// A column with its title.
#[derive(Clone, Copy)]
pub(super) enum Column {
    /// An identifier that users may copy into a command, so it is never truncated.
    Name(&'static str),
    Number(&'static str),
    Prose(&'static str),
}

/// Formats a table with a header, or returns `empty` if there are no rows. To fit `width`, it first truncates the
/// free-text columns and then drops columns from the right.
pub(super) fn table<const N: usize>(
    columns: [Column; N],
    rows: impl Iterator<Item = [String; N]>,
    width: usize,
    empty: &str,
) -> Text {
    let titles = columns.map(
        |(Column::Name(title) | Column::Number(title) | Column::Prose(title))| title.to_owned(),
    );
    let rows: Vec<_> = [titles]
        .into_iter()
        .chain(rows.map(|row| row.map(|cell| printable(&cell))))
        .collect();
    if rows.len() == 1 {
        return Text::of(empty);
    }
    let widths = fit(columns, &rows, width);
    let mut text = Text::default();
    for (number, row) in rows.iter().enumerate() {
        let cells = row
            .iter()
            .zip(&widths)
            .zip(columns)
            .map(|((cell, &width), column)| {
                let cell = cut(cell, width);
                let room = " ".repeat(width.saturating_sub(cell.width()));
                if matches!(column, Column::Number(_)) {
                    room + &cell
                } else {
                    cell + &room
                }
            });
        text.toned(
            if number == 0 {
                Tone::Heading
            } else {
                Tone::Plain
            },
            cells.collect::<Vec<_>>().join(GAP),
        );
    }
    text
}

fn fit<const N: usize>(columns: [Column; N], rows: &[[String; N]], width: usize) -> Vec<usize> {
    let natural = |place: usize| rows.iter().map(|row| row[place].width()).max().unwrap_or(0);
    let up_to = |place: usize, prose| match columns[place] {
        Column::Prose(_) => natural(place).min(prose),
        Column::Name(_) | Column::Number(_) => natural(place),
    };
    let taken = |widths: &[usize]| widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1);
    let mut widths: Vec<_> = (0..N).map(|place| up_to(place, NARROWEST)).collect();
    while widths.len() > 1 && taken(&widths) > width {
        widths.pop();
    }
    for place in 0..widths.len() {
        widths[place] +=
            (up_to(place, WIDEST) - widths[place]).min(width.saturating_sub(taken(&widths)));
    }
    widths
}

fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut taken = 0;
    let kept = text.chars().take_while(|character| {
        taken += character.width().unwrap_or(0);
        taken < width
    });
    kept.chain(['…']).collect()
}
