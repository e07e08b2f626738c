//! Where results go: to stdout, or to the file or program of `.output` and `.once`.

use super::format::Mode;
use super::sanitize::Guarded;
use rustix::termios::{isatty, tcgetwinsize};
use std::fs::File;
use std::io::{self, BufWriter, Stdout, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};

const BUFFER_BYTES: usize = 64 * 1024;

pub struct Output {
    stdout: BufWriter<Stdout>,
    file: Option<Redirect>,
    is_terminal: bool,
    pub with_colours: bool,
}

struct Redirect {
    /// `|less` is a program that reads the results.
    name: String,
    /// `None`: the program has not begun.
    file: Option<BufWriter<File>>,
    program: Option<Child>,
    /// For `.once`: how many commands it lasts. The first of them is `.once` itself.
    commands_left: Option<u8>,
}

impl Output {
    pub fn new() -> Output {
        let is_terminal = isatty(io::stdout());
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        Output {
            stdout: BufWriter::with_capacity(BUFFER_BYTES, io::stdout()),
            file: None,
            is_terminal,
            with_colours: is_terminal && !is_set("NO_COLOR") && !is_dumb,
        }
    }

    /// The name of the file, or the program, or `stdout`.
    pub fn name(&self) -> &str {
        self.file.as_ref().map_or("stdout", |target| &target.name)
    }

    /// Writes to a file or a program from now on; `None`: to stdout. The last file gets nothing
    /// more, whatever has become of it.
    pub fn redirect(&mut self, name: Option<&str>, is_once: bool) -> io::Result<()> {
        self.close();
        let Some(name) = name else { return Ok(()) };
        let file = match name.starts_with('|') {
            true => None,
            false => Some(BufWriter::with_capacity(BUFFER_BYTES, File::create(name)?)),
        };
        let commands_left = is_once.then_some(2);
        self.file = Some(Redirect { name: name.to_owned(), file, program: None, commands_left });
        Ok(())
    }

    fn close(&mut self) {
        if let Some(Redirect { file, program, .. }) = self.file.take() {
            drop(file);
            // It may have the terminal, like `less`.
            let _ = program.map(|mut program| program.wait());
        }
    }

    pub fn is_redirected(&self) -> bool {
        self.file.is_some()
    }

    /// Whether the current command is the one that `.once` was for.
    pub fn ends_with_command(&self) -> bool {
        self.file.as_ref().is_some_and(|target| target.commands_left == Some(1))
    }

    /// Ends the output of a command.
    pub fn end_command(&mut self) -> io::Result<()> {
        self.flush()?;
        if let Some(Redirect { commands_left: Some(left), .. }) = &mut self.file {
            *left -= 1;
            if *left == 0 {
                self.close();
            }
        }
        Ok(())
    }

    /// Columns of the terminal; `None` if the results go elsewhere.
    pub fn width(&self) -> Option<usize> {
        if !self.is_screen() {
            return None;
        }
        let columns = tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_col));
        Some(if columns == 0 { 80 } else { columns })
    }

    /// Whether a person reads the results while they are printed.
    pub fn is_screen(&self) -> bool {
        self.is_terminal && self.file.is_none()
    }

    /// For text that comes from the database.
    pub fn guarded(&mut self) -> Guarded<'_> {
        Guarded { is_screen: self.is_screen(), out: self }
    }

    /// What the name of the file says about its content.
    pub fn mode_of_file(&self) -> Option<Mode> {
        let (_, ending) = self.file.as_ref()?.name.rsplit_once('.')?;
        Some(match ending.to_ascii_lowercase().as_str() {
            "csv" => Mode::Csv,
            "json" => Mode::Json,
            "md" => Mode::Markdown,
            "tsv" => Mode::Tsv,
            "sql" => Mode::Insert,
            _ => return None,
        })
    }
}

impl Redirect {
    /// A program begins with the first result, so that it does not disturb the prompt before.
    fn writer(&mut self) -> io::Result<&mut BufWriter<File>> {
        if self.file.is_none() {
            let command = self.name.trim_start_matches('|');
            let mut program =
                Command::new("sh").args(["-c", command]).stdin(Stdio::piped()).spawn()?;
            let input = program.stdin.take().map(OwnedFd::from).expect("it is piped");
            self.file = Some(BufWriter::with_capacity(BUFFER_BYTES, File::from(input)));
            self.program = Some(program);
        }
        Ok(self.file.as_mut().expect("it was opened"))
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.close();
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.file {
            Some(target) => target.writer()?.write(bytes),
            None => self.stdout.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.as_mut().and_then(|target| target.file.as_mut()) {
            file.flush()?;
        }
        self.stdout.flush()
    }
}
