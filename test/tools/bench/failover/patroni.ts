/** Patroni with one etcd, both from Debian's packages. */
import { chownSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { OwnedChild } from "../../../support/harness/child.ts";
import { fixedPorts } from "../../../support/harness/ports.ts";
import { MEMBERS } from "../../../support/harness/pristine.ts";
import { type Plan, runProgram, type Server, type System, untilReady } from "./system.ts";

const END_MS = 5_000;

/** `default`: as Patroni is configured without a word; `fastest`: the lowest settings that it accepts. */
export const PATRONI_TIMES = {
  default: { ttl: 30, loop_wait: 10, retry_timeout: 10, primary_start_timeout: 300 },
  fastest: { ttl: 20, loop_wait: 1, retry_timeout: 3, primary_start_timeout: 0 },
} as const;

export async function startPatroni(
  plan: Plan,
  times: keyof typeof PATRONI_TIMES,
  settings: object = {},
): Promise<System> {
  const { directory, account } = plan;
  const [client = 0, peer = 0, ...others] = await fixedPorts(2 + 2 * MEMBERS.length);
  const etcd = await startEtcd(directory, { client, peer });
  const servers = MEMBERS.map((member, index): Server => ({ member, port: others[index] ?? 0 }));
  const daemons: OwnedChild[] = [];
  const configOf = (member: string) => join(directory, member, "patroni.json");
  const system: System = {
    servers,
    homes: (member) => [join(directory, member)],
    switchOver: (from, to) =>
      runProgram(["patronictl", "-c", configOf(from), "switchover", "--master", from, "--candidate", to, "--force"], {
        directory: join(directory, from),
        account,
      }),
    // Patroni does it by itself, and publishes the members' states in its next loop.
    recover: async () => {
      await untilReady(system);
      await pause(PATRONI_TIMES[times].loop_wait * 1_000);
    },
    end: async () => {
      for (const daemon of daemons) daemon.kill();
      await etcd.end(END_MS);
    },
  };
  for (const [index, server] of servers.entries()) {
    const home = join(directory, server.member);
    mkdirSync(home, { mode: 0o700 });
    if (account) chownSync(home, account.uid, account.gid);
    const restPort = others[MEMBERS.length + index] ?? 0;
    const config = configOfServer(plan, server, {
      home,
      restPort,
      etcdPort: client,
      times: PATRONI_TIMES[times],
      settings,
    });
    writeFileSync(configOf(server.member), JSON.stringify(config), { mode: 0o644 });
    daemons.push(
      await OwnedChild.start({
        name: `the Patroni of ${server.member}`,
        ...asAccount(plan, ["patroni", configOf(server.member)]),
        cwd: home,
        logFile: join(directory, `${server.member}.log`),
      }),
    );
  }
  await untilReady(system);
  return system;
}

function startEtcd(directory: string, { client, peer }: { client: number; peer: number }): Promise<OwnedChild> {
  const [clients, peers] = [`http://127.0.0.1:${client}`, `http://127.0.0.1:${peer}`];
  const home = join(directory, "etcd");
  mkdirSync(home);
  const urls = [
    ["--listen-client-urls", clients],
    ["--advertise-client-urls", clients],
    ["--listen-peer-urls", peers],
    ["--initial-advertise-peer-urls", peers],
    ["--initial-cluster", `one=${peers}`],
  ].flat();
  const args = ["--name", "one", "--data-dir", join(home, "data"), ...urls];
  return OwnedChild.start({ name: "etcd", command: "etcd", args, cwd: home, logFile: join(directory, "etcd.log") });
}

/** Patroni reads YAML, and so JSON. */
function configOfServer(
  { binDirectory }: Plan,
  { member, port }: Server,
  at: { home: string; restPort: number; etcdPort: number; times: object; settings: object },
): object {
  const trusted = ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"];
  const rest = `127.0.0.1:${at.restPort}`;
  const own = `127.0.0.1:${port}`;
  return {
    scope: "compared",
    name: member,
    restapi: { listen: rest, connect_address: rest },
    etcd3: { hosts: `127.0.0.1:${at.etcdPort}` },
    bootstrap: {
      dcs: {
        ...at.times,
        postgresql: {
          use_pg_rewind: true,
          parameters: { shared_buffers: "16MB", wal_keep_size: "256MB", ...at.settings },
        },
      },
      initdb: [{ encoding: "UTF8" }, { locale: "C" }, "data-checksums", "no-sync"],
    },
    postgresql: {
      listen: own,
      connect_address: own,
      data_dir: join(at.home, "data"),
      bin_dir: binDirectory,
      pgpass: join(at.home, "pgpass"),
      pg_hba: trusted,
      authentication: {
        superuser: { username: "postgres", password: "trusted" },
        replication: { username: "replicator", password: "trusted" },
      },
      parameters: { unix_socket_directories: at.home },
    },
  };
}

/** PostgreSQL refuses to run as root. */
export function asAccount({ account }: Pick<Plan, "account">, words: string[]): { command: string; args: string[] } {
  const [command = "", ...args] = words;
  if (!account) return { command, args };
  return {
    command: "setpriv",
    args: [`--reuid=${account.uid}`, `--regid=${account.gid}`, "--clear-groups", "--", command, ...args],
  };
}
