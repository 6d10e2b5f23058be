//! The benchmark program; `scripts/bench` builds and runs it.

/// The allocator of a node, since this build runs one in its own process.
#[cfg(feature = "in-memory")]
#[global_allocator]
static ALLOCATOR: server::Allocator = server::Allocator;

fn main() -> std::process::ExitCode {
    rookery_bench::main()
}
