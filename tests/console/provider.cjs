// A real OpenID Connect provider on loopback, at which any name signs in. It prints its URL, and ends with its input.
"use strict";

const { generateKeyPairSync, randomUUID } = require("node:crypto");
const { createServer } = require("node:https");
const { text } = require("node:stream/consumers");
const { Provider } = require("oidc-provider");

const { cert, key, secret, callbacks } = JSON.parse(process.env.PROVIDER_SETUP);
const PEOPLE = { u1: { name: "Publisher <b>One</b>", groups: ["publishers"] }, u2: { name: "Editor Two", groups: ["editors"] } };

// Only the userinfo endpoint has the name and the groups of u1.
function claims(sub, use) {
  return sub === "u1" && use === "id_token" ? { sub } : { sub, ...PEOPLE[sub] };
}

const configuration = {
  clients: [
    { client_id: "public", token_endpoint_auth_method: "none", redirect_uris: callbacks },
    { client_id: "confidential", client_secret: secret, redirect_uris: callbacks },
  ],
  claims: { profile: ["name", "groups"], email: ["email"] },
  conformIdTokenClaims: false,
  cookies: { keys: [randomUUID()] },
  features: { devInteractions: { enabled: false } },
  findAccount: (_, sub) => ({ accountId: sub, claims: (use) => claims(sub, use) }),
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  pkce: { required: () => true },
};

async function interact(provider, request, response) {
  if (request.method === "GET") {
    response.setHeader("Content-Type", "text/html");
    return response.end('<form method="post"><label>Account <input name="account"></label><button>Log in</button></form>');
  }
  const accountId = new URLSearchParams(await text(request)).get("account");
  if (!accountId) return provider.interactionFinished(request, response, { error: "access_denied" });
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

// On another address than the nodes, so that the browser takes it for another site.
const server = createServer({ cert, key }).listen(0, "127.0.0.2", () => {
  const url = `https://127.0.0.2:${server.address().port}`;
  console.log(url);
  const provider = new Provider(url, configuration);
  const serve = provider.callback();
  server.on("request", (request, response) =>
    request.url.startsWith("/interaction/") ? interact(provider, request, response) : serve(request, response),
  );
});
process.stdin.resume().on("end", () => process.exit());
