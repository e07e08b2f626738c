//! `ferrolite undo` on generated and unusual histories.

mod derived;
mod history;
mod indexes;
mod oracle;
mod search;
mod seeded;
