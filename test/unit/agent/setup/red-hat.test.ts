/** What can be tried of Red Hat's systems without one: units in their shape, and labels, which are only attributes of files here. */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { copyDirectoryAttributes } from "../../../../agent/engine/postgres/rebuild/files.ts";
import { DROP_IN } from "../../../../agent/member/service/control-groups.ts";
import type { FoundServer } from "../../../../agent/tools/setup/server.ts";
import { planStartByAgent } from "../../../../agent/tools/setup/starter.ts";
import { type FileHost, fileHost } from "./fixtures.ts";

function hostOfFiles(): FileHost {
  const host = fileHost({ systemctl: "active" }, { hasSystemd: true });
  onTestFinished(host.remove);
  return host;
}

/** The commands that remain of a unit with these lines once setup has taken it over, and whether setup has more to do then. */
async function takenOver(lines: string[]): Promise<{ commands: string[]; isDone: boolean }> {
  const [host, unit] = [hostOfFiles(), "mysqld.service"];
  const text = ["[Service]", "Type=notify", ...lines, ""].join("\n");
  host.put(`/usr/lib/systemd/system/${unit}`, text);
  const found = { server: { engine: "mysql", starter: { kind: "unit", unit } } } as FoundServer;
  for (const change of await planStartByAgent(host, found)) await change.apply();
  const all = text + readFileSync(join(host.units, `${unit}.d`, DROP_IN), "utf8");
  let commands: string[] = [];
  for (const line of all.split("\n").filter((each) => each.startsWith("Exec")))
    commands = line.endsWith("=") ? commands.filter((each) => !each.startsWith(line)) : [...commands, line];
  return { commands, isDone: (await planStartByAgent(host, found)).length === 0 };
}

const OURS = ["ExecStart=+/bin/sh /bin/sh agent service start", "ExecStop=+/bin/sh /bin/sh agent service stop"];

test("setup's systemd drop-in for the server's unit disables all of Red Hat's start and stop scripts", async () => {
  const lines = [
    "ExecStartPre=/usr/libexec/mysql-check-socket",
    "ExecStart=/usr/libexec/mysqld --basedir=/usr",
    "ExecStartPost=/usr/libexec/mysql-check-upgrade",
    "ExecStopPost=/usr/libexec/mysql-wait-stop",
  ];
  expect(await takenOver(lines)).toEqual({ commands: OURS, isDone: true });
});

test("setup's systemd drop-in for the server's unit keeps Debian's script that upgrades the system tables", async () => {
  const upgrade = "ExecStartPost=/etc/mysql/debian-start";
  expect(await takenOver(["ExecStart=/usr/sbin/mariadbd", upgrade])).toEqual({
    commands: [upgrade, ...OURS],
    isDone: true,
  });
});

test("the directory of a clone gets the SELinux label of the data directory, if that has one", () => {
  const { root } = hostOfFiles();
  const [data, copy] = [join(root, "data"), join(root, "data.clone")];
  for (const path of [data, copy]) mkdirSync(path);
  // Only root can, and only on some file systems.
  spawnSync("chcon", ["system_u:object_r:postgresql_db_t:s0", data]);
  copyDirectoryAttributes(copy, data);
  const labelOf = (path: string) => execFileSync("ls", ["-Zd", path], { encoding: "utf8" }).split(" ")[0];
  expect(labelOf(copy)).toBe(labelOf(data));
});
