// @skerry/edge needs no settings. This file only gives the service worker the list of built files.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";

const serviceWorker = {
  name: "service-worker",
  enforce: "post",
  generateBundle(_options, bundle) {
    const files = JSON.stringify(["/", ...Object.keys(bundle).map((name) => `/${name}`)]);
    // The name of each asset contains the hash of its content.
    const version = createHash("sha256").update(files).update(bundle["index.html"].source).digest("hex");
    const code = readFileSync(new URL("service-worker.js", import.meta.url), "utf8");
    const source = `const VERSION = "${version}", FILES = ${files};\n${code}`;
    this.emitFile({ type: "asset", fileName: "service-worker.js", source });
  },
};

export default { plugins: [serviceWorker] };
