/** repmgr with a daemon for each server, from Debian's packages. */
import { appendFileSync, chmodSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { OwnedChild } from "../../../support/harness/child.ts";
import { asAccount } from "./patroni.ts";
import { makeServers, serversOf, startReplicated } from "./replicated.ts";
import { type Plan, runProgram, type System } from "./system.ts";

/** `default`: without a word in its configuration; `fastest`: it looks every second, and tries again once. */
export const REPMGR_TIMES = {
  default: [],
  fastest: ["monitor_interval_secs=1", "reconnect_attempts=1", "reconnect_interval=1"],
} as const;

/** `repmgr standby switchover` reaches the other hosts by SSH. Here all are this one. */
const SSH = `#!/bin/sh
while :; do case "$1" in -o) shift 2;; -*) shift;; *) break;; esac; done
shift
exec sh -c "$*"
`;

export async function startRepmgr(plan: Plan, times: keyof typeof REPMGR_TIMES): Promise<System> {
  const { directory, binDirectory, account } = plan;
  const members = await makeServers(plan);
  const programs = join(directory, "programs");
  mkdirSync(programs, { mode: 0o755 });
  writeFileSync(join(programs, "ssh"), SSH);
  chmodSync(join(programs, "ssh"), 0o755);
  const environment = { PATH: `${programs}:${binDirectory}:${process.env["PATH"]}` };
  const repmgr = join(binDirectory, "repmgr");
  const configOf = (member: string) => join(directory, `${member}.conf`);
  const run = (member: string, ...words: string[]) =>
    runProgram([repmgr, "-f", configOf(member), ...words], {
      directory: join(directory, member),
      account,
      environment,
    });
  const daemons: OwnedChild[] = [];
  const system: System = {
    servers: serversOf(members),
    homes: (member) => [join(directory, member)],
    switchOver: (_, to) => run(to, "standby", "switchover", "--siblings-follow"),
    end: async () => {
      for (const daemon of daemons) daemon.kill();
    },
  };

  for (const [index, member] of members.entries()) {
    const lines = [
      `node_id=${index + 1}`,
      `node_name='${member.name}'`,
      `conninfo='host=127.0.0.1 port=${member.port} user=postgres dbname=postgres connect_timeout=2'`,
      `data_directory='${member.dataDirectory}'`,
      `pg_bindir='${binDirectory}'`,
      "failover=automatic",
      `promote_command='${repmgr} standby promote -f ${configOf(member.name)}'`,
      `follow_command='${repmgr} standby follow -f ${configOf(member.name)} --upstream-node-id=%n'`,
      `repmgrd_pid_file='${join(directory, member.name, "repmgrd.pid")}'`,
      ...REPMGR_TIMES[times],
    ];
    writeFileSync(configOf(member.name), `${lines.join("\n")}\n`, { mode: 0o644 });
    appendFileSync(join(member.dataDirectory, "postgresql.conf"), "shared_preload_libraries = 'repmgr'\n");
  }
  const [first, ...others] = members;
  if (!first) throw new Error("no members");
  await startReplicated(members, plan);
  await run(first.name, "primary", "register");
  for (const { name } of others) await run(name, "standby", "register", "--wait-sync=20");
  for (const { name } of members) {
    daemons.push(
      await OwnedChild.start({
        name: `the repmgrd of ${name}`,
        ...asAccount(plan, [join(binDirectory, "repmgrd"), "-f", configOf(name), "--daemonize=false"]),
        cwd: join(directory, name),
        env: { ...process.env, ...environment },
        logFile: join(directory, `${name}.log`),
      }),
    );
  }
  return system;
}
