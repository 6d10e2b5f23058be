//! Lays out tables so that one long cell does not widen the other rows.
//!
//! On a terminal such a cell is abridged. In a pipe it overflows its column, because a script needs the whole value.

use std::io::{self, IsTerminal as _};

use unicode_bidi::{BidiClass, bidi_class};
use unicode_width::UnicodeWidthChar as _;

use super::escape::{LRM, printable};

/// Cells up to this width, such as UUIDs, are always aligned and whole.
const ORDINARY_WIDTH: usize = 40;
/// The most padding that wider cells may add to a row.
const PADDING_MAX: usize = 80;
/// The last column pads nothing, so it is abridged only to keep one cell from filling the screen.
const LAST_WIDTH_MAX: usize = 600;
const GAP: usize = 2;
const ABRIDGED_NOTE: &str = "(long values are abridged; a pipe or -o json shows them in full)\n";

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Pipe,
    /// Columns beyond `room` are left out.
    Terminal {
        room: usize,
    },
}

impl Target {
    fn stdout(room: usize) -> Self {
        if io::stdout().is_terminal() { Self::Terminal { room } } else { Self::Pipe }
    }
}

/// Aligned columns, two spaces apart.
pub fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    render(&cells(head, rows), Target::stdout(usize::MAX))
}

/// As [`table`], with the most important columns first: on a narrow terminal the last ones are left out.
pub fn listing<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    // Some terminals report a width of 0.
    let width = rustix::termios::tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_col));
    render(&cells(head, rows), Target::stdout(if width == 0 { usize::MAX } else { width }))
}

fn cells<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> Vec<Vec<String>> {
    let mut lines = vec![Vec::from(head.map(str::to_owned))];
    lines.extend(rows.into_iter().map(|row| Vec::from(row.map(|cell| printable(&cell)))));
    lines
}

/// `lines` starts with the header.
fn render(lines: &[Vec<String>], target: Target) -> String {
    let widths = column_widths(lines, target);
    let mut out = String::new();
    let mut is_abridged = false;
    for line in lines {
        let mut text = String::new();
        for (at, (cell, &width)) in line.iter().zip(&widths).enumerate() {
            let start = text.len();
            if target != Target::Pipe && width_of(cell) > width {
                text += &abridge(cell, width);
                is_abridged = true;
            } else {
                text += cell;
            }
            if at + 1 == widths.len() {
                break;
            }
            let padding = width.saturating_sub(width_of(&text[start..])) + GAP;
            text.push(' ');
            // Without the mark, the cells that follow a Hebrew or Arabic name would join its right-to-left run.
            if target != Target::Pipe && cell.chars().any(is_right_to_left) {
                text.push(LRM);
            }
            text.extend(std::iter::repeat_n(' ', padding - 1));
        }
        out += text.trim_end();
        out.push('\n');
    }
    if is_abridged {
        out += ABRIDGED_NOTE;
    }
    out
}

struct Column {
    width: usize,
    /// The width that even the row with the shortest cell needs.
    needed: usize,
    /// The width without the cells that exceed [`ORDINARY_WIDTH`].
    ordinary: usize,
}

impl Column {
    fn measure(lines: &[Vec<String>], at: usize) -> Self {
        let widths: Vec<usize> = lines.iter().map(|line| width_of(&line[at])).collect();
        let shortest = widths[1..].iter().copied().min().unwrap_or(0);
        Self {
            width: widths.iter().copied().max().unwrap_or(0),
            needed: shortest.min(PADDING_MAX).max(widths[0]),
            ordinary: widths.iter().copied().filter(|width| *width <= ORDINARY_WIDTH).max().unwrap_or(0),
        }
    }
}

/// The widths of the columns that are shown. Narrows the widest until the padding and the terminal allow the rest.
fn column_widths(lines: &[Vec<String>], target: Target) -> Vec<usize> {
    let room = match target {
        Target::Pipe => usize::MAX,
        Target::Terminal { room } => room.saturating_add(GAP),
    };
    let mut columns: Vec<Column> = (0..lines[0].len()).map(|at| Column::measure(lines, at)).collect();
    let Some(last) = columns.last_mut() else { return Vec::new() };
    last.width = last.width.min(LAST_WIDTH_MAX);
    last.needed = last.width;
    loop {
        let padding: usize = columns.iter().map(|column| column.width.saturating_sub(column.needed)).sum();
        let fits = columns.iter().map(|column| column.width + GAP).sum::<usize>() <= room;
        if fits && padding <= PADDING_MAX {
            break;
        }
        let candidates = columns.len() - usize::from(fits);
        let wide = columns[..candidates].iter_mut().filter(|column| column.width > ORDINARY_WIDTH);
        let Some(widest) = wide.max_by_key(|column| column.width) else { break };
        widest.width = if target == Target::Pipe { widest.ordinary } else { ORDINARY_WIDTH };
    }
    let ends = columns.iter().scan(0, |end, column| {
        *end += column.width + GAP;
        Some(*end)
    });
    let shown = ends.take_while(|end| *end <= room).count().max(1);
    columns[..shown].iter().map(|column| column.width).collect()
}

/// The sum over the characters, as terminals count.
fn width_of(text: &str) -> usize {
    text.chars().filter_map(|c| c.width()).sum()
}

/// Keeps both ends, since IDs and topics often differ only in their last characters.
fn abridge(cell: &str, width: usize) -> String {
    let tail_width = width / 3;
    let head: String = fitting(cell.chars(), width - tail_width - 1).into_iter().collect();
    let tail: String = fitting(cell.chars().rev(), tail_width).into_iter().rev().collect();
    format!("{head}…{tail}")
}

fn fitting(chars: impl Iterator<Item = char>, width: usize) -> Vec<char> {
    let ends = chars.scan(0, |end, c| {
        *end += c.width().unwrap_or(0);
        Some((c, *end))
    });
    ends.take_while(|(_, end)| *end <= width).map(|(c, _)| c).collect()
}

fn is_right_to_left(c: char) -> bool {
    !c.is_ascii() && matches!(bidi_class(c), BidiClass::R | BidiClass::AL | BidiClass::AN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMINAL: Target = Target::Terminal { room: usize::MAX };

    fn shown(rows: &[[&str; 3]], target: Target) -> String {
        render(&cells(["A", "BB", "C"], rows.iter().map(|row| row.map(str::to_owned))), target)
    }

    #[test]
    fn columns_line_up_and_cells_stay_on_their_line() {
        let text = shown(&[["a\u{1b}[2J", "ü", "z"], ["泵站", "", "x"]], Target::Pipe);
        assert_eq!(text, "A           BB  C\na\\u{1b}[2J  ü   z\n泵站        -   x\n");
    }

    #[test]
    fn the_last_columns_are_left_out_first() {
        let within = |room| shown(&[["aa", "b", "c"]], Target::Terminal { room });
        assert_eq!(within(9), "A   BB  C\naa  b   c\n");
        assert_eq!(within(8), "A   BB\naa  b\n");
        assert_eq!(within(1), "A\naa\n");
    }

    #[test]
    fn long_cells_add_bounded_padding_and_are_whole_in_a_pipe() {
        for unit in ["x", "泵", "\u{202e}", "\u{301}"] {
            for length in [10, 41, 60, 81, 250, 1_000] {
                let long = unit.repeat(length);
                let long = long.as_str();
                let rows = [["a", "b", "c"], [long, "b", "c"], ["a", long, long]];
                let piped = shown(&rows, Target::Pipe);
                assert_eq!(piped.split_whitespace().filter(|cell| *cell == printable(long)).count(), 3);
                for text in [piped, shown(&rows, TERMINAL)] {
                    let ordinary = text.lines().nth(1).expect("a row");
                    assert!(ordinary.len() <= "a  b   c".len() + PADDING_MAX, "{unit:?} {length}");
                }
            }
        }
    }

    #[test]
    fn a_moderately_long_cell_stays_aligned() {
        let topic = "t".repeat(70);
        for target in [Target::Pipe, TERMINAL] {
            let text = shown(&[["a", "b", "c"], [topic.as_str(), "b", "c"]], target);
            assert!(text.lines().all(|line| line.len() == 77), "{text}");
        }
    }

    #[test]
    fn a_terminal_abridges_a_long_cell_instead_of_leaving_out_columns() {
        let id = format!("{}-7", "泵".repeat(38));
        let text = shown(&[[id.as_str(), "b", "c"]], Target::Terminal { room: 80 });
        assert!(text.ends_with(&format!("…{}-7   b   c\n{ABRIDGED_NOTE}", "泵".repeat(5))), "{text}");
    }

    #[test]
    fn a_right_to_left_name_is_closed_only_on_a_terminal() {
        let rows = [["שלום", "1", "2"]];
        assert_eq!(crate::out::escape::lines(&shown(&rows, TERMINAL)), "A     BB  C\nשלום \u{200e} 1   2\n");
        assert_eq!(shown(&rows, Target::Pipe), "A     BB  C\nשלום  1   2\n");
    }
}
