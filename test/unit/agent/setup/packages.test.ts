/** What setup says about programs that are missing or too old. */
import { expect, onTestFinished, test } from "vitest";
import { type AdoptionInput, checkLibraries } from "../../../../agent/tools/setup/adoption.ts";
import { inheritStanza } from "../../../../agent/tools/setup/inherit.ts";
import { arrangePgbackrest } from "../../../../agent/tools/setup/postgres/pgbackrest.ts";
import { planRcloneKeys } from "../../../../agent/tools/setup/s3-keys.ts";
import type { FoundServer } from "../../../../agent/tools/setup/server.ts";
import { type FileHost, fileHost } from "./fixtures.ts";

const FOUND = { server: { dataDirectory: "/data" }, facts: { port: 5432, socketDirectory: "/run" } } as FoundServer;
const STANZA = { stanza: "alpha", directory: "/mnt/backups", days: 14 };

function hostWith(programs: string[], answers: Record<string, string> = {}): FileHost {
  const host = fileHost(answers);
  onTestFinished(host.remove);
  for (const program of programs) host.put(`/usr/bin/${program}`, "");
  return host;
}

test.each([
  [["apt-get"], "apt-get"],
  [["dnf"], "dnf"],
  [["apt-get", "dnf"], "apt-get"],
])(
  "on a host with the package managers %j, setup says to install missing backup tools with %s",
  async (programs, manager) => {
    const host = hostWith(programs);
    await expect(arrangePgbackrest(host, FOUND, STANZA)).rejects.toThrow(`\`${manager} install pgbackrest\``);
    await expect(planRcloneKeys(host, FOUND, "s3:bucket")).rejects.toThrow(`\`${manager} install rclone zstd\``);
  },
);

test("for a library that a Debian primary uses, setup suggests the Debian package on a Debian host, but no package on Red Hat", () => {
  const input = { primary: { libraries: [{ name: "pg_cron", package: "postgresql-17-cron" }] } } as AdoptionInput;
  const advise = (manager: string) => checkLibraries(hostWith([manager]), input, () => false);
  expect(advise("apt-get")).toMatchObject([{ lines: ["apt-get install postgresql-17-cron"] }]);
  expect(advise("dnf")).toMatchObject([{ why: expect.stringContaining("pg_cron"), lines: [] }]);
});

test("setup refuses to configure a pgBackRest that is too old for its options, also on a replacement host", async () => {
  const keys = { "server.backup_stanza": "alpha", "pgbackrest.directory": STANZA.directory, "pgbackrest.days": 14 };
  const inherit = async (host: FileHost) => inheritStanza(host, FOUND, { keys, hasTimer: false });
  const having = (version: string) => hostWith([], { "pgbackrest version": `pgBackRest ${version}\n` });
  const refusal = /pgBackRest 2\.37 is too old.* 2\.39 or later/;
  await expect(arrangePgbackrest(having("2.37"), FOUND, STANZA)).rejects.toThrow(refusal);
  await expect(inherit(having("2.37"))).rejects.toThrow(refusal);
  for (const host of [having("2.39"), having("2.55.1"), hostWith([])]) expect(await inherit(host)).toHaveLength(1);
});
