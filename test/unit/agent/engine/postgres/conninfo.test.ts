/** The words of `primary_conninfo`: what stays, what changes, and where passwords come from. */
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import {
  parseConninfoEndpoint,
  saveOperatorConninfo,
  primaryConninfo,
} from "../../../../../agent/engine/postgres/connection/conninfo.ts";
import { parseConninfo, renderConninfo } from "../../../../../agent/engine/postgres/connection/conninfo-params.ts";
import { buildTls } from "../../../../../agent/engine/postgres/connection/tls.ts";

const NEXT = { host: "10.0.0.3", port: 5433 };
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-words-"));
});

afterEach(() => rmSync(directory, { recursive: true }));

function composed(configuration: { replicationUser?: string; passwordFile?: string | null } = {}): Map<string, string> {
  const identity = { dataDirectory: directory, replicationUser: "agent", passwordFile: null, ...configuration };
  return parseConninfo(primaryConninfo(NEXT, { ...identity, applicationName: "db2", runAs: null }));
}

describe("a connection string", () => {
  test.each([
    [
      String.raw`host = a user='o\'neil \\ x' password=p\ q`,
      { host: "a", user: String.raw`o'neil \ x`, password: "p q" },
    ],
    [
      "postgresql://u%40x:p%3Aw@[::1]:5433,b/db?sslmode=require&options=-c%20a%3D1",
      {
        user: "u@x",
        password: "p:w",
        host: "::1,b",
        port: "5433,",
        dbname: "db",
        sslmode: "require",
        options: "-c a=1",
      },
    ],
    ["postgres://b", { host: "b" }],
  ])("is parsed and rendered without loss: %s", (text, words) => {
    expect(Object.fromEntries(parseConninfo(text))).toEqual(words);
    expect(parseConninfo(renderConninfo(parseConninfo(text)))).toEqual(parseConninfo(text));
  });

  test("with several hosts yields the first as its endpoint", () => {
    expect(parseConninfoEndpoint("host=a,b port=5433,5434")).toEqual({ host: "a", port: 5433 });
    expect(parseConninfoEndpoint("hostaddr=10.0.0.1")).toEqual({ host: "10.0.0.1", port: 5432 });
  });
});

describe("the connection string that the agent writes to make a replica follow another server", () => {
  test("keeps the operator's options, but not the previous host and port", () => {
    saveOperatorConninfo(
      directory,
      "host=a,b hostaddr=10.0.0.1,10.0.0.2 port=1,2 target_session_attrs=read-write user=repl sslmode=require sslcert=/c keepalives_idle=30 options='-c wal_sender_timeout=1min' application_name=x",
    );
    expect(Object.fromEntries(composed())).toMatchObject({
      host: "10.0.0.3",
      port: "5433",
      user: "repl",
      application_name: "db2",
      sslmode: "require",
      sslcert: "/c",
      keepalives_idle: "30",
      tcp_user_timeout: "4000",
      options: "-c wal_sender_timeout=1min",
    });
    expect(composed().has("hostaddr")).toBe(false);
    expect(composed().has("target_session_attrs")).toBe(false);
  });

  test("uses the agent's current user and password file if the operator has set none", () => {
    const first = composed({ replicationUser: "old", passwordFile: "/old" });
    expect(first.get("user")).toBe("old");
    saveOperatorConninfo(directory, renderConninfo(first));
    const second = composed({ replicationUser: "new", passwordFile: "/new" });
    expect([second.get("user"), second.get("passfile")]).toEqual(["new", "/new"]);
  });

  test("keeps an option that an operator has added to the previous string, such as sslmode", () => {
    saveOperatorConninfo(directory, `${renderConninfo(composed())} sslmode=verify-full`);
    expect(composed().get("sslmode")).toBe("verify-full");
  });

  test("contains no password, but names a password file that only its owner can read", () => {
    saveOperatorConninfo(directory, String.raw`host=a user=repl password='s:\\cret'`);
    const path = composed().get("passfile") ?? "";
    expect(readFileSync(path, "utf8")).toBe("*:*:*:*:s\\:\\\\cret\n");
    expect(statSync(path).mode & 0o777).toBe(0o600);
    expect(composed().has("password")).toBe(false);
  });

  test("reuses the previous upstream's password if the password file has no entry for the new upstream", () => {
    const passfile = join(directory, "pass");
    writeFileSync(passfile, "a:5432:replication:repl:known\n", { mode: 0o600 });
    saveOperatorConninfo(directory, `host=a user=repl passfile=${passfile}`);
    expect(readFileSync(composed().get("passfile") ?? "", "utf8")).toBe("*:*:*:*:known\n");
    writeFileSync(passfile, "*:*:replication:repl:newer\n");
    expect(composed().get("passfile")).toBe(passfile);
  });
});

test.each([
  ["", ["tls", "plain"], false],
  ["sslmode=disable", ["plain"], false],
  ["sslmode=allow", ["plain", "tls"], false],
  ["sslmode=require", ["tls"], false],
  ["sslmode=verify-ca", ["tls"], true],
])(
  "the sslmode in the connection options '%s' sets the order of TLS and plain-text attempts, and whether the certificate is verified",
  (text, order, verifies) => {
    const tls = buildTls(parseConninfo(text), null);
    expect(tls.order).toEqual(order);
    expect(tls.options().rejectUnauthorized).toBe(verifies);
  },
);
