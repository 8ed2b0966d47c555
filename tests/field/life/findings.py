"""The output of a run: what happened, and which checks failed."""

import threading
import time
import traceback

STARTED = time.monotonic()
# A fault that repeats must not flood the output.
FAILURES_SHOWN_MAX = 50

failures = []


def say(text):
    minutes, seconds = divmod(int(time.monotonic() - STARTED), 60)
    print(f"{minutes:3}:{seconds:02}  {text}\n", end="", flush=True)


def fail(text):
    """Records a failure. The run goes on, because later findings help to explain it."""
    failures.append(text)
    if len(failures) <= FAILURES_SHOWN_MAX:
        say(f"FAILED  {text}")


def check(fact, problems):
    """The fact holds if the list of problems is empty."""
    if problems:
        fail(f"{fact}: {'; '.join(map(str, problems[:5]))} ({len(problems)} in all)")
    else:
        say(f"held    {fact}")


def background(work, *arguments):
    """Runs `work` on a thread of its own. An exception there fails the run."""

    def guarded():
        try:
            work(*arguments)
        except Exception:
            fail(traceback.format_exc())

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread
