// The tests call the package through this object (support/app.js).

import { open } from "@skerry/edge";

globalThis.app = { open };
