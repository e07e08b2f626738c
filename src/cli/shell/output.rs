//! Where results go: to stdout, or to the file or program of `.output` and `.once`.

use super::format::Mode;
use super::sanitize::Guarded;
use ferrolite_base::sys::user_file;
use rustix::io::ioctl_fionread;
use rustix::termios::{isatty, tcgetwinsize};
use std::fs::File;
use std::io::{self, BufWriter, Stdout, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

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

    /// Writes to a file or a program from now on; `None`: to stdout. Fails if the last one has not
    /// taken all of its results.
    pub fn redirect(&mut self, name: Option<&str>, is_once: bool) -> io::Result<()> {
        self.file.take().map_or(Ok(()), Redirect::close)?;
        let Some(name) = name.filter(|name| *name != "stdout") else { return Ok(()) };
        let commands_left = is_once.then_some(2);
        let mut target = Redirect { name: name.into(), file: None, program: None, commands_left };
        if !name.starts_with('|') {
            target.attempt(|_| Ok(()))?;
        }
        self.file = Some(target);
        Ok(())
    }

    pub fn is_redirected(&self) -> bool {
        self.file.is_some()
    }

    pub fn is_program(&self) -> bool {
        self.name().starts_with('|')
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
                return self.redirect(None, false);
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
    fn open(&mut self) -> io::Result<File> {
        let Some(command) = self.name.strip_prefix('|') else {
            // These two are words of sqlite3.
            return user_file::create(match &*self.name {
                "stderr" => "/dev/stderr",
                "off" => "/dev/null",
                name => name,
            });
        };
        let mut program = Command::new("sh").args(["-c", command]).stdin(Stdio::piped()).spawn()?;
        let input = program.stdin.take().map(OwnedFd::from).expect("it is piped");
        self.program = Some(program);
        Ok(File::from(input))
    }

    /// Only a program may stop reading early, because its exit status tells whether that is right.
    fn attempt<T>(&mut self, work: impl FnOnce(&mut dyn Write) -> io::Result<T>) -> io::Result<T> {
        let done = match &mut self.file {
            Some(file) => work(file),
            None => self.open().and_then(|file| {
                work(self.file.insert(BufWriter::with_capacity(BUFFER_BYTES, file)))
            }),
        };
        done.map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe if self.program.is_some() => error,
            kind if self.file.is_none() => io::Error::new(kind, format!("{}: {error}", self.name)),
            _ => io::Error::other(format!("{}: {error}", self.name)),
        })
    }

    /// Returns when the program has read all results or has ended, so that a script does not delete
    /// rows after an export that could not even begin.
    fn deliver(&mut self) -> io::Result<()> {
        self.attempt(|file| file.flush())?;
        let (Some(program), Some(pipe)) = (&mut self.program, &self.file) else { return Ok(()) };
        let mut pause = Duration::from_micros(50);
        while program.try_wait()?.is_none() && ioctl_fionread(pipe.get_ref())? > 0 {
            std::thread::sleep(pause);
            pause = Duration::from_millis(20).min(pause * 2);
        }
        program.try_wait()?.map_or(Ok(()), |status| self.check(status))
    }

    /// Waits for the program, which also runs if there were no results.
    fn close(mut self) -> io::Result<()> {
        let flushed = self.attempt(|file| file.flush());
        self.file = None;
        self.program.take().map_or(flushed, |mut program| self.check(program.wait()?))
    }

    fn check(&self, status: ExitStatus) -> io::Result<()> {
        let failure = || io::Error::other(format!("{} has failed with {status}", self.name));
        status.success().then_some(()).ok_or_else(failure)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.file {
            Some(target) => target.attempt(|file| file.write(bytes)),
            None => self.stdout.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(target) = self.file.as_mut().filter(|target| target.file.is_some()) {
            target.deliver()?;
        }
        self.stdout.flush()
    }
}
