// The support that most tests need.

export * from "./chromium.js";
export * from "./core.js";
export * from "./scope.js";
export * from "./site.js";
export * from "./wait.js";
