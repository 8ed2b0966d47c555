//! Makes mimalloc return freed memory to the system. With its defaults, a busy edge takes three times what it has allocated.

use std::path::Path;

use skerry_model::memory::MemoryBudget;

use crate::limits::{PURGE_AT_ONCE_BELOW_BYTES, PURGE_BLOCK_BYTES, PURGE_EVERY};

/// Without the last two, each thread keeps some MiB that other threads have freed.
const OPTIONS: [(&str, &str); 3] =
    [("MIMALLOC_PURGE_DELAY", "0"), ("MIMALLOC_PAGE_FULL_RETAIN", "0"), ("MIMALLOC_GENERIC_COLLECT", "1000")];

/// On a small budget, executes this program again in the same process, with an allocator that returns freed memory at once.
/// Safe Rust can set its options only in the environment of a new program. Call this before reading any file but `config`.
pub fn restart_if_small(budget: MemoryBudget, config: Option<&Path>) {
    let is_unset = OPTIONS.iter().all(|(name, _)| std::env::var_os(name).is_none());
    // A pipe cannot be read twice.
    let may_restart = is_unset && config.is_none_or(Path::is_file);
    if may_restart && budget.bytes() < PURGE_AT_ONCE_BELOW_BYTES {
        // After a failure, the server works as it is.
        #[cfg(target_os = "linux")]
        let _ = restart();
    }
}

/// Does not use `Command::exec`, which passes a program to the shell if it needs an emulator.
#[cfg(target_os = "linux")]
fn restart() -> Option<std::convert::Infallible> {
    use std::ffi::{CString, OsString};

    let text = |text: OsString| CString::new(text.into_encoded_bytes()).ok();
    // If the program was started through ld.so, that is the executable, and only this file has its arguments.
    let line = std::fs::read("/proc/self/cmdline").ok()?;
    let arguments = line.strip_suffix(&[0])?.split(|byte| *byte == 0);
    let arguments: Vec<CString> = arguments.filter_map(|argument| CString::new(argument).ok()).collect();
    let variables =
        std::env::vars_os().chain(OPTIONS.map(|(name, value)| (OsString::from(name), OsString::from(value))));
    let variables: Vec<CString> =
        variables.filter_map(|(name, value)| text(OsString::from_iter([name, OsString::from("="), value]))).collect();
    nix::unistd::execve(&text(std::env::current_exe().ok()?.into_os_string())?, &arguments, &variables).ok()
}

/// Call this within a tokio runtime.
pub(super) fn configure() {
    // One used byte keeps a whole huge page resident, which doubles the memory of a small server.
    #[cfg(target_os = "linux")]
    if let Err(error) = nix::sys::prctl::set_thp_disable(true) {
        tracing::debug!(%error, "transparent huge pages stay enabled");
    }
    tokio::spawn(purge());
}

/// A delayed purge happens only while a page is freed, so a quiet server would keep its peak. A large block is a page of
/// its own.
async fn purge() {
    loop {
        tokio::time::sleep(PURGE_EVERY).await;
        drop(std::hint::black_box(Vec::<u8>::with_capacity(PURGE_BLOCK_BYTES)));
    }
}
