//! A program in a pseudo-terminal: the test types keys, and reads what a person would see.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::poll;

const LIMIT: Duration = Duration::from_secs(90);

pub struct Terminal {
    keyboard: File,
    child: Child,
    /// Everything since the start.
    screen: Arc<Mutex<String>>,
    /// What the test has seen already.
    seen: usize,
}

impl Terminal {
    pub fn start(command: &mut Command, columns: u16) -> Terminal {
        let (mut master, mut slave) = (-1, -1);
        let size = libc::winsize { ws_row: 40, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the pointers are valid or null, as the function allows.
        let made = unsafe {
            libc::openpty(&mut master, &mut slave, std::ptr::null_mut(), std::ptr::null(), &size)
        };
        assert_eq!(made, 0, "there is no pseudo-terminal");
        // SAFETY: both were just opened, and nothing else owns them.
        let (master, slave) =
            unsafe { (OwnedFd::from_raw_fd(master), OwnedFd::from_raw_fd(slave)) };
        let side = || slave.try_clone().expect("a descriptor");
        command.stdin(side()).stdout(side()).stderr(side());
        // SAFETY: these functions may be called between fork and exec.
        unsafe {
            command.pre_exec(|| {
                // Tests that run as a job in the background inherit that it is ignored.
                libc::signal(libc::SIGINT, libc::SIG_DFL);
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        let child = command.spawn().expect("the program starts");
        drop(slave);
        let keyboard = File::from(master);
        let mut output = keyboard.try_clone().expect("a descriptor");
        let screen = Arc::new(Mutex::new(String::new()));
        let shared = Arc::clone(&screen);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            // Reading fails when the program has ended.
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                let text = String::from_utf8_lossy(&bytes[..count]).into_owned();
                shared.lock().expect("no panic").push_str(&text);
            }
        });
        Terminal { keyboard, child, screen, seen: 0 }
    }

    pub fn keys(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).expect("the terminal is open");
    }

    /// Waits for a text behind everything that was seen before. Gives what stands before it.
    pub fn see(&mut self, text: &str) -> String {
        let (screen, seen) = (Arc::clone(&self.screen), self.seen);
        let find = || {
            let all = screen.lock().expect("no panic");
            let at = all[seen..].find(text)?;
            Some((seen + at + text.len(), all[seen..seen + at].to_owned()))
        };
        let end = std::time::Instant::now() + LIMIT;
        loop {
            if let Some((seen, before)) = find() {
                self.seen = seen;
                return before;
            }
            let all = self.screen.lock().expect("no panic").clone();
            assert!(std::time::Instant::now() < end, "{text:?} is not on the screen:\n{all}");
            std::thread::sleep(crate::support::POLL_PAUSE);
        }
    }

    pub fn resize(&mut self, columns: u16) {
        let size = libc::winsize { ws_row: 40, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: the descriptor is open, and the structure is the one that the request wants.
        let done = unsafe { libc::ioctl(self.keyboard.as_raw_fd(), libc::TIOCSWINSZ, &size) };
        assert_eq!(done, 0);
    }

    /// Waits for the end of the program. Gives its exit status.
    pub fn end(mut self) -> Option<i32> {
        poll("the program ends", LIMIT, || self.child.try_wait().expect("a child")).code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
