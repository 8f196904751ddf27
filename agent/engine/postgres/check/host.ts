/** Checks that the agent can start the server on this host, as it may have to during a failover. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { NO_DATA_CODES } from "#shared/domain/host-check.ts";
import { Deadline } from "../../../os/deadline.ts";
import { runQuick, formatLastOutput, PROGRAM_TIMED_OUT } from "../../../os/programs.ts";
import { failing, type Requirement, timedOut, warning, passing } from "../../requirements.ts";
import { isTestedVersion, unusableVersion } from "../../versions.ts";
import { getErrorCode } from "../connection/connection.ts";
import { operatorArguments } from "../files/operator-arguments.ts";
import { findInvalidPasswordLines, checkPasswordFile } from "../files/password-file.ts";
import { runProgram } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import { isWithoutData } from "../rebuild/clone.ts";
import { readMajorVersion, OLDEST_MAJOR, TOO_OLD_REASON } from "../server/version.ts";
import { findUnreadablePaths } from "./accounts.ts";
import { checkUntestedVersion } from "./version.ts";

const VERSION_TIMEOUT_MS = 2_000;
const CONFIG_CHECK_TIMEOUT_MS = 3_000;

export const POSTGRES_HOST_REQUIREMENTS: Requirement<PostgresOptions>[] = [
  {
    code: "server-program",
    line: "server program",
    must: "`bin_directory` holds a `postgres` of the data directory's version, with the settings that the agent uses. An untried version warns",
    // Runs `postgres --version` to learn whether the program works and which version it is. Spec: FOUND-7
    async evaluate(options) {
      const { binDirectory, dataDirectory } = options;
      const file = join(binDirectory, "postgres");
      const { ok, how, stdout } = await runQuick({ file, args: ["--version"] }, { timeoutMs: VERSION_TIMEOUT_MS });
      if (how === PROGRAM_TIMED_OUT) return timedOut(`${file} --version`);
      if (!ok) return failing(`${file} does not run: ${how}`, "set bin_directory to the server's own bin directory");
      const version = /\) (\d\S*)/.exec(stdout)?.[1] ?? stdout.trim();
      const [found, major] = [`${file} is version ${version}`, Number.parseInt(version, 10)];
      if (Number.isNaN(major)) return unusableVersion("postgres", found);
      if (major < OLDEST_MAJOR) return unusableVersion("postgres", `${found}, and ${TOO_OLD_REASON}`);
      const clusterMajor = readMajorVersion(dataDirectory) ?? major;
      if (clusterMajor === major && isTestedVersion("postgres", String(major)))
        return passing(`${file}, version ${version}`);
      if (clusterMajor === major) return checkUntestedVersion(options, `PostgreSQL ${version}`);
      return failing(
        `${found}, the data directory is of ${clusterMajor}`,
        `set bin_directory to that of ${clusterMajor}`,
      );
    },
  },
  {
    code: "data-directory",
    line: "data directory",
    must: "`data_directory` holds a cluster, and belongs to the server's account alone",
    sameAs: NO_DATA_CODES,
    evaluate({ applicationName, dataDirectory: path, runAs }) {
      const provision = `when the agent runs: rex datasource ${applicationName} provision`;
      if (isWithoutData(path)) return failing(`${path} is empty, and is filled by a copy of another member`, provision);
      if (readMajorVersion(path) === null)
        return failing(`${path} holds no readable PG_VERSION`, "set data_directory to an initialised cluster");
      const { uid, mode } = statSync(path);
      const serverUid = runAs?.uid ?? process.getuid?.();
      if (uid !== serverUid)
        return failing(
          `${path} belongs to uid ${uid}, the server runs as ${serverUid}`,
          "set run_as to the owner's account",
        );
      if ((mode & 0o027) === 0) return passing(`${path}, owned by uid ${uid}`);
      const found = `${path} has mode ${(mode & 0o777).toString(8)}, and the server refuses to start`;
      return failing(found, `chmod 700 ${path}`);
    },
  },
  {
    code: "socket-directory",
    line: "socket directory",
    must: "`socket_directory` exists",
    // It is not an error if other accounts can enter the directory. They could then bypass the lease firewall, which
    // the firewall's own check reports.
    evaluate({ socketDirectory: path, dataDirectory }) {
      try {
        const { uid, mode } = statSync(path);
        const isPrivate = (mode & 0o077) === 0 && uid === statSync(dataDirectory).uid;
        return passing(`${path} ${isPrivate ? "is private" : "can be entered by others"}`);
      } catch (error) {
        return failing(
          `${path} cannot be read (${getErrorCode(error)})`,
          "create it with mode 700 for the server's account",
        );
      }
    },
  },
  {
    code: "server-starts",
    line: "start by the agent",
    must: "the server accepts the configuration with which the agent would start it",
    async evaluate(options) {
      // The `data-directory` requirement reports what is wrong with the directory.
      if (readMajorVersion(options.dataDirectory) === null) return [];
      const result = await runProgram({
        path: join(options.binDirectory, "postgres"),
        args: ["-D", options.dataDirectory, ...operatorArguments(options), "-C", "config_file"],
        owner: options,
        // A `postgres` process that runs in the data directory would be mistaken for the server.
        workingDirectory: "/",
        deadline: new Deadline(CONFIG_CHECK_TIMEOUT_MS),
      });
      if (result.ok) return passing(`with ${result.output.trim()}`);
      if (result.how === PROGRAM_TIMED_OUT)
        return warning("not known: `postgres -C` did not end in time", "check again");
      // The first message names the cause. Each line starts with `log_line_prefix`.
      const cause = /^.*?\b(?:LOG|ERROR|FATAL): +(.+)$/m.exec(result.output)?.[1] ?? formatLastOutput(result);
      return failing(cause, "correct that, or name the right postgresql.conf in server.config_file");
    },
  },
  {
    code: "password-file",
    line: "password file",
    must: "`password_file` is one that libpq uses. A replica does not report a file that it ignores",
    async evaluate({ passwordFile: path, runAs, dataDirectory }) {
      if (path === null) return [];
      const ignored = checkPasswordFile(path, runAs?.uid ?? process.getuid?.() ?? 0);
      if (ignored !== null) return failing(`${path} ${ignored.found}`, ignored.remedy);
      if ((await findUnreadablePaths({ dataDirectory, runAs }, [path])).length > 0) {
        const found = `the server's account cannot get to ${path}, and libpq continues without`;
        return failing(found, "move it into that account's home, and name that in server.password_file");
      }
      const useless = findInvalidPasswordLines(path).join(", ");
      const remedy = "write HOST:PORT:DATABASE:USER:PASSWORD, without a byte-order mark before the first";
      return useless === "" ? passing(path) : warning(`${path}: libpq finds nothing in line ${useless}`, remedy);
    },
  },
];
