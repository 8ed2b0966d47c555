// Packs stand-in programs, installs the archives offline in a temporary project, and runs them there.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

const VERSION = "1.2.3";
const PLATFORM = `@skerry/linux-${process.arch}`;
const ARCHIVES = [`skerry-${VERSION}.tgz`, `skerry-linux-${process.arch}-${VERSION}.tgz`];
const LICENCES = ["LICENSE-APACHE", "LICENSE-MIT", "LICENSE-musl", "THIRD-PARTY-LICENSES"];
const PATIENCE = { timeout: 30_000 };

// Like the real programs, `dev` needs time to stop and ignores further signals. After a minute it ends by itself.
const STAND_IN = `#!/bin/sh
case $1 in
dev)
    stop() { trap '' INT TERM; sleep 0.3; echo "stopped by $1"; exit 0; }
    trap 'stop INT' INT; trap 'stop TERM' TERM; trap 'echo reloaded' HUP
    echo ready
    for _ in $(seq 600); do sleep 0.1; done ;;
die) ulimit -c 0; kill -"$2" $$ ;;
read) cat "$2" ;;
beside) ls "$(dirname "$0")" ;;
*) printf '[%s]' "$(basename "$0")" "$@"; cat; echo complaint >&2; exit 7 ;;
esac
`;

const root = fs.mkdtempSync(join(tmpdir(), "skerry-npm-test-"));
after(() => fs.rmSync(root, { recursive: true, force: true }));
const env = {
  ...process.env,
  npm_config_cache: join(root, "cache"),
  npm_config_offline: "true",
  npm_config_yes: "false",
};
const run = (cwd, command, input) =>
  spawnSync(command[0], command.slice(1), { cwd, env, input, encoding: "utf8", ...PATIENCE });
const pack = (...command) => run(root, [process.execPath, join(import.meta.dirname, "pack.js"), ...command]);

function write(path, text) {
  fs.mkdirSync(dirname(path), { recursive: true });
  fs.writeFileSync(path, text);
}

function writeRelease(name) {
  for (const program of ["skerry", "skerry-edge"]) write(join(root, name, "bin", program), STAND_IN);
  for (const file of [...LICENCES, "CHANGELOG.md"]) write(join(root, name, "share/doc/skerry", file), file);
  return name;
}

function install(name, archives, ...options) {
  const folder = join(root, name);
  write(join(folder, "package.json"), JSON.stringify({ scripts: { db: "skerry" } }));
  const { status, stderr } = run(folder, [
    "npm",
    "install",
    "--no-audit",
    ...options,
    ...archives.map((it) => `../out/${it}`),
  ]);
  assert.equal(status, 0, stderr);
  return folder;
}

const packed = pack(writeRelease("release"), VERSION, "out");
assert.equal(packed.status, 0, packed.stderr);
const project = install("project", ARCHIVES);
const LAUNCHER = join(project, "node_modules/.bin/skerry");

/** Starts `dev` in a process group of its own. `closed` resolves when no process holds its output any longer. */
async function startDev(t, ...command) {
  const child = spawn(command[0], [...command.slice(1), "dev"], {
    cwd: project,
    env,
    detached: true,
    stdio: ["ignore", "pipe", "ignore"],
  });
  const dev = { child, output: "", closed: once(child, "close") };
  child.stdout.on("data", (text) => (dev.output += text));
  t.after(() => child.stdout.closed || process.kill(-child.pid, "SIGKILL"));
  dev.printed = async (line) => {
    while (!dev.output.includes(line)) await sleep(20, undefined, { signal: t.signal });
  };
  await dev.printed("ready");
  return dev;
}

test("the packages have their licences and a README, exact dependencies, and no scripts", () => {
  const files = (name) => fs.readdirSync(join(project, "node_modules", name)).sort();
  const manifest = (name) => JSON.parse(fs.readFileSync(join(project, "node_modules", name, "package.json")));
  assert.deepEqual(fs.readdirSync(join(root, "out")).sort(), ARCHIVES);
  assert.deepEqual(files("skerry"), ["LICENSE-APACHE", "LICENSE-MIT", "README.md", "bin", "launch.js", "package.json"]);
  assert.deepEqual(files(PLATFORM), [...LICENCES, "README.md", "bin", "package.json"].sort());
  const [launcher, platform] = [manifest("skerry"), manifest(PLATFORM)];
  assert.deepEqual(launcher.optionalDependencies, { "@skerry/linux-x64": VERSION, "@skerry/linux-arm64": VERSION });
  assert.deepEqual(
    [platform.os, platform.cpu, platform.publishConfig],
    [["linux"], [process.arch], { access: "public" }],
  );
  assert.deepEqual([launcher.scripts, platform.scripts], [undefined, undefined]);
});

for (const program of ["skerry", "skerry-edge"]) {
  test(`npx ${program} passes on arguments, input, both outputs and the exit code`, () => {
    const { status, stdout, stderr } = run(
      project,
      ["npx", program, "put", "two words", "", "$HOME", "--help"],
      "input",
    );
    assert.deepEqual([status, stdout], [7, `[${program}][put][two words][][$HOME][--help]input`]);
    assert.match(stderr, /complaint/);
  });
}

test("the programs are side by side", () => {
  assert.equal(run(project, [LAUNCHER, "beside"]).stdout, "skerry\nskerry-edge\n");
});

test("the launcher dies of the signal that kills the program", () => {
  for (const signal of ["INT", "TERM", "HUP", "KILL", "ABRT", "PIPE", "USR1"]) {
    assert.equal(run(project, [LAUNCHER, "die", signal]).signal, `SIG${signal}`);
  }
});

for (const signal of ["INT", "TERM"]) {
  test(
    `the launcher forwards SIGHUP and SIG${signal}, and waits until the program has stopped`,
    PATIENCE,
    async (t) => {
      const dev = await startDev(t, LAUNCHER);
      dev.child.kill("SIGHUP");
      await dev.printed("reloaded");
      dev.child.kill(`SIG${signal}`);
      assert.deepEqual([await dev.closed, dev.output], [[0, null], `ready\nreloaded\nstopped by ${signal}\n`]);
    },
  );
}

// A terminal sends Ctrl-C to the process group.
for (const [name, command] of [
  ["the launcher", [LAUNCHER]],
  ["npx", ["npx", "skerry"]],
]) {
  test(`Ctrl-C stops the program below ${name} once and in order`, PATIENCE, async (t) => {
    const dev = await startDev(t, ...command);
    process.kill(-dev.child.pid, "SIGINT");
    await dev.closed;
    assert.equal(dev.output, "ready\nstopped by INT\n");
  });
}

for (const [name, command, signal] of [
  ["the launcher", [LAUNCHER], "SIGKILL"],
  ["npx", ["npx", "skerry"], "SIGTERM"],
  ["npx", ["npx", "skerry"], "SIGKILL"],
  ["npm run", ["npm", "run", "--silent", "db", "--"], "SIGTERM"],
]) {
  test(`${signal} for ${name} leaves no orphan`, PATIENCE, async (t) => {
    const dev = await startDev(t, ...command);
    // The program can be ready before the launcher has returned from starting it. A forwarded signal shows that it has.
    const greeting = command[0] === LAUNCHER ? "reloaded\n" : "";
    if (greeting) dev.child.kill("SIGHUP");
    await dev.printed(greeting);
    dev.child.kill(signal);
    await dev.closed;
    assert.equal(dev.output, `ready\n${greeting}stopped by TERM\n`);
  });
}

test("on another platform the launcher names the supported ones", () => {
  const pretend = 'data:text/javascript,Object.defineProperty(process, "platform", { value: "darwin" })';
  const { status, stderr } = run(project, [process.execPath, "--import", pretend, LAUNCHER]);
  assert.equal(status, 1);
  assert.match(stderr, /^skerry: .* linux-x64 and linux-arm64, but not for darwin-/);
});

test("without optional dependencies the launcher says how to install the program", () => {
  const { status, stderr } = run(install("omitted", [ARCHIVES[0]], "--omit=optional"), ["npx", "skerry", "dev"]);
  assert.equal(status, 1);
  assert.ok(stderr.includes(`--include=optional, or run: npm install --save-optional ${PLATFORM}@${VERSION}`), stderr);
});

test("the launcher refuses a program of another version", () => {
  const folder = install("stale", ARCHIVES);
  write(join(folder, "node_modules", PLATFORM, "package.json"), JSON.stringify({ name: PLATFORM, version: "1.2.2" }));
  const { status, stderr } = run(folder, ["node_modules/.bin/skerry"]);
  assert.deepEqual([status, stderr.includes(`${PLATFORM} has 1.2.2`)], [1, true], stderr);
});

test("the program can read a file descriptor that an argument names", () => {
  const script = '"$0" read /dev/fd/3 3< <(echo low) && "$0" read <(echo high)';
  assert.equal(run(project, ["bash", "-c", script, LAUNCHER]).stdout, "low\nhigh\n");
});

test("the launcher reports a program that cannot start", () => {
  const folder = install("damaged", ARCHIVES);
  fs.chmodSync(join(folder, "node_modules", PLATFORM, "bin/skerry"), 0o644);
  const { status, stderr } = run(folder, ["node_modules/.bin/skerry"]);
  assert.equal(status, 1);
  assert.match(stderr, /^skerry: cannot run .*EACCES\nRun chmod/);
});

test("packing names a missing file or a wrong argument, and writes nothing", () => {
  const refuses = (message, ...command) => {
    const { status, stderr } = pack(...command, "nothing");
    assert.deepEqual(
      [status, stderr.includes(message), fs.existsSync(join(root, "nothing"))],
      [1, true, false],
      stderr,
    );
  };
  for (const file of ["bin/skerry-edge", "share/doc/skerry/LICENSE-MIT", "share/doc/skerry/THIRD-PARTY-LICENSES"]) {
    fs.rmSync(join(root, writeRelease("incomplete"), file));
    refuses(`missing incomplete/${file}`, "incomplete", VERSION);
  }
  refuses("v1.2.3 is not a version", "release", "v1.2.3");
  refuses("expected FOLDER VERSION OUT", "release");
});
