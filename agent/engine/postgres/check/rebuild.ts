/** Checks ahead of time that the configured rebuild method would work. */
import { existsSync, realpathSync, statfsSync } from "node:fs";
import { dirname, join } from "node:path";
import { OTHER_DOWN } from "#shared/domain/host-check.ts";
import { Deadline } from "../../../os/deadline.ts";
import { about, failing, messageOf, type Requirement, type Verdict, warning, well } from "../../requirements.ts";
import { findFiles } from "../host/access.ts";
import type { PostgresOptions } from "../options.ts";
import { whyNotReplaceable } from "../rebuild/clone.ts";
import { FUNCTIONS } from "../rebuild/source.ts";
import type { Server } from "./facts.ts";
import { refused, setting, settingAtStart } from "./remedies.ts";

const MIB = 1_048_576;
const SEARCH_TIMEOUT_MS = 3_000;

/**
 * An unmet prerequisite of pg_rewind is reported even if `rebuild` is not set to "rewind", but then only as a warning.
 */
function forRewind({ rebuild }: PostgresOptions, verdict: Verdict): Verdict {
  return rebuild?.kind === "rewind" ? verdict : { ...verdict, level: "warning" };
}

export const REBUILD: Requirement<Server>[] = [
  {
    code: "rebuild",
    must: "`rebuild` is set, and its programs are installed",
    judge({ options: { rebuild, binDirectory } }) {
      if (!rebuild) {
        return warning(
          "disabled on this host: after a failover, `recover` refuses this server if it has writes that the new primary lacks",
          'set rebuild = "rewind" in [server], or "clone"; then restart the agent',
        );
      }
      const tools = rebuild.kind === "rewind" ? ["pg_rewind", "pg_controldata"] : [];
      if (rebuild.kind === "clone" && /^\s*pg_basebackup\b/.test(rebuild.command)) tools.push("pg_basebackup");
      const missing = tools.map((tool) => join(binDirectory, tool)).find((path) => !existsSync(path));
      const found = `${missing} is not there, and rebuild = "${rebuild.kind}" needs it`;
      return missing ? failing(found, "install the server's package with its client programs") : [];
    },
  },
  {
    code: "rewind",
    must: "the server has data checksums or `wal_log_hints`, and `full_page_writes`",
    judge({ settings, options }) {
      if (settings["data_checksums"] !== "on" && settings["wal_log_hints"] !== "on") {
        const found =
          "impossible without data checksums or wal_log_hints: a former primary that has diverged must be cloned";
        return forRewind(options, failing(found, settingAtStart("wal_log_hints", "on")));
      }
      if (settings["full_page_writes"] === "on") return well("the server's settings allow it");
      return forRewind(options, failing("impossible without full_page_writes", setting("full_page_writes", "on")));
    },
  },
  {
    code: "readable-files",
    line: "files of the data directory",
    must: "the server's account can read every file in the data directory. A copy of this server stops at one that it cannot",
    async judge({ options }) {
      const [first, ...more] = await findFiles(options, "unreadable", new Deadline(SEARCH_TIMEOUT_MS));
      if (first === undefined) return [];
      const files = more.length === 0 ? first : `${first} and ${more.length} more`;
      return warning(
        `the server's account cannot read ${files}: a clone, a rewind or a backup from this server stops at such a file`,
        "move it out of the data directory, or chown it to that account",
      );
    },
  },
  {
    code: "clone-place",
    line: "place for a clone",
    must: "a clone can take the place of the data directory",
    judge({ options: { rebuild, dataDirectory } }) {
      if (rebuild?.kind !== "clone") return [];
      try {
        const fault = whyNotReplaceable(dataDirectory);
        return fault ? failing(fault.found, fault.remedy) : well(`beside ${dataDirectory}`);
      } catch (error) {
        return failing(messageOf(error));
      }
    },
  },
  {
    code: "clone-room",
    line: "room for a clone",
    must: "a clone fits beside the data directory, where it is until it is whole",
    judge({ databaseBytes, options: { rebuild, dataDirectory } }) {
      if (rebuild?.kind !== "clone") return [];
      if (databaseBytes === null) return well("not known: the databases were not counted in time");
      const { bavail, bsize } = statfsSync(dirname(realpathSync(dataDirectory)));
      const [needed, free] = [databaseBytes, bavail * bsize].map((bytes) => Math.round(bytes / MIB));
      const found = `the databases have ${needed} MiB, and ${free} are free beside them`;
      return bavail * bsize > databaseBytes
        ? well(found)
        : warning(found, 'free some space, or set rebuild = "rewind"');
    },
  },
];

export const REWIND_SOURCES: Requirement<Server>[] = [
  {
    code: "rewinding-from",
    line: "rewinding from *",
    must: "each other member would let `pg_rewind` log in",
    warningSameAs: OTHER_DOWN,
    judge: async ({ answers, replicationUser: user, options }) =>
      (await answers).met.flatMap(({ name: member, target, entry }) => {
        if (entry === null) return [];
        if ("readers" in entry) return about(member, well(`role ${user} is let into database ${target.database}`));
        return about(member, forRewind(options, refused(entry.error, { ...target, member }, options)));
      }),
  },
  {
    code: "rewind-rights",
    line: "rights for a rewind",
    must: "the role of replicas may call the functions with which `pg_rewind` reads files",
    async judge({ answers, readers, replicationUser: user, options }) {
      if (options.rebuild?.kind === "clone") return [];
      const told = (await answers).met.flatMap(({ entry }) => (entry && "readers" in entry ? [entry.readers] : []));
      // Privileges are replicated, so this server's own catalog can be used if no other member accepted the login.
      const known = new Set((told.length > 0 ? told : [readers]).map((each) => each[user]));
      if (known.has(true)) return well(`role ${user} may read the primary's files`);
      if (!known.has(false)) return [];
      const grant = `GRANT EXECUTE ON FUNCTION ${FUNCTIONS.join(", ")} TO "${user.replaceAll('"', '""')}";`;
      const remedy = `on the primary, in ${options.database}: ${grant}`;
      return forRewind(options, failing(`role ${user} may not read the primary's files`, remedy));
    },
  },
];
