/** Runs the jobs of a major upgrade on this host. `shared/domain/upgrade.ts` describes them. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { sessionOptions } from "../connection/session-settings.ts";
import { checkHost } from "./check.ts";
import { convert } from "./convert.ts";
import { loginVariables, query, runTool, type UpgradeHost, type UpgradeFindings } from "./host.ts";
import { type Layout, readLayout, refuse, type Side, workDirectory } from "./layout.ts";
import { linkReplica } from "./links.ts";
import { enter, leave, removeUnused } from "./sides.ts";
import { handOverUnit } from "./units.ts";
import type { UpgradeOrder } from "#shared/domain/messages.ts";

export async function runUpgradeJob(host: UpgradeHost, order: UpgradeOrder): Promise<UpgradeFindings> {
  const { job, to } = order;
  if (job === "check" || job === "prepare") return checkHost(host, order);
  if (job === "discard" || job === "finish")
    return { detail: await removeUnused(host, job === "finish" ? "old" : "new") };
  const layout = readLayout(host.stateDirectory);
  // A host that has replaced a member's since the checks was set up with the dataservice's version.
  if (!layout && job !== "convert") return {};
  if (layout?.new.version !== to) throw refuse(`this host was not prepared for PostgreSQL ${to}`);
  if ((job === "convert" || job === "link") && host.options.dataDirectory !== layout.new.data)
    throw refuse("agent.toml still names the old version");
  switch (job) {
    case "enter":
      return enter(host, layout).then(() => ({}));
    case "convert":
      return convert(host, layout);
    case "link":
      return linkReplica(host, layout).then(() => ({}));
    case "leave":
      return (await leave(host, layout))
        ? {}
        : { upgrade: { isUnusable: true }, detail: "the upgrade has changed its old files" };
    case "settle":
      return settle(host, layout);
  }
}

async function settle(host: UpgradeHost, layout: Layout): Promise<UpgradeFindings> {
  const { server, options, isPrimary } = host;
  const [from, to] = options.dataDirectory === layout.new.data ? [layout.old, layout.new] : [layout.new, layout.old];
  await handOverUnit(from, to);
  if (!isPrimary) return {};
  if (server.backup_tool === "pgbackrest") {
    const file = server.backup_config_file ? [`--config=${server.backup_config_file}`] : [];
    await runTool(host, ["pgbackrest", ...file, `--stanza=${server.backup_stanza}`, "--no-online", "stanza-upgrade"]);
  }
  if (to === layout.old) return {};
  await renewStatistics(host, to);
  const script = join(workDirectory(layout), "update_extensions.sql");
  const outdated = existsSync(script)
    ? readFileSync(script, "utf8").match(/(?<=^ALTER EXTENSION ).*(?= UPDATE;)/gm)
    : null;
  if (outdated)
    host.warn(
      `the extensions ${[...new Set(outdated)].join(", ")} have newer versions: run \`psql -f ${script}\` before \`upgrade finish\``,
    );
  return { detail: "the statistics are renewed" };
}

/** `vacuumdb` would leave partitioned tables without statistics, and so does autovacuum. */
async function renewStatistics(host: UpgradeHost, { bin, version }: Side): Promise<void> {
  const names = JSON.parse(
    await query(host, "SELECT json_agg(datname) FROM pg_database WHERE datallowconn"),
  ) as string[];
  // Rough statistics come first, because they are quick. Since version 18, pg_upgrade keeps better ones.
  for (const target of [...(version < 18 ? ["-c default_statistics_target=1"] : []), ""])
    for (const name of names) {
      const environment = {
        ...loginVariables(host.options),
        PGDATABASE: name,
        PGOPTIONS: `${sessionOptions(version)} ${target}`,
      };
      // An index's function can raise any text, so only the server's log gets the message. Spec: DATA-1
      await runTool(host, [join(bin, "psql"), "-v", "VERBOSITY=sqlstate", "-Xwc", "ANALYZE"], { environment });
    }
}
