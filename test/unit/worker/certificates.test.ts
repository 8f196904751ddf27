/** The dataservice's CA on workerd. */
import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { expect } from "vitest";
import type { TokenCreated } from "#shared/protocol/api.ts";
import { zAuthorityCertificate, zCertificate } from "#shared/protocol/certificates.ts";
import { it } from "./fixtures.ts";
import { ask, CREATE, createService, pass, refusedWith } from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";
const DAY_MS = 86_400_000;

function keyOn(namedCurve: string): Buffer {
  return generateKeyPairSync("ec", { namedCurve }).publicKey.export({ type: "spki", format: "der" });
}

function certify(host: string, token: string, changes: object = {}): Promise<Response> {
  const body = { publicKey: keyOn("P-256").toString("base64"), names: ["app1.example", "10.0.0.7", "::1"], ...changes };
  return ask(`${ALPHA}/hosts/${host}/certificate`, { token, body });
}

async function tokenOf(body: object): Promise<TokenCreated> {
  return (await ask(`${ALPHA}/tokens`, { body })).json<TokenCreated>();
}

it("signs a connector's certificate for 45 days, with a CA that a viewer can download", async ({
  unfounded: { tokens },
}) => {
  const { token } = await tokenOf({ kind: "viewer" });
  const shown = zAuthorityCertificate.parse(await (await ask(`${ALPHA}/ca`, { token })).json());
  const authority = new X509Certificate(shown.certificate);
  expect(authority.verify(authority.publicKey)).toBe(true);
  expect(authority.fingerprint256.replaceAll(":", "").toLowerCase()).toBe(shown.fingerprint);

  const issued = new X509Certificate(
    zCertificate.parse(await (await certify("app1", tokens["app1"]!)).json()).certificate,
  );
  expect(issued.verify(authority.publicKey)).toBe(true);
  expect(issued.issuer).toBe(authority.subject);
  expect(issued.subjectAltName).toBe("DNS:app1.example, IP Address:10.0.0.7, IP Address:0:0:0:0:0:0:0:1");
  expect(Math.round((Date.parse(issued.validTo) - Date.now()) / DAY_MS)).toBe(45);
});

it("each dataservice has its own CA, which never changes", async () => {
  await createService();
  const fingerprint = async (path: string) =>
    zAuthorityCertificate.parse(await (await ask(`${path}/ca`)).json()).fingerprint;
  const first = await fingerprint(ALPHA);
  // Clients hold this certificate: no release may derive another from the same secret.
  expect(first).toBe("67afd2f506513070bc4d6ad94be541dd11a0ed2ab2be4a26482bdb30d4ce0fbf");
  pass(400 * DAY_MS);
  expect(await fingerprint(ALPHA)).toBe(first);
  await ask("/v1/dataservices", { body: { ...CREATE, name: "beta" } });
  expect(await fingerprint("/v1/dataservices/beta")).not.toBe(first);
});

// Spec: TOKEN-6
it("signs no certificate for another host's token, an operator's token or a revoked token", async ({
  unfounded: { tokens },
}) => {
  await refusedWith(await certify("app1", tokens["db1"]!), "forbidden");
  await refusedWith(await certify("app1", (await tokenOf({ kind: "operator" })).token), "forbidden");
  const { id, token } = await tokenOf({ kind: "agent", host: "app1" });
  expect((await certify("app1", token)).status).toBe(200);
  await ask(`${ALPHA}/tokens/${id}`, { method: "DELETE" });
  await refusedWith(await certify("app1", token), "unauthorized");
});

it("refuses a key that is not P-256, and invalid host names", async ({ unfounded: { tokens } }) => {
  const refusal = async (changes: object) =>
    refusedWith(await certify("app1", tokens["app1"]!, changes), "invalid-request");
  const offCurve = keyOn("P-256").fill(7, 60);
  for (const key of [keyOn("P-384"), Buffer.concat([keyOn("P-256"), Buffer.of(0)]), offCurve, Buffer.alloc(0)]) {
    expect(await refusal({ publicKey: key.toString("base64") })).toMatch(/^publicKey: /);
  }
  for (const name of [
    "*.example",
    "a b",
    "a\0.example",
    "app1:6432",
    "10.0.0.256",
    "fe80::1%eth0",
    "ü",
    "",
    "a".repeat(64),
  ]) {
    expect(await refusal({ names: [name] })).toMatch(/^names/);
  }
  expect(await refusal({ names: [] })).toMatch(/^names/);
  expect(await refusal({ names: Array.from({ length: 101 }, (_, index) => `app${index}`) })).toMatch(/^names/);
});
