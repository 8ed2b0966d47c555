// A minimal identity provider on loopback: it publishes one key, and signs tokens with it.

import { generateKeyPairSync, sign } from "node:crypto";
import { listen } from "./site.js";
import { until } from "./wait.js";

/** Returns `{ issuer, tokenWith(claims, seconds) }`. `issuer` is the URL, and every path below it has the keys. */
export async function startProvider(owner, audience) {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const keys = [{ ...publicKey.export({ format: "jwk" }), kid: "only", alg: "EdDSA", use: "sig" }];
  const issuer = await listen(owner, (_, response) => {
    response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify({ keys }));
  });
  const tokenWith = (claims, seconds) => {
    const parts = [
      { alg: "EdDSA", kid: "only" },
      { iss: issuer, aud: audience, ...claims, exp: Math.ceil(Date.now() / 1000) + seconds },
    ];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return `${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`;
  };
  return { issuer, tokenWith };
}

/** Makes `core` trust a new issuer, whose users have the rights `may`. Returns `tokenFor(user, seconds)`. */
export async function startIssuer(owner, core, may) {
  const { issuer, tokenWith } = await startProvider(owner, "skerry");
  const tokenFor = (sub, seconds = 600) => tokenWith({ sub }, seconds);
  await core.must("PUT", "/v1/issuers/app", { issuer, audience: "skerry", jwks: `${issuer}/keys`, may });
  const headers = { authorization: `Bearer ${tokenFor("probe")}` };
  // The token gets 401 until the core has the keys. Then it is valid, but may not list the tokens.
  await until(async () => (await core.call("GET", "/v1/tokens", undefined, headers)).status, 403);
  return tokenFor;
}
