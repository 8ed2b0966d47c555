// An identity provider for development. It asks for no password: everybody on this machine gets any user's token.

import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { PEOPLE } from "../people.js";

const TOKEN_SECONDS = 300;

/**
 * Answers `GET /keys` for the core, and `POST /token/SUB` for the page. Each start has a new key.
 * @param {string} issuer The URL at which this handler is served.
 * @returns {import("node:http").RequestListener}
 */
export function login(issuer) {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  const header = { alg: "EdDSA", kid: randomUUID() };
  const keys = [{ ...publicKey.export({ format: "jwk" }), ...header, use: "sig" }];

  return ({ method, url }, response) => {
    if (url === "/keys") return response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify({ keys }));
    const person = PEOPLE.find(({ sub }) => method === "POST" && url === `/token/${sub}`);
    if (!person) return response.writeHead(404).end();
    const claims = { ...person, iss: issuer, aud: "field-service", exp: Math.floor(Date.now() / 1000) + TOKEN_SECONDS };
    const signed = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
    return response.end(`${signed}.${sign(null, Buffer.from(signed), privateKey).toString("base64url")}`);
  };
}
