// Runs a program of the package for this platform, and ends as that program ends.

import { spawn } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";

/**
 * A terminal sends Ctrl-C to the whole process group, so the program then gets SIGINT twice. That is harmless: a program
 * that stops in order ignores the second signal. To keep SIGINT back would break `kill -INT`, which looks the same here.
 * @type {NodeJS.Signals[]}
 */
const FORWARDED = ["SIGINT", "SIGTERM", "SIGHUP"];
const PARENT_POLL_MS = 250;

/** @type {(program: string) => void} */
export function launch(program) {
  const path = find(program);
  for (const signal of FORWARDED) process.on(signal, () => child.kill(signal));
  // Both come first, because this process or its parent can end as soon as the program runs.
  const guard = startGuard();
  whenNpmEnds(program, () => child.kill("SIGTERM"));
  const child = spawn(path, process.argv.slice(2), { stdio: descriptors(process.argv) });
  child.on("error", ({ message }) => {
    const advice = message.includes("EACCES") ? "\nRun chmod +x on it, or install on a file system without noexec." : "";
    fail(program, `cannot run ${path}: ${message}${advice}`);
  });
  if (child.pid === undefined) return;
  guard.stdin?.write(`${child.pid}\n`);
  child.on("exit", (code, signal) => {
    guard.kill("SIGKILL");
    process.exitCode = code ?? 1;
    if (signal !== null) dieOf(signal);
  });
}

/** @type {(program: string) => string} */
function find(program) {
  const { version, optionalDependencies } = JSON.parse(readFileSync(`${import.meta.dirname}/package.json`, "utf8"));
  const platform = `${process.platform}-${process.arch}`;
  const name = `@skerry/${platform}`;
  if (!(name in optionalDependencies)) {
    const platforms = Object.keys(optionalDependencies).map((other) => other.replace("@skerry/", ""));
    fail(program, `npm has this program for ${platforms.join(" and ")}, but not for ${platform}. Run it in Linux.`);
  }
  const advice = `Install skerry again with --include=optional, or run: npm install --save-optional ${name}@${version}`;
  const require = createRequire(import.meta.url);
  try {
    const found = JSON.parse(readFileSync(require.resolve(`${name}/package.json`), "utf8")).version;
    if (found !== version) fail(program, `skerry has version ${version}, but ${name} has ${found}.\n${advice}`);
    return require.resolve(`${name}/bin/${program}`);
  } catch {
    return fail(program, `the optional dependency ${name}, which contains the program, is not installed.\n${advice}`);
  }
}

/**
 * The standard streams, and the file descriptors that the arguments name, as after `<(command)`. Node would close those.
 * @type {(words: string[]) => import("node:child_process").StdioOptions}
 */
function descriptors(words) {
  const named = words.flatMap((word) => /\/(?:dev|proc\/self)\/fd\/(\d{1,3})$/.exec(word)?.[1] ?? []).map(Number);
  const open = [0, 1, 2, ...named.filter((number) => existsSync(`/proc/self/fd/${number}`))];
  return Array.from({ length: Math.max(...open) + 1 }, (_, number) => (open.includes(number) ? number : "ignore"));
}

/**
 * Starts a shell that reads the id of the program, and stops it if this process is killed: its input then ends. It has its
 * own process group, so that it survives Ctrl-C.
 * @type {() => import("node:child_process").ChildProcess}
 */
function startGuard() {
  const guard = spawn("/bin/sh", ["-c", 'read id && { read _; kill "$id"; }'], {
    detached: true,
    stdio: ["pipe", "ignore", "ignore"],
  });
  // In an image without a shell, the program runs without a guard.
  guard.stdin?.on("error", () => undefined);
  return guard.on("error", () => undefined);
}

/**
 * npx and `npm run` start this process through a shell, and forward SIGTERM only to that shell. Debian's shell then ends alone.
 * If npm is killed, that shell stays, and gets another parent.
 * @type {(program: string, stop: () => void) => void}
 */
function whenNpmEnds(program, stop) {
  // A script of several commands may have started the program in the background.
  const script = process.env.npm_lifecycle_script?.replace(/["']/g, "") ?? "";
  if (script.split(" ")[0] !== program || /[&;\n]/.test(script)) return;
  const parent = process.ppid;
  const npm = parentOfShell(parent);
  const timer = setInterval(() => {
    const hasLostNpm = npm !== undefined && (parentOfShell(parent) ?? npm) !== npm;
    if (process.ppid === parent && !hasLostNpm) return;
    clearInterval(timer);
    stop();
  }, PARENT_POLL_MS).unref();
}

/**
 * The parent of a process that runs `sh -c`. Gives `undefined` for npm itself, whose parent may end while it runs, and without /proc.
 * @type {(id: number) => string | undefined}
 */
function parentOfShell(id) {
  try {
    const isShell = readFileSync(`/proc/${id}/cmdline`, "utf8").split("\0")[1] === "-c";
    return isShell ? /^PPid:\s*(\d+)/m.exec(readFileSync(`/proc/${id}/status`, "utf8"))?.[1] : undefined;
  } catch {
    return undefined;
  }
}

/** @type {(signal: NodeJS.Signals) => void} */
function dieOf(signal) {
  // Removing the last listener restores the default action, also for a signal that Node ignores or uses itself.
  if (signal !== "SIGKILL") process.on(signal, () => undefined).removeAllListeners(signal);
  process.kill(process.pid, signal);
}

/** @type {(program: string, message: string) => never} */
function fail(program, message) {
  console.error(`${program}: ${message}`);
  process.exit(1);
}
