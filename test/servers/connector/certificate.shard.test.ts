/** The certificate from the dataservice's CA, with a real coordinator and agent, and with clients that verify it. */
import { execFile } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { TLSSocket } from "node:tls";
import { promisify } from "node:util";
import { Client } from "pg";
import { expect, onTestFinished } from "vitest";
import { readConfig } from "../../../agent/config/config.ts";
import { storedFile } from "../../../agent/member/connector/certificate/identity.ts";
import { ConnectorCertificate } from "../../../agent/member/connector/certificate/renewal.ts";
import { requestCertificate } from "../../../agent/member/connector/certificate/request.ts";
import { FIRST_PRIMARY, ROUTER } from "../../support/harness/cluster.ts";
import { runRex } from "../../support/harness/rex.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AUTHORITY } from "../../unit/agent/certificates.ts";
import { Rig } from "../../tools/moved-sessions/rig.ts";
import { test } from "../../support/servers/fixtures.ts";
import { DEADLINE_MS } from "./keeping.ts";

const WAIT = { deadlineMs: DEADLINE_MS, everyMs: 50 };
const run = promisify(execFile);

/** A session of node-postgres that has verified the certificate, and the fingerprint of that. */
async function verified(host: string, port: number, ca: string): Promise<{ client: Client; shown: string }> {
  const client = new Client({ host, port, user: "postgres", password: "any", database: "postgres", ssl: { ca } });
  client.on("error", () => {});
  onTestFinished(() => void client.connection.stream.destroy());
  await client.connect();
  return { client, shown: (client.connection.stream as TLSSocket).getPeerCertificate().fingerprint256 };
}

// Spec: TOKEN-6
test("clients verify a connector by the dataservice's CA, across a renewal and a restart", async ({ ownStage }) => {
  // These servers have no TLS.
  const keys = { keep_sessions: "true", client_tls: '"terminate"', server_tls: '"disable"', tls_names: '"db.example"' };
  const cluster = await ownStage.cluster({ isMonitored: true, connector: keys });
  await cluster.untilOnline();
  const [router, port] = [cluster.host(ROUTER), cluster.connectorPort];
  const { binDirectory, member: server } = cluster.host(FIRST_PRIMARY).plan.server!;
  const config = readConfig(router.configPath);
  const metrics = async () => (await fetch(`http://127.0.0.1:${router.plan.monitoringPort}/metrics`)).text();
  await until("the connector has its certificate", WAIT, async () =>
    /certificate_end_timestamp_seconds\{.*source="dataservice"/.test(await metrics()),
  );

  const { stdout: ca } = await cluster.rex(["router", "ca"], { token: await cluster.createToken("viewer") });
  const caFile = join(ownStage.tempdir, "ca.pem");
  writeFileSync(caFile, ca);
  const strictly = ["verify", "-x509_strict", "-check_ss_sig", "-purpose", "sslserver", "-CAfile", caFile];
  expect((await run("openssl", [...strictly, storedFile(config)])).stdout).toMatch(/: OK\n$/);
  const psql = async (host: string) => {
    const target = `host=${host} hostaddr=127.0.0.1 port=${port} user=postgres password=any dbname=postgres`;
    const words = ["-XAtc", "select 1", `${target} sslmode=verify-full sslrootcert=${caFile}`];
    return (await run(join(binDirectory, "psql"), words, { timeout: DEADLINE_MS })).stdout;
  };
  for (const host of ["127.0.0.1", "localhost", "db.example"]) expect(await psql(host)).toBe("1\n");
  await expect(psql("other.example")).rejects.toThrow("does not match host name");
  await verified("localhost", port, ca);
  await expect(verified("127.0.0.1", port, AUTHORITY)).rejects.toThrow("unable to verify");
  const { stdout: checked } = await runRex(["agent", "--config", router.configPath, "--check"]);
  expect(checked).toMatch(/^ok +connector's certificate: until /m);

  // An agent renews once a day. This connector does when the session is open.
  let renew = (): void => {};
  const isDue = new Promise<void>((resolve) => (renew = resolve));
  const ending = new AbortController();
  onTestFinished(() => ending.abort());
  const served = new ConnectorCertificate({
    config,
    certify: (names) => isDue.then(() => requestCertificate(config, names)),
    mayWait: false,
    ending: ending.signal,
    log: { info: () => {}, warn: () => {}, error: () => {} },
  });
  const rig = await Rig.start({
    database: cluster.database,
    server,
    keys: { client_tls: "terminate", server_tls: "disable" },
    identity: () => served.identity,
  });
  onTestFinished(() => rig.close());
  const before = await verified("127.0.0.1", rig.port, ca);
  await before.client.query("set application_name = 'open'");
  renew();
  await until("the renewal", WAIT, () => served.identity.certificate.fingerprint256 !== before.shown);
  const renewed = new X509Certificate(readFileSync(storedFile(config))).fingerprint256;
  expect((await verified("127.0.0.1", rig.port, ca)).shown).toBe(renewed);
  expect((await before.client.query("show application_name")).rows).toEqual([{ application_name: "open" }]);

  await cluster.coordinator.kill();
  await router.endAgent();
  await router.startAgent();
  await until("the agent is back", WAIT, () =>
    metrics().then(
      () => true,
      (error: Error) => notYet(error.message),
    ),
  );
  expect((await verified("127.0.0.1", port, ca)).shown).toBe(renewed);
  await cluster.coordinator.start();
  expect((await cluster.rex(["router", "ca"])).stdout).toBe(ca);
});
