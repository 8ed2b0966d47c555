// Calls the application's function `token`.

import { messageOf } from "./error.js";
import { checkText } from "./json.js";
import type { OpenOptions } from "./types.js";

/** Gives `undefined` if the function fails, as it may while the identity provider is unreachable. */
export async function askForToken({ token }: OpenOptions): Promise<string | undefined> {
  try {
    const given = (await token?.()) ?? undefined;
    if (given !== undefined) checkText(given, "its result");
    return given;
  } catch (error) {
    console.warn(`skerry: the function token has failed: ${messageOf(error)}`);
    return undefined;
  }
}
