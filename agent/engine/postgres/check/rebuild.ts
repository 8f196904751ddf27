/** Checks ahead of time that the configured rebuild method would work. */
import { existsSync, realpathSync, statfsSync } from "node:fs";
import { dirname, join } from "node:path";
import { OTHER_MEMBER_DOWN_CODES } from "#shared/domain/host-check.ts";
import { Deadline } from "../../../os/deadline.ts";
import {
  withSubject,
  failing,
  getErrorMessage,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
} from "../../requirements.ts";
import { findInaccessibleFiles } from "../host/access.ts";
import type { PostgresOptions } from "../options.ts";
import { whyNotReplaceable } from "../rebuild/clone.ts";
import { REWIND_FUNCTIONS } from "../rebuild/source.ts";
import type { CheckedServer } from "./facts.ts";
import { explainLoginError, setWithReload, setWithRestart } from "./remedies.ts";

const MIB = 1_048_576;
const SEARCH_TIMEOUT_MS = 3_000;

/** Downgrades an unmet prerequisite of pg_rewind to a warning, unless `rebuild` is set to "rewind". */
function warnUnlessRewind({ rebuild }: PostgresOptions, verdict: CheckFinding): CheckFinding {
  return rebuild?.kind === "rewind" ? verdict : { ...verdict, level: "warning" };
}

export const REBUILD_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "rebuild",
    must: "`rebuild` is set, and its programs are installed",
    evaluate({ options: { rebuild, binDirectory } }) {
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
    evaluate({ settings, options }) {
      if (settings["data_checksums"] !== "on" && settings["wal_log_hints"] !== "on") {
        const found =
          "impossible without data checksums or wal_log_hints: a former primary that has diverged must be cloned";
        return warnUnlessRewind(options, failing(found, setWithRestart("wal_log_hints", "on")));
      }
      if (settings["full_page_writes"] === "on") return passing("the server's settings allow it");
      return warnUnlessRewind(
        options,
        failing("impossible without full_page_writes", setWithReload("full_page_writes", "on")),
      );
    },
  },
  {
    code: "readable-files",
    line: "files of the data directory",
    must: "the server's account can read every file in the data directory. A copy of this server stops at one that it cannot",
    async evaluate({ options }) {
      const [first, ...more] = await findInaccessibleFiles(options, "unreadable", new Deadline(SEARCH_TIMEOUT_MS));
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
    evaluate({ options: { rebuild, dataDirectory } }) {
      if (rebuild?.kind !== "clone") return [];
      try {
        const fault = whyNotReplaceable(dataDirectory);
        return fault ? failing(fault.found, fault.remedy) : passing(`beside ${dataDirectory}`);
      } catch (error) {
        return failing(getErrorMessage(error));
      }
    },
  },
  {
    code: "clone-room",
    line: "room for a clone",
    must: "a clone fits beside the data directory, where it is until it is whole",
    evaluate({ databaseBytes, options: { rebuild, dataDirectory } }) {
      if (rebuild?.kind !== "clone") return [];
      if (databaseBytes === null) return passing("not known: the databases were not counted in time");
      const { bavail, bsize } = statfsSync(dirname(realpathSync(dataDirectory)));
      const [needed, free] = [databaseBytes, bavail * bsize].map((bytes) => Math.round(bytes / MIB));
      const found = `the databases have ${needed} MiB, and ${free} are free beside them`;
      return bavail * bsize > databaseBytes
        ? passing(found)
        : warning(found, 'free some space, or set rebuild = "rewind"');
    },
  },
];

export const REWIND_SOURCE_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "rewinding-from",
    line: "rewinding from *",
    must: "each other member would let `pg_rewind` log in",
    warningSameAs: OTHER_MEMBER_DOWN_CODES,
    evaluate: async ({ responses, replicationUser: user, options }) =>
      (await responses).reached.flatMap(({ name: member, target, databaseLogin }) => {
        if (databaseLogin === null) return [];
        if ("readers" in databaseLogin)
          return withSubject(member, passing(`role ${user} is let into database ${target.database}`));
        return withSubject(
          member,
          warnUnlessRewind(options, explainLoginError(databaseLogin.error, { ...target, member }, options)),
        );
      }),
  },
  {
    code: "rewind-rights",
    line: "rights for a rewind",
    must: "the role of replicas may call the functions with which `pg_rewind` reads files",
    async evaluate({ responses, readers, replicationUser: user, options }) {
      if (options.rebuild?.kind === "clone") return [];
      const reported = (await responses).reached.flatMap(({ databaseLogin }) =>
        databaseLogin && "readers" in databaseLogin ? [databaseLogin.readers] : [],
      );
      // Privileges are replicated, so this server's own catalog can be used if no other member accepted the login.
      const known = new Set((reported.length > 0 ? reported : [readers]).map((each) => each[user]));
      if (known.has(true)) return passing(`role ${user} may read the primary's files`);
      if (!known.has(false)) return [];
      const grant = `GRANT EXECUTE ON FUNCTION ${REWIND_FUNCTIONS.join(", ")} TO "${user.replaceAll('"', '""')}";`;
      const remedy = `on the primary, in ${options.database}: ${grant}`;
      return warnUnlessRewind(options, failing(`role ${user} may not read the primary's files`, remedy));
    },
  },
];
