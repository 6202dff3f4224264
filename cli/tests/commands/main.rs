//! Tests the command on folders: its sessions, its pages, damage, kills and the folders of released formats.

#[path = "../shell/mod.rs"]
mod shell;

// An "answer" is a completeness proof.
mod answers;
mod archive;
mod command;
mod completeness;
mod damage;
mod deployment;
mod errors;
mod frozen_manual;
mod golden;
mod kill;
mod months;
mod one_answer;
mod processes;
mod readme;
mod retention;
mod sessions;
mod signer;
mod sql;
mod subjects;
mod timestamp;
mod verdicts;
