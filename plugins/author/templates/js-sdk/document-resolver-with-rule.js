// Connects plugin.js to the world `asking-resolver-with-rule`.
// Skerry writes this file again with each build, so your changes here would be lost.

export * from './document-resolver.js';
export * from './write-rule.js';
