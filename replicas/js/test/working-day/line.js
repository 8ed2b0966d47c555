// The network of one device: a proxy in front of each core node. It can be cut, and it shows each response to the test.

import assert from "node:assert/strict";
import { request as httpRequest } from "node:http";
import { buffer } from "node:stream/consumers";
import { decompress } from "fzstd";
import { listen } from "../support/index.js";

export class Line {
  /** The URLs that the device uses for the core nodes. */
  urls = [];
  isCut = false;
  /** The number of responses with the status 401. */
  unauthenticated = 0;
  #open = new Set();
  #inspect;

  /** `inspect` gets the body of each response as a text, with frames of the sync protocol decompressed. */
  static async open(owner, nodeUrls, inspect) {
    const line = new Line();
    line.#inspect = inspect;
    for (const url of nodeUrls) {
      assert.equal(new URL(url).hostname, "127.0.0.1");
      line.urls.push(await listen(owner, (request, response) => line.#forward(new URL(url), request, response)));
    }
    return line;
  }

  /** Also breaks the requests in flight, so the core may have taken a push whose response is lost. */
  cut() {
    this.isCut = true;
    for (const response of this.#open) response.destroy();
  }

  mend() {
    this.isCut = false;
  }

  #forward({ hostname, port }, request, response) {
    if (this.isCut) return response.destroy();
    const { method, url: path, headers } = request;
    const upstream = httpRequest({ hostname, port, method, path, headers, agent: false }, async (answer) => {
      const body = await buffer(answer).catch(() => undefined);
      if (!body) return response.destroy();
      if (answer.statusCode === 401) this.unauthenticated++;
      // The rest of a broken frame cannot be decompressed, but this proxy has seen the whole frame before.
      const isFrame = answer.headers["content-type"] === "application/vnd.skerry.sync" && method !== "GET";
      this.#inspect(Buffer.from(isFrame ? decompress(body.subarray(1)) : body).toString("latin1"));
      response.writeHead(answer.statusCode, answer.headers).end(body);
    });
    upstream.on("error", () => response.destroy());
    this.#open.add(response);
    response.on("close", () => {
      this.#open.delete(response);
      upstream.destroy();
    });
    request.pipe(upstream);
  }
}
