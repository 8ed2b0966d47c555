// A button for a write. It is disabled while the write runs, and shows its error.

import { useState } from "react";

export function Action({ label, run }: { label: string; run: () => Promise<unknown> }) {
  const [running, setRunning] = useState(false);
  const [failure, setFailure] = useState("");

  async function act() {
    setRunning(true);
    setFailure("");
    try {
      await run();
    } catch (error) {
      setFailure(error instanceof Error ? error.message : String(error));
    }
    setRunning(false);
  }

  return (
    <>
      <button className="action" disabled={running} onClick={() => void act()}>
        {label}
      </button>
      {failure && <p role="alert">{failure}</p>}
    </>
  );
}
