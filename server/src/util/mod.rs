//! Small helpers for text and files, which depend on no other part of this crate.

#[cfg(test)]
pub(crate) mod generated_page;
pub mod manual;
pub mod password_file;
pub mod program;
pub(crate) mod redaction;
pub(crate) mod reloading;
#[cfg(test)]
pub(crate) mod scratch;
pub mod shell;
pub mod units;
