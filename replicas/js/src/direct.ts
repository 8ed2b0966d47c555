// The link of a client that has its database to itself: in Node, or in memory.

import type { Client } from "./client.js";
import { Supervisor, type Spawn } from "./supervisor.js";
import type { OpenOptions } from "./types.js";

/** `release` is called after the worker has ended. */
export function connectDirectly(
  client: Client,
  options: OpenOptions,
  spawn: Spawn,
  folder: string | undefined,
  release: () => Promise<void> | void,
): Supervisor {
  const supervisor = new Supervisor(spawn, options, folder, {
    serving: (service) => client.serve(service),
    replies: (replies) => client.receive(replies),
    failed: (cause) => void client.end(cause),
  });
  client.attach({
    send: (epoch, commands) => supervisor.post({ kind: "commands", epoch, client: "only", commands }),
    probe: () => client.ownerIsAlive(),
    close: async () => {
      await supervisor.stop();
      await supervisor.kill();
      await release();
    },
  });
  supervisor.start(undefined);
  return supervisor;
}
