// Runs an OpenID provider on loopback. Signs in one user for each algorithm, with the authorization code flow, and writes
// their tokens to the file in the first argument.
import { createHash, generateKeyPairSync, randomBytes } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import Provider from "oidc-provider";

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;
const client = { client_id: "notes", redirect_uri: `${issuer}/callback` };
const key = (...kind) => generateKeyPairSync(...kind).privateKey.export({ format: "jwk" });
const provider = new Provider(issuer, {
  clients: [{ client_id: client.client_id, redirect_uris: [client.redirect_uri], token_endpoint_auth_method: "none" }],
  jwks: { keys: [key("rsa", { modulusLength: 2048 }), key("ec", { namedCurve: "P-256" }), key("ed25519")] },
  features: {
    resourceIndicators: {
      getResourceServerInfo: (_, resource) => ({
        scope: "notes",
        audience: "skerry",
        accessTokenFormat: "jwt",
        jwt: { sign: { alg: resource.split(":").at(-1) } },
      }),
    },
  },
});
server.on("request", provider.callback());

async function signIn(login, algorithm) {
  const cookies = new Map();
  async function follow(url, form) {
    const headers = { cookie: [...cookies.values()].join("; ") };
    const post = form && { method: "POST", body: new URLSearchParams(form) };
    const response = await fetch(new URL(url, issuer), { redirect: "manual", headers, ...post });
    for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split("=")[0], cookie.split(";")[0]);
    return response.headers.get("location");
  }
  const verifier = randomBytes(32).toString("hex");
  const request = { ...client, resource: `urn:skerry:${algorithm}` };
  const query = new URLSearchParams({
    ...request,
    response_type: "code",
    scope: "openid notes",
    code_challenge: createHash("sha256").update(verifier).digest("base64url"),
    code_challenge_method: "S256",
  });
  let page = await follow(`/auth?${query}`);
  for (const form of [{ prompt: "login", login }, { prompt: "consent" }]) page = await follow(await follow(page, form));
  const code = new URL(page).searchParams.get("code");
  const body = new URLSearchParams({ ...request, grant_type: "authorization_code", code, code_verifier: verifier });
  return (await fetch(`${issuer}/token`, { method: "POST", body })).json();
}

const result = { issuer };
for (const [user, algorithm] of Object.entries({ ann: "RS256", bob: "ES256", cy: "EdDSA", dee: "PS256" })) {
  result[user] = await signIn(user, algorithm);
}
writeFileSync(process.argv[2], JSON.stringify(result));
