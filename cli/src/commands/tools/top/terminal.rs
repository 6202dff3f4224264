//! The terminal of `top`: switches to raw mode and the alternate screen, draws lines, and switches back.

use std::io::{self, BufWriter, Stdout, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::{Attribute, Print, SetAttribute};
use crossterm::terminal::{
    self, Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen,
    LeaveAlternateScreen,
};
use crossterm::{execute, queue};
use unicode_width::UnicodeWidthChar;

/// Size of the output buffer. A usual screen fits, so that the terminal receives it in one write.
const BUFFER_BYTES: usize = 64 << 10;
/// Columns and rows of a terminal that reports no size, as those of `script` and `docker run -t` can.
const SIZE_DEFAULT: (u16, u16) = (80, 24);

/// Whether the terminal has to be restored. Restoring it twice would move the cursor back over a panic message.
static IS_IN_RAW_MODE: AtomicBool = AtomicBool::new(false);

/// One line of the screen.
#[derive(Default)]
pub struct ScreenLine {
    pub text: String,
    pub is_bold: bool,
}

impl ScreenLine {
    /// Cuts `text` to `width` columns. The caller has escaped control characters.
    pub fn new(text: &str, width: usize, is_bold: bool) -> ScreenLine {
        ScreenLine { text: pad_or_truncate(text, width).trim_end_matches(' ').to_owned(), is_bold }
    }
}

/// Cuts `text` or pads it with spaces, so that it takes exactly `width` columns.
pub fn pad_or_truncate(text: &str, width: usize) -> String {
    let mut fitted = String::new();
    let mut free_width = width;
    for char in text.chars() {
        let Some(rest) = free_width.checked_sub(char_width(char)) else { break };
        fitted.push(char);
        free_width = rest;
    }
    fitted + &" ".repeat(free_width)
}

fn char_width(char: char) -> usize {
    char.width().unwrap_or(0)
}

/// The terminal in raw mode. It is restored by [`Terminal::leave`], on drop, and before a panic is printed.
pub struct Terminal {
    out: BufWriter<Stdout>,
}

impl Terminal {
    pub fn enter() -> io::Result<Terminal> {
        // A message on the alternate screen disappears with that screen, so a panic has to leave it first.
        let print_panic = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // The panic is the more important error.
            let _ = restore();
            print_panic(panic);
        }));
        terminal::enable_raw_mode()?;
        IS_IN_RAW_MODE.store(true, Ordering::SeqCst);
        let mut screen = Terminal { out: BufWriter::with_capacity(BUFFER_BYTES, io::stdout()) };
        // Terminals disagree about the width of some characters. Without wrapping, this affects only one line.
        execute!(screen.out, EnterAlternateScreen, DisableLineWrap, Hide)?;
        Ok(screen)
    }

    /// Replaces the screen with the lines that `render` returns for the current width and height.
    pub fn draw(&mut self, render: impl FnOnce(usize, usize) -> Vec<ScreenLine>) -> io::Result<()> {
        let (width, height) = match terminal::size()? {
            (0, _) | (_, 0) => SIZE_DEFAULT,
            size => size,
        };
        let mut lines = render(width.into(), height.into()).into_iter();
        // Each line overwrites the previous one. Clearing the screen first would flicker.
        for row in 0..height {
            let ScreenLine { text, is_bold } = lines.next().unwrap_or_default();
            queue!(self.out, MoveTo(0, row))?;
            if is_bold {
                queue!(self.out, SetAttribute(Attribute::Bold))?;
            }
            queue!(self.out, Print(&text), SetAttribute(Attribute::Reset))?;
            // After a full line the cursor stays on the last character, and clearing would erase it.
            if text.chars().map(char_width).sum::<usize>() < usize::from(width) {
                queue!(self.out, Clear(ClearType::UntilNewLine))?;
            }
        }
        self.out.flush()
    }

    /// Restores the terminal. Unlike a drop, it returns the error.
    pub fn leave(self) -> io::Result<()> {
        restore()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Without `leave`, the caller is already returning another error.
        let _ = restore();
    }
}

fn restore() -> io::Result<()> {
    if !IS_IN_RAW_MODE.swap(false, Ordering::SeqCst) {
        return Ok(());
    }
    // Both steps run, even if the first fails.
    let raw_mode_result = terminal::disable_raw_mode();
    let screen_result = execute!(io::stdout(), EnableLineWrap, LeaveAlternateScreen, Show);
    raw_mode_result.and(screen_result)
}
