// The tests call the package through this object (support/app.js).

import * as skerry from "@skerry/edge";

globalThis.app = { ...skerry };
