// The state of the sync and of the storage, and the offline switch.

import { useLive } from "@skerry/edge/react";
import { edge, setOnline } from "./till";

export function Status() {
  const status = useLive(edge.status);
  if (!status) return null;
  const { online, connected, unsent, persistent, full, error } = status;
  return (
    <div id="status">
      {full && <span className="badge danger">storage is full</span>}
      <span className="badge">{persistent ? "storage is persistent" : "storage can be evicted"}</span>
      <span className={unsent > 0 ? "badge warning" : "badge good"}>
        {unsent > 0 ? `${unsent} unsent` : "all sent"}
      </span>
      <span className={online && connected ? "badge good" : "badge warning"} title={error ?? undefined}>
        {online && connected ? "connected" : "no connection"}
      </span>
      <label>
        <input type="checkbox" role="switch" checked={!online} onChange={() => setOnline(!online)} />
        Offline
      </label>
    </div>
  );
}
