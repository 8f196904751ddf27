/** Backs up and restores with pgBackRest. Repository and retention are in its own configuration. */
import * as z from "zod";
import type { Job, Tool } from "../../backup-driver.ts";
import { warning, well } from "../../check-result.ts";
import type { EngineCheck } from "../../engine.ts";
import { KEPT_RESTORE_COMMAND } from "../files/configuration.ts";
import { operatorSetting } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import type { Repository } from "./repository.ts";

/** Of `info`: the stanza is sound, or only has no backup yet. */
const USABLE = new Set([0, 2]);

export function pgbackrest(options: PostgresOptions, { stanza, configFile, fullEveryMs = 0 }: Repository): Tool {
  const { dataDirectory, socketDirectory, port, user, database } = options;
  const common = [`--stanza=${stanza}`, ...(configFile === undefined ? [] : [`--config=${configFile}`])];
  const run = (job: Job, words: string[], variables?: Record<string, string>) =>
    job.run(["pgbackrest", ...common, "--log-level-console=off", "--log-level-stderr=error", ...words], variables);
  const info = async (job: Job) => parseInfo(await run(job, ["--output=json", "info"]));
  const newest = async (job: Job) => {
    const { backup, status } = await info(job);
    const last = backup.at(-1);
    if (last) return { label: last.label, bytes: last.info.delta };
    throw new Error(`pgBackRest's stanza ${stanza} holds no backup (${status.message}): make one`);
  };
  return {
    backUp: async (job) => {
      const own = { path: dataDirectory, "socket-path": socketDirectory, port, user, database };
      const server = Object.entries(own).map(([name, value]) => `--pg1-${name}=${value}`);
      // By itself pgBackRest makes incremental backups for ever, and then none expires.
      const full = (await info(job)).backup.findLast(({ type }) => type === "full");
      const type = full && Math.abs(Date.now() - full.timestamp.start * 1_000) < fullEveryMs ? "diff" : "full";
      // A switch would have to complete a spread checkpoint.
      await run(job, [...server, `--type=${type}`, "--start-fast", "backup"], passwordVariables(options));
      return newest(job);
    },
    restore: async (job, { directory, tablespaces = new Map() }) => {
      const { label } = await newest(job);
      const mapping = [...tablespaces].map(([oid, path]) => `--tablespace-map=${oid}=${path}`);
      // The agent writes the settings for the recovery.
      await run(job, [`--pg1-path=${directory}`, `--set=${label}`, "--type=none", ...mapping, "restore"]);
      return label;
    },
    check: async (job) => {
      const name = "pgBackRest";
      const program = ["pgbackrest", ...common].join(" ");
      const repository = await info(job).then(
        ({ status, backup }) =>
          USABLE.has(status.code)
            ? well(name, backup.at(-1)?.label ?? `stanza ${stanza} holds no backup yet`)
            : warning(
                name,
                `stanza ${stanza}: ${status.message}`,
                `on the primary, as the server's account and not as root: ${program} stanza-create`,
              ),
        ({ message }: Error) =>
          warning(name, message, "install pgbackrest, and let the server's account read its files"),
      );
      return [repository, ...checkArchive(options, program, stanza)];
    },
  };
}

export function passwordVariables({ passwordFile }: PostgresOptions): Record<string, string> {
  return passwordFile === null ? {} : { PGPASSFILE: passwordFile };
}

function parseInfo(output: string) {
  const zStanza = z.object({
    status: z.object({ code: z.number(), message: z.string() }),
    backup: z.array(
      z.object({
        label: z.string(),
        type: z.string(),
        timestamp: z.object({ start: z.number() }),
        info: z.object({ delta: z.number() }),
      }),
    ),
  });
  return z.tuple([zStanza]).parse(JSON.parse(output))[0];
}

function checkArchive(options: PostgresOptions, program: string, stanza: string): EngineCheck[] {
  const value = (name: string) => operatorSetting(options, name);
  const lacks = (name: string, harm: string, wanted: string) =>
    warning(`${name} for pgBackRest`, harm, `in postgresql.conf: ${name} = '${wanted}'`);
  const checks: EngineCheck[] = [];
  if ((value("archive_mode") ?? "off") === "off")
    checks.push(lacks("archive_mode", "it is off, so backups fail", "on"));
  if (!value("archive_command"))
    checks.push(lacks("archive_command", "there is none, so backups fail", `${program} archive-push %p`));
  // A freeze leaves it empty.
  if ((value(KEPT_RESTORE_COMMAND) ?? value("restore_command")) === null) {
    const harm = "there is none, so a restored server gets only the WAL that the primary still has";
    checks.push(lacks("restore_command", harm, `${program} archive-get %f %p`));
  }
  for (const name of ["archive_command", "restore_command"]) {
    const named = /--stanza[= ]["']?([\w.-]+)/.exec(value(name) ?? "")?.[1] ?? stanza;
    if (named !== stanza)
      checks.push(
        warning(
          `${name} for pgBackRest`,
          `it names the stanza ${named}, and backup_stanza ${stanza}`,
          "correct one of them",
        ),
      );
  }
  return checks;
}
