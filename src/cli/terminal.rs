//! Output of commands that keep running.

use std::io::Write;

/// Of a terminal that does not report its width.
const WIDTH: usize = 80;

/// A text at the end of a terminal that the next one replaces.
#[derive(Default)]
pub struct LiveText {
    rows: usize,
}

impl LiveText {
    /// No line of `text` may be longer than [`width`].
    pub fn replace(&mut self, text: &str) {
        match std::mem::replace(&mut self.rows, text.lines().count()) {
            0 => print_line(text),
            // Up to where the last text began, and clear from there.
            rows => print_line(&format!("\x1b[{rows}A\x1b[J{text}")),
        }
    }
}

/// Of the terminal, in characters.
pub fn width() -> usize {
    comfy_table::Table::new().width().filter(|width| *width > 0).map_or(WIDTH, usize::from).max(WIDTH / 2)
}

/// A reader that went away (`| head`) is no reason to fail.
pub fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// The text with every line broken after `width` characters.
pub fn wrap(text: &str, width: usize) -> String {
    let broken = |line: &str| {
        let characters: Vec<char> = line.chars().collect();
        characters.chunks(width).map(String::from_iter).collect::<Vec<_>>().join("\n")
    };
    text.lines().map(broken).collect::<Vec<_>>().join("\n")
}

/// Text of other users, members or servers, which must not control the terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
