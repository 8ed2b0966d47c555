// Connects plugin.js to the world `resolver-with-rule`.
// Skerry writes this file again with each build, so your changes here would be lost.

export * from './resolver.js';
export * from './write-rule.js';
