use std::process::ExitCode;

use api::ManualFile;
use clap::Parser;
use cli::Cli;
use server::{Allocator, logging};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

static MANUAL: &[ManualFile] = include!(concat!(env!("OUT_DIR"), "/manual.rs"));

fn main() -> ExitCode {
    Allocator::configure();
    util::version::set_commit(env!("BUILD_COMMIT"));
    api::set_manual(MANUAL);
    logging::abort_on_panic();
    cli::run(Cli::try_parse().unwrap_or_else(|error| cli::redact_urls(error).exit())).into()
}
