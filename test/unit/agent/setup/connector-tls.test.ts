/** What setup's flags for kept sessions and their TLS make of the connector's table. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { zConnector } from "../../../../agent/config/keys.ts";
import type { ConfigTable } from "../../../../agent/tools/setup/config-text.ts";
import { clientTlsNotes, applySessionFlags } from "../../../../agent/tools/setup/connector-tls.ts";
import { parseSetup } from "../../../../cli/commands/agent-setup.ts";
import { EXPIRED, GOOD } from "../certificates.ts";

const directory = mkdtempSync(join(tmpdir(), "interrex-setup-tls-"));
afterAll(() => rmSync(directory, { recursive: true }));

function written(name: string, text: string): string {
  writeFileSync(join(directory, name), text);
  return join(directory, name);
}

const FILES = { tlsCert: written("cert.pem", GOOD.cert), tlsKey: written("key.pem", GOOD.key) };
const ENDING = { keep_sessions: true, client_tls: "terminate" };
const PASSING = { keep_sessions: true, password_file: "/passwords" };
const OWN = { ...ENDING, tls_cert_file: FILES.tlsCert, tls_key_file: FILES.tlsKey };

type Typed = Record<string, string | true>;
const after = (before: ConfigTable, options: Typed) =>
  applySessionFlags(before, parseSetup({ operands: ["setup"], options }));

test.each<[ConfigTable, Typed, ConfigTable]>([
  [{}, { keepSessions: true }, ENDING],
  [{}, { keepSessions: "/passwords" }, PASSING],
  [PASSING, { keepSessions: true }, { ...PASSING, ...ENDING }],
  [PASSING, { clientTls: "require" }, { ...PASSING, client_tls: "require" }],
  [{ ...ENDING, client_tls: "require" }, { keepSessions: true }, { ...ENDING, client_tls: "require" }],
  [ENDING, { tlsName: "db.example,10.0.0.9" }, { ...ENDING, tls_names: "db.example, 10.0.0.9" }],
  [{ ...ENDING, tls_names: "db.example" }, { tlsName: "none" }, ENDING],
  [{ ...ENDING, tls_names: "db.example" }, FILES, OWN],
  [OWN, { tlsCert: "none" }, ENDING],
  [OWN, { clientTls: "passthrough", keepSessions: "/passwords" }, { ...PASSING, client_tls: "passthrough" }],
])(
  "setup applies its TLS and session flags correctly to agent.toml's [connector] section %j, given the flags %j",
  (before, typed, wanted) => {
    expect(after(before, typed)).toEqual(wanted);
    expect(zConnector.safeParse({ port: 6432, ...wanted }).error).toBeUndefined();
  },
);

test.each<[ConfigTable, Typed, string]>([
  [{}, { clientTls: "terminate" }, "give --keep-sessions, too"],
  [{}, { clientTls: "on" }, "--client-tls is 'on'"],
  [ENDING, { clientTls: "passthrough" }, "give --keep-sessions FILE"],
  [PASSING, FILES, "give --client-tls terminate, too"],
  [ENDING, { tlsCert: FILES.tlsCert }, "belong together"],
  [ENDING, { ...FILES, tlsKey: written("other.pem", EXPIRED.cert) }, "is not the key of"],
  [ENDING, { tlsName: "db.example:6432" }, "--tls-name has 'db.example:6432'"],
  [ENDING, { tlsName: "," }, "--tls-name has ','"],
  [OWN, { tlsName: "db.example" }, "--tls-cert none"],
])("setup refuses to combine the [connector] section %j with the flags %j: %s", (before, typed, said) => {
  expect(() => after(before, typed)).toThrow(said);
});

test("setup's plan has a note about TLS only if the change makes the connector's clients see a different certificate", () => {
  const notes = (before: ConfigTable, next: ConfigTable) =>
    clientTlsNotes({ top: {}, tables: { connector: before } }, { top: {}, tables: { connector: next } }).join(" ");
  expect(notes(ENDING, OWN)).toContain(`the CA of ${FILES.tlsCert}`);
  expect(notes(OWN, ENDING)).toContain("rex router ca");
  expect(notes(ENDING, PASSING)).toContain("TLS will end in the server");
  expect(notes(ENDING, { ...ENDING, client_tls: "require" }) + notes({}, PASSING)).toBe("");
});
