// Turns a thrown value into the error of a call, which is either a refusal or a failure.

/** An error that begins like this tells Skerry that the plugin has failed. */
const FAILED = '\u0000failed:';

/** The errors that the language throws. They show a bug in the plugin. */
const UNEXPECTED = /^(Aggregate|Eval|Internal|Range|Reference|Syntax|Type|URI)Error$/;

/**
 * A plugin refuses by throwing an Error, an error of its own class, or a string. Anything else is a failure.
 * @param {unknown} thrown
 * @returns {string}
 */
export function sentence(thrown) {
  if (typeof thrown === 'string') return thrown;
  if (thrown instanceof Error && !UNEXPECTED.test(thrown.name)) {
    return thrown.name === 'Error' ? thrown.message : withPlace(thrown);
  }
  return FAILED + withPlace(thrown);
}

/**
 * Returns the kind and the message of an error, and its line in plugin.js.
 * @param {unknown} thrown
 * @returns {string}
 */
export function withPlace(thrown) {
  const place = thrown instanceof Error && /\bplugin\.js:\d+/.exec(thrown.stack ?? '');
  return place ? `${thrown} at ${place[0]}` : String(thrown);
}
