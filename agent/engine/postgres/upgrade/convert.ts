/** The job `convert`: runs `pg_upgrade --link` on the stopped primary, and sets aside what replicas need to do the same. */
import { existsSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import { writeDurably } from "../../../os/files.ts";
import { readControlFile } from "../files/control-file.ts";
import { giveToServer, killProcessesIn, runTool, type UpgradeHost, type UpgradeFindings } from "./host.ts";
import { catalogFile, type Layout, refuse, stagingDirectory, workDirectory } from "./layout.ts";
import { LINKS_FILE, listFiles } from "./links.ts";
import { convertedMarker, placeCluster, restoreArguments, saveArguments } from "./sides.ts";

/** Nothing in the operator's configuration may make these servers archive, wait for a replica or ask for a password. */
function privateOptions(work: string): string[] {
  const files = [`config_file=${work}/empty.conf`, `hba_file=${work}/trust.conf`, `ident_file=${work}/empty.conf`];
  return [
    ...files,
    "archive_mode=off",
    "synchronous_standby_names=",
    "ssl=off",
    "logging_collector=off",
    "default_transaction_read_only=off",
  ];
}

/** Returns the new system identifier. The new cluster becomes the data directory only when it is complete. Spec: UPGRADE-3 */
export async function convert(host: UpgradeHost, layout: Layout): Promise<UpgradeFindings> {
  const { old, new: fresh, conversion } = layout;
  const [work, staging, control] = [workDirectory(layout), stagingDirectory(layout), readControlFile(old.data)];
  if (!conversion || existsSync(convertedMarker(layout))) throw refuse("this host is not prepared for pg_upgrade");
  if (control?.state !== "stopped") throw refuse("the old server was not shut down cleanly");
  saveArguments(layout);
  // From here on the old cluster has WAL that no replica has, so it must never be started again.
  writeDurably(convertedMarker(layout), "");
  for (const [name, text] of Object.entries({ "empty.conf": "", "trust.conf": "local all all trust\n" })) {
    writeFileSync(join(work, name), text);
    giveToServer(host, join(work, name));
  }
  // A switch does not wait for the archiver after the shutdown checkpoint, and so can leave the lock file behind.
  await killProcessesIn([old.data]);
  for (const name of ["standby.signal", "postmaster.pid"]) rmSync(join(old.data, name), { force: true });
  const settings = [...conversion.options, ...privateOptions(work)];
  const options = settings.map((setting) => `-c '${setting}'`).join(" ");
  const clusters = ["-b", old.bin, "-B", fresh.bin, "-d", old.data, "-D", staging, "-U", conversion.owner, "-s", work];
  const how = ["--link", `--jobs=${availableParallelism()}`, "-o", options, "-O", options];
  await runTool(host, [join(fresh.bin, "pg_upgrade"), ...clusters, ...how], { directory: work });
  restoreArguments(layout);
  // pg_upgrade leaves `wal_level = minimal` in the control file, with which no server starts in recovery.
  const single = ["--single", "-D", staging, ...settings.flatMap((setting) => ["-c", setting]), "template1"];
  await runTool(host, [join(fresh.bin, "postgres"), ...single], { directory: work });
  const converted = readControlFile(staging);
  if (converted?.state !== "stopped") throw refuse("the new server was not shut down cleanly");
  await rm(join(staging, "pg_upgrade_output.d"), { recursive: true, force: true });
  await packCatalog(host, layout, { systemId: control.systemId, checkpoint: control.checkpoint.lsn });
  await placeCluster(host, layout);
  return { upgrade: { systemId: converted.systemId } };
}

/** Packs every file that is no link. That must happen before the new server starts and changes them. Spec: UPGRADE-4 */
async function packCatalog(
  host: UpgradeHost,
  layout: Layout,
  old: { systemId: string; checkpoint: string },
): Promise<void> {
  const [work, staging] = [workDirectory(layout), stagingDirectory(layout)];
  const { links, others } = await listFiles(layout.old.data, staging);
  const files = {
    [join(staging, LINKS_FILE)]: JSON.stringify({ ...old, links }),
    [join(work, "names")]: [...others, LINKS_FILE].join("\0"),
  };
  for (const [path, text] of Object.entries(files)) {
    writeFileSync(path, text);
    giveToServer(host, path);
  }
  const partial = `${catalogFile(layout)}.partial`;
  await runTool(host, ["tar", "-cf", partial, "-C", staging, "--no-recursion", "--null", "-T", join(work, "names")], {
    directory: work,
  });
  rmSync(join(staging, LINKS_FILE));
  await runTool(host, ["sync", partial]);
  renameSync(partial, catalogFile(layout));
  syncDirectory(work);
}
