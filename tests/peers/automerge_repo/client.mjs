// A client of automerge-repo. It reads commands from standard input, one JSON array per line: [command, ...arguments].
// It answers each command with one line.
import { randomBytes } from "node:crypto"
import { createInterface } from "node:readline"
import { next as Automerge } from "@automerge/automerge"
import { Repo } from "@automerge/automerge-repo"
import { NodeFSStorageAdapter } from "@automerge/automerge-repo-storage-nodefs"
import WebSocket from "ws"
import { SkerryAdapter, discardCopy } from "./skerry.mjs"

const [url, folder] = process.argv.slice(2)
const RETRY_MS = 200
const FIND_MS = 20_000
const adapter = new SkerryAdapter(url, RETRY_MS)
const storage = folder ? new NodeFSStorageAdapter(folder) : undefined
const repo = new Repo({ network: [adapter], storage, enableRemoteHeadsGossiping: false })
const handles = new Map()
const heard = []
/** @type {string[]} */
const problems = []
/** @type {import("./skerry.mjs").Refusal[]} */
const refusals = []
adapter.on("problem", detail => problems.push(detail))
adapter.on("refused", refusal => refusals.push(refusal))
// `repo.find` fails if the first connection takes longer than a second.
const answered = new Promise(resolve => adapter.once("peer-candidate", resolve).once("problem", resolve))

/** Returns the object that contains the value at a path, and the value's key in it. */
function place(document, path) {
  return [path.slice(0, -1).reduce((object, step) => object[step], document), path.at(-1)]
}

const commands = {
  async find(url) {
    await answered
    const signal = AbortSignal.timeout(FIND_MS)
    const handle = await repo.find(url, { signal })
    handle.on("ephemeral-message", ({ message }) => heard.push(message))
    handles.set(url, handle)
    return handle.doc()
  },
  create(value) {
    const handle = repo.create(value)
    handles.set(handle.url, handle)
    return handle.url
  },
  read: url => handles.get(url).doc(),
  heads: url => Automerge.getHeads(handles.get(url).doc()).length,
  hashes: url => Automerge.getHeads(handles.get(url).doc()),
  set(url, path, value) {
    handles.get(url).change(document => {
      const [object, step] = place(document, path)
      object[step] = value
    })
    return null
  },
  splice(url, path, edits) {
    const handle = handles.get(url)
    for (const [at, remove, text] of edits) {
      handle.change(document => Automerge.splice(document, path, at, remove, text))
    }
    return null
  },
  /** Makes edits based on older heads. Returns the hash of the change. */
  splice_at(url, heads, path, edits) {
    const handle = handles.get(url)
    if (!Automerge.hasHeads(handle.doc(), heads)) throw new Error("not all of these heads have arrived yet")
    let made = heads
    handle.update(document => {
      // One change per edit: Automerge 3.5 makes mistakes with several edits of a text in one change at older heads.
      for (const [at, remove, text] of edits) {
        const { newDoc, newHeads } = Automerge.changeAt(document, made, document => {
          Automerge.splice(document, path, at, remove, text)
        })
        document = newDoc
        made = newHeads
      }
      return document
    })
    return made[0]
  },
  message(url, value) {
    handles.get(url).change(document => {
      document.message = value
    }, { message: value })
    return null
  },
  broadcast(url, value) {
    handles.get(url).broadcast(value)
    return null
  },
  heard: () => heard,
  problems: () => problems,
  refusals: () => refusals,
  /** @param {string} url */
  discard: url => discardCopy(repo, handles.get(url)),
  /** @param {string} query The query of later connections. */
  use_query(query) {
    adapter.url = url.split("?")[0] + query
  },
  /** @param {string} url @param {string} field @param {number} length Sets a field to that many random bytes. */
  fill(url, field, length) {
    return commands.set(url, [field], new Uint8Array(randomBytes(length)))
  },
  /** Tries to connect with these parameters and headers. Returns the HTTP status; 101 means success. */
  knock(parameters, headers) {
    return new Promise(resolve => {
      const socket = new WebSocket(url + parameters, { headers })
      socket.on("open", () => {
        socket.terminate()
        resolve(101)
      })
      socket.on("unexpected-response", (_, response) => resolve(response.statusCode))
      socket.on("error", () => {})
    })
  },
}

for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...given] = JSON.parse(line)
  try {
    console.log(JSON.stringify({ ok: (await commands[command](...given)) ?? null }))
  } catch (error) {
    console.log(JSON.stringify({ error: String(error) }))
  }
}
process.exit(0)
