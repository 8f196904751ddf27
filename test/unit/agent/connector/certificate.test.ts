/** Which certificate a connector shows when, and what `--check` says of it. */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { chmodSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { derivedCertificate, derivedIssuer } from "#shared/x509/derived.ts";
import { issueServer, newKey, exportPrivateKeyPem, exportPublicKeyDer } from "#shared/x509/issue.ts";
import { CONNECTOR_TLS } from "../../../../agent/tools/check/connector-certificate.ts";
import { evaluateRequirements } from "../../../../agent/engine/requirements.ts";
import { readConfig, type AgentConfig } from "../../../../agent/config/config.ts";
import { storedFile } from "../../../../agent/member/connector/certificate/identity.ts";
import {
  ConnectorCertificate,
  type CertificateOptions,
} from "../../../../agent/member/connector/certificate/renewal.ts";
import { listCertificateNames } from "../../../../agent/member/connector/certificate/request.ts";

const DAY_MS = 86_400_000;
const ISSUER = derivedIssuer("seed", "Test CA");
const FILES = ['tls_cert_file = "cert.pem"', 'tls_key_file = "key.pem"'];

let directory: string;
let logged: string[];

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-certificate-"));
  logged = [];
});

afterEach(() => {
  vi.useRealTimers();
  rmSync(directory, { recursive: true });
});

function configured(keys: string[] = [], coordinator = "http://127.0.0.1:1"): AgentConfig {
  const top = ['dataservice = "alpha"', 'host = "app1"', `coordinator = "${coordinator}"`, 'token = "a-token"'];
  const connector = ["[connector]", "port = 6432", "keep_sessions = true", 'client_tls = "terminate"', ...keys];
  const path = join(directory, "agent.toml");
  writeFileSync(path, [...top, 'state_directory = "."', ...connector].join("\n"), { mode: 0o600 });
  return readConfig(path);
}

function issued(names: string[], days = 45): { key: string; cert: string } {
  const key = newKey();
  const validity = { fromMs: Date.now() - 7 * DAY_MS, untilMs: Date.now() + days * DAY_MS };
  return {
    key: exportPrivateKeyPem(key),
    cert: issueServer(ISSUER, { name: "test", publicKey: exportPublicKeyDer(key) }, names, validity),
  };
}

function certified(names: string[], days?: number): Promise<string> {
  const { key, cert } = issued(names, days);
  return Promise.resolve(key + cert);
}

function install({ key, cert }: { key?: string; cert?: string }): void {
  if (key) writeFileSync(join(directory, "key.pem"), key, { mode: 0o600 });
  if (cert) writeFileSync(join(directory, "cert.pem"), cert);
}

const away = (): Promise<string> => Promise.reject(new Error("the coordinator gives no answer"));

function start(config: AgentConfig, more: Partial<CertificateOptions> = {}): ConnectorCertificate {
  const ending = new AbortController();
  onTestFinished(() => ending.abort());
  const note = (...parts: unknown[]) => void logged.push(String(parts.at(-1)));
  const log = { info: () => {}, warn: note, error: note };
  return new ConnectorCertificate({ config, certify: away, mayWait: false, ending: ending.signal, log, ...more });
}

test("CA certificates derived from 300 different secrets all have a valid self-signature", () => {
  for (let seed = 0; seed < 300; seed += 1) {
    const certificate = new X509Certificate(derivedCertificate(String(seed), "Test CA"));
    expect([seed, certificate.verify(certificate.publicKey)]).toEqual([seed, true]);
  }
}, 60_000);

test("the connector's certificate contains the configured names, and the addresses at which the connector listens", () => {
  const names = listCertificateNames(configured(['tls_names = "DB.example, 10.0.0.9"', 'host = "10.0.0.7"']));
  expect(names).toEqual(
    expect.arrayContaining(["db.example", "10.0.0.9", "10.0.0.7", "localhost", "127.0.0.1", "app1"]),
  );
  expect(listCertificateNames(configured(['host = "0.0.0.0"']))).not.toContain("0.0.0.0");
  expect(() => configured(['tls_names = "*.example"'])).toThrow('connector.tls_names = "*.example": must be');
  expect(() => configured(['tls_names = "db.example"', ...FILES])).toThrow("remove one of them");
});

describe("a connector's certificate from the dataservice's CA", () => {
  beforeEach(() => void vi.useFakeTimers());

  test("replaces the connector's self-signed certificate on arrival, is stored on disk, and is renewed each day", async () => {
    const [config, certify] = [configured(), vi.fn<CertificateOptions["certify"]>(away)];
    const served = start(config, { certify });
    await vi.advanceTimersByTimeAsync(600_000);
    expect(served.identity.source).toBe("self-signed");
    expect(logged).toEqual([expect.stringMatching(/self-signed.*gives no answer/)]);
    expect(certify.mock.calls.length).toBeLessThan(20);

    certify.mockImplementation((names) => certified(names));
    await vi.advanceTimersByTimeAsync(60_000);
    const first = served.identity;
    expect(first.source).toBe("dataservice");
    expect(statSync(storedFile(config)).mode & 0o777).toBe(0o600);
    await vi.advanceTimersByTimeAsync(600_000);
    expect(served.identity).toBe(first);

    vi.setSystemTime(Date.now() + DAY_MS);
    await vi.advanceTimersByTimeAsync(60_000);
    const { certificate } = served.identity;
    expect(certificate.checkPrivateKey(createPrivateKey(readFileSync(storedFile(config))))).toBe(true);
    expect(certificate.publicKey.equals(first.certificate.publicKey)).toBe(false);
    expect(start(config).identity.certificate.fingerprint256).toBe(certificate.fingerprint256);
  });

  test.each([
    ["is not valid now", () => certified(["localhost"], -1), "set the clocks"],
    ["is for another key", () => Promise.resolve(issued(["a"]).key + issued(["a"]).cert), "another key"],
    ["is not a certificate", () => Promise.resolve("<html>"), "keeps its certificate"],
  ])("is not replaced by a new one that %s", async (_, certify, said) => {
    const [config, stored] = [configured(), await certified(["localhost"])];
    writeFileSync(storedFile(config), stored);
    const served = start(config, { certify });
    await vi.advanceTimersByTimeAsync(10_000);
    expect(stored).toContain(served.identity.certificate.toString());
    expect(readFileSync(storedFile(config), "utf8")).toBe(stored);
    expect(logged).toEqual([expect.stringContaining(said)]);
  });

  test("is fetched again if its file is damaged, and is used even if the file cannot be written", async () => {
    const config = configured();
    writeFileSync(storedFile(config), "damaged");
    const served = start(config, { certify: (names) => certified(names) });
    await vi.advanceTimersByTimeAsync(0);
    expect(readFileSync(storedFile(config), "utf8")).toContain(served.identity.certificate.toString());
    const homeless = start(
      { ...config, state_directory: join(directory, "gone") },
      { certify: (names) => certified(names) },
    );
    await vi.advanceTimersByTimeAsync(0);
    expect(homeless.identity.source).toBe("dataservice");
    expect(logged).toEqual([expect.stringContaining("cannot be used"), expect.stringContaining("cannot be written")]);
  });
});

describe("a connector's certificate that the operator supplies", () => {
  beforeEach(() => void vi.useFakeTimers());

  test("is reloaded when both files are replaced, but not while they mismatch or are invalid", async () => {
    install(issued(["first"]));
    const served = start(configured(FILES));
    const shownAfter = async (files: Parameters<typeof install>[0]) => {
      install(files);
      await vi.advanceTimersByTimeAsync(30_000);
      return served.identity.certificate.subjectAltName;
    };
    const next = issued(["the-second"]);
    expect(await shownAfter({ cert: next.cert })).toBe("DNS:first");
    expect(await shownAfter({ key: next.key })).toBe("DNS:the-second");
    expect(await shownAfter(issued(["one-that-has-ended"], -1))).toBe("DNS:the-second");
    expect(logged).toEqual([
      expect.stringMatching(/connector.tls_key_file \S+key.pem is not the key of/),
      expect.stringMatching(/connector.tls_cert_file \S+cert.pem is valid only from/),
    ]);
  });

  test("prevents the agent's start if unreadable, unless the agent may wait for the file and use a self-signed certificate meanwhile", async () => {
    const config = configured(FILES);
    expect(() => start(config)).toThrow(/^connector.tls_cert_file \S+cert.pem cannot be read \(ENOENT\): name a file/);
    const served = start(config, { mayWait: true });
    expect(served.identity.source).toBe("self-signed");
    install(issued(["late"]));
    await vi.advanceTimersByTimeAsync(10_000);
    expect(served.identity.source).toBe("operator");
  });
});

describe("--check", () => {
  const checkServersCa = (config: AgentConfig) =>
    evaluateRequirements(
      CONNECTOR_TLS.filter(({ code }) => code === "servers-ca"),
      config,
    );

  test("reports unreadable, expiring or exposed certificate files of the operator", async () => {
    const check = () => evaluateRequirements(CONNECTOR_TLS, configured(FILES));
    expect(await check()).toMatchObject([{ level: "fail", remedy: "name a file that this account may read" }]);
    install(issued(["a"], 15));
    expect(await check()).toMatchObject([{ level: "ok" }]);
    install(issued(["a"], 3.5));
    chmodSync(join(directory, "key.pem"), 0o644);
    expect(await check()).toMatchObject([
      { level: "warning", found: expect.stringContaining("ends in 3 days") },
      { level: "warning", remedy: `chmod 600 ${join(directory, "key.pem")}` },
    ]);
  });

  test("reports a server_ca_file that is unreadable or holds no certificate", async () => {
    const check = () => checkServersCa(configured(['server_tls = "verify-full"', 'server_ca_file = "cert.pem"']));
    expect(await check()).toMatchObject([{ level: "fail", found: expect.stringContaining("cannot be read (ENOENT)") }]);
    install({ cert: "no certificate" });
    expect(await check()).toMatchObject([{ level: "fail", found: expect.stringContaining("holds no certificate") }]);
    install(issued(["a"]));
    expect(await check()).toEqual([]);
    expect(await checkServersCa(configured(['server_ca_file = "cert.pem"']))).toMatchObject([{ level: "warning" }]);
  });

  test("advises upgrading a coordinator that is too old to have a CA for the connector's certificate", async () => {
    const coordinator = createServer((_, response) => response.writeHead(404).end('{"code":"not-found"}'));
    await once(coordinator.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => void coordinator.close());
    const config = configured([], `http://127.0.0.1:${(coordinator.address() as AddressInfo).port}`);
    expect(await evaluateRequirements(CONNECTOR_TLS, config)).toMatchObject([
      {
        level: "warning",
        found: expect.stringMatching(/^none is stored/),
        remedy: expect.stringMatching(/without a CA: upgrade it$/),
      },
    ]);
  });
});
