//! The `skerry-edge` command line, built for the tests.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    if std::env::var_os("SKERRY_NEXT_RELEASE").is_some() {
        skerry_channel::message::imitate_next_release();
    }
    skerry_edge::cli::main()
}
