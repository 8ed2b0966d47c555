//! The `skerry` command line, built for the tests.

use skerry_host::shard::format::Format;

/// Like the product, so that tests measure the same memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if std::env::var_os("SKERRY_NEXT_RELEASE").is_some() {
        Format::imitate_next_release();
        skerry_channel::message::imitate_next_release();
    }
    skerry_host::cli::main()
}
