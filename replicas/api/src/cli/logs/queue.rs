//! Passes lines to a thread that writes them, so that a full pipe blocks only this thread.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::limits::{LOG_FLUSH_TIMEOUT, LOG_QUEUE_BYTES_MAX};

#[derive(Default)]
pub(super) struct LogQueue {
    state: Mutex<State>,
    added: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines` and of the line that is being written.
    bytes: usize,
    /// Since the queue was last empty.
    dropped: u64,
}

impl LogQueue {
    /// Starts the thread, which runs until the process ends. It calls `report` with the number of dropped lines.
    pub(super) fn start(mut output: impl Write + Send + 'static, report: fn(u64)) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let of_thread = Arc::clone(&queue);
        std::thread::Builder::new().name("skerry-logs".to_owned()).spawn(move || {
            loop {
                of_thread.write_next(&mut output, report);
            }
        })?;
        Ok(queue)
    }

    /// Never waits for the output.
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes >= LOG_QUEUE_BYTES_MAX {
            state.dropped += 1;
        } else if !line.is_empty() {
            state.bytes += line.len();
            state.lines.push_back(line.to_vec());
            self.added.notify_one();
        }
    }

    /// Waits until all lines are written, but at most for [`LOG_FLUSH_TIMEOUT`].
    pub(super) fn await_written(&self) {
        self.written.wait_while_for(&mut self.state.lock(), |state| state.bytes > 0, LOG_FLUSH_TIMEOUT);
    }

    fn write_next(&self, output: &mut impl Write, report: fn(u64)) {
        let mut state = self.state.lock();
        self.added.wait_while(&mut state, |state| state.lines.is_empty());
        let line = state.lines.pop_front().expect("the wait has ended");
        let dropped = if state.lines.is_empty() { std::mem::take(&mut state.dropped) } else { 0 };
        drop(state);
        // If the output is closed, nobody can read an error either.
        let _ = output.write_all(&line);
        self.state.lock().bytes -= line.len();
        if dropped > 0 {
            report(dropped);
        }
        self.written.notify_all();
    }
}

/// tracing writes each event with one call.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn each_line_for_a_full_pipe_is_written_in_order_or_counted() {
        const LINES: u64 = 5_000;
        static DROPPED: AtomicU64 = AtomicU64::new(0);
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogQueue::start(writer, |lines| _ = DROPPED.fetch_add(lines, Ordering::Relaxed)).unwrap();
        (0..LINES).for_each(|number| queue.push(format!("{number:01023}\n").as_bytes()));
        queue.await_written();
        let dropped = queue.state.lock().dropped + DROPPED.load(Ordering::Relaxed);
        assert!(dropped > LINES / 2 && LINES - dropped >= LOG_QUEUE_BYTES_MAX as u64 / 1_024, "{dropped}");

        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let kept = lines.by_ref().take(usize::try_from(LINES - dropped).unwrap());
        assert!(kept.map(|line| line.parse::<u64>().unwrap()).is_sorted());
        queue.push(b"last\n");
        assert_eq!(lines.next().unwrap(), "last");
        assert_eq!(DROPPED.load(Ordering::Relaxed), dropped);
    }
}
