// The server of PouchDB: one CouchDB with its default settings. SKERRY_COUCHDB names its start script, or it is on PATH.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile, realpath, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { defer, findProgram, freePort, temporaryFolder, until } from "../test/support/index.js";

/** Returns the URL of an empty database, which pages of `origin` can use without a password.
 * @type {(owner: import("../test/support/index.js").Scope, origin: string) => Promise<string>} */
export async function startCouchDb(owner, origin) {
  const named = process.env.SKERRY_COUCHDB ?? findProgram(["couchdb"]);
  assert.ok(named, "couchdb is not on PATH: install it, or set SKERRY_COUCHDB");
  const [script, home, port] = await Promise.all([realpath(named), temporaryFolder(owner), freePort()]);
  const defaults = join(script, "../../etc");
  const settings = [
    `[couchdb]\nsingle_node=true\ndefault_security=everyone\ndatabase_dir=${home}\nview_index_dir=${home}`,
    `[chttpd]\nbind_address=127.0.0.1\nport=${port}\nenable_cors=true`,
    `[cors]\norigins=${origin}\ncredentials=true`,
    "[admins]\nbench=bench\n",
  ];
  await writeFile(join(home, "local.ini"), settings.join("\n"));
  // Without a name, Erlang opens no port for other nodes.
  await writeFile(join(home, "vm.args"), (await readFile(join(defaults, "vm.args"), "utf8")).replace(/^-name.*/m, ""));
  const env = {
    ...process.env,
    HOME: home,
    COUCHDB_ARGS_FILE: join(home, "vm.args"),
    COUCHDB_INI_FILES: `${defaults}/default.ini ${home}/local.ini`,
  };
  const server = spawn(script, { env, stdio: "ignore" });
  defer(owner, () => server.kill() && once(server, "exit"));

  const url = `http://127.0.0.1:${port}/notes`;
  const creation = { method: "PUT", headers: { authorization: `Basic ${btoa("bench:bench")}` } };
  await until(async () => (await fetch(url, creation).catch(() => undefined))?.ok);
  return url;
}
