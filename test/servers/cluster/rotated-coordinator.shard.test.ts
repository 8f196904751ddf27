/** `rex rotate` gives a coordinator and its standby a new token and a new CA, while a client writes. */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { inspectCertificates } from "#shared/net/certificates.ts";
import { createHttpTarget } from "#shared/net/http-target.ts";
import { zStatus } from "#shared/protocol/api.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { OwnedChild } from "../../support/harness/child.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { QUICK_REX, runRex } from "../../support/harness/rex.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { connectorWriter } from "../../support/servers/writers.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 200 };

/** With its own CA, and with its token in its folder. */
function coordinatorIn(directory: string, port: number, ...more: string[]) {
  const [data, url] = [join(directory, "data"), `https://127.0.0.1:${port}`];
  const [ca, secrets] = [join(data, "ca.pem"), join(data, "secrets.json")];
  let child: OwnedChild | undefined;
  const end = async (): Promise<void> => child?.end(1_000);
  onTestFinished(end);
  const rex = (line: string) =>
    runRex([...line.split(" "), "--yes", "--url", url, "--token-file", secrets, "--ca-file", ca], {
      environment: { REX_SERVICE: "alpha" },
      timeoutMs: 180_000,
    });
  const start = async (): Promise<void> => {
    mkdirSync(directory, { recursive: true });
    const args = [QUICK_REX, "coordinator", "--data", data, "--port", String(port), "--tls", ...more];
    const logFile = join(directory, "tls.log");
    child = await OwnedChild.start({
      name: url,
      command: process.execPath,
      args,
      cwd: directory,
      env: process.env,
      logFile,
    });
    await until("it answers", POLL_LIMITS, async () => (await shown()) || notYet(child?.logTail() ?? ""));
  };
  const shown = (trusted?: string) =>
    inspectCertificates(createHttpTarget(url, { ca: trusted }), AbortSignal.timeout(5_000)).catch(() => null);
  const typed = async (line: string): Promise<string> => {
    const { status, stdout, stderr } = await rex(line);
    if (status !== 0) throw new Error(`rex ${line}: ${stdout}${stderr}`);
    return stdout;
  };
  const isWhole = (hasStandby: boolean) =>
    until("all hosts report", POLL_LIMITS, async () => {
      const status = zStatus.parse(JSON.parse(await typed("ls --json")));
      const { standby } = status.coordinator;
      const isKnown = !hasStandby || (standby?.state === "online" && standby.unknownTo.length === 0);
      const isHeard =
        status.routers.length > 0 && status.datasources.every(({ manager }) => manager.state === "online");
      return isKnown && isHeard ? status : notYet(JSON.stringify([status.coordinator, status.problems]));
    });
  const held = () => ({
    ca: readFileSync(ca, "utf8"),
    token: (JSON.parse(readFileSync(secrets, "utf8")) as { adminToken: string }).adminToken,
  });
  return { url, ca, secrets, start, end, rex, typed, shown, isWhole, held };
}

// Spec: TOKEN-9
test(
  "`rex rotate` gives the coordinator and its standby new secrets, and can exclude a stolen coordinator from the new secrets",
  { timeout: 280_000 },
  async ({ ownStage }) => {
    const cluster = await ownStage.cluster({ count: 2 });
    await cluster.untilOnline();
    expect((await cluster.rex(["set", "policy", "maintenance", "--yes"])).status).toBe(0);
    await cluster.coordinator.end();
    const [port = 0, otherPort = 0] = await fixedPorts(2);
    const first = coordinatorIn(join(cluster.directory, "coordinator"), port);
    const stored = JSON.parse(readFileSync(first.secrets, "utf8")) as object;
    writeFileSync(first.secrets, JSON.stringify({ ...stored, adminToken: cluster.coordinator.adminToken }));
    await first.start();
    const trusted = join(cluster.directory, "ca.pem");
    writeFileSync(trusted, first.held().ca);
    for (const host of cluster.hosts.values()) {
      await host.endAgent();
      const moved = readFileSync(host.configPath, "utf8").replace(cluster.coordinator.url, first.url);
      writeFileSync(host.configPath, `ca_file = "${trusted}"\n${moved}`);
      await host.startAgent();
    }
    await first.isWhole(false);
    await first.typed("set policy automatic");
    const backup = join(cluster.directory, "backup.json");
    await first.typed(`coordinator backup ${backup}`);
    const second = coordinatorIn(join(cluster.directory, "second"), otherPort, "--standby", backup);
    await second.start();
    const { epoch } = await first.isWhole(true);
    const writers = connectorWriter(cluster.connectorPort, { sessions: 1, pauseMs: 50 });
    await writers.createTable();
    writers.start();
    onTestFinished(() => writers.abandon());

    const old = first.held();
    expect((await first.rex("rotate --without app1")).stderr).toContain("--standby keep");
    expect(await first.typed("rotate")).toContain("The old secrets are refused, except for the replicas' password.");
    const next = first.held();
    expect([next.token === old.token, next.ca.includes(old.ca), second.held()]).toEqual([false, false, next]);
    expect((await second.shown(old.ca))?.trustError).toEqual(expect.any(String));
    for (const { configPath } of cluster.hosts.values()) expect(readConfig(configPath).ca).toBe(next.ca);

    // Its command line still names the backup from before.
    const [certificate] = (await second.shown())?.chain ?? [];
    await second.end();
    await second.start();
    expect([second.held(), (await second.shown())?.chain[0]?.fingerprint256]).toEqual([
      next,
      certificate?.fingerprint256,
    ]);
    await first.isWhole(true);

    // The coordinator that every agent.toml names is stolen, and continues to run.
    await second.typed("takeover");
    await second.isWhole(true);
    await second.typed("rotate --standby remove");
    expect(first.held()).toEqual(next);
    expect([second.held().token === next.token, second.held().ca.includes(next.ca)]).toEqual([false, false]);
    await cluster.host("db2").endAgent();
    await cluster.host("db2").startAgent();
    await second.typed("rotate peer-key");
    expect(await second.isWhole(false)).toMatchObject({ epoch });
    await writers.more(10);
    expect(writers.errors).toEqual([]);
  },
);
