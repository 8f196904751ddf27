/** Checks that the agent can start the server on this host, as it may have to during a failover. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { NO_DATA } from "#shared/domain/host-check.ts";
import { Deadline } from "../../../os/deadline.ts";
import { askProgram, lastOutput, NOT_IN_TIME } from "../../../os/programs.ts";
import { failing, type Requirement, timedOut, warning, well } from "../../requirements.ts";
import { isTried, unusable } from "../../versions.ts";
import { codeOf } from "../connection/connection.ts";
import { operatorArguments } from "../files/operator-arguments.ts";
import { uselessLines, whyIgnored } from "../files/password-file.ts";
import { runProgram } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import { isWithoutData } from "../rebuild/clone.ts";
import { majorOfCluster, OLDEST_MAJOR, TOO_OLD } from "../server/version.ts";
import { unreadable } from "./accounts.ts";
import { judgeUntried } from "./version.ts";

const VERSION_MS = 2_000;
const START_MS = 3_000;

export const HOST: Requirement<PostgresOptions>[] = [
  {
    code: "server-program",
    line: "server program",
    must: "`bin_directory` holds a `postgres` of the data directory's version, with the settings that the agent uses. An untried version warns",
    // Spec: FOUND-7
    async judge(options) {
      const { binDirectory, dataDirectory } = options;
      const file = join(binDirectory, "postgres");
      const { ok, how, stdout } = await askProgram({ file, args: ["--version"] }, { timeoutMs: VERSION_MS });
      if (how === NOT_IN_TIME) return timedOut(`${file} --version`);
      if (!ok) return failing(`${file} does not run: ${how}`, "set bin_directory to the server's own bin directory");
      const version = /\) (\d\S*)/.exec(stdout)?.[1] ?? stdout.trim();
      const [found, major] = [`${file} is version ${version}`, Number.parseInt(version, 10)];
      if (Number.isNaN(major)) return unusable("postgres", found);
      if (major < OLDEST_MAJOR) return unusable("postgres", `${found}, and ${TOO_OLD}`);
      const cluster = majorOfCluster(dataDirectory) ?? major;
      if (cluster === major && isTried("postgres", String(major))) return well(`${file}, version ${version}`);
      if (cluster === major) return judgeUntried(options, `PostgreSQL ${version}`);
      return failing(`${found}, the data directory is of ${cluster}`, `set bin_directory to that of ${cluster}`);
    },
  },
  {
    code: "data-directory",
    line: "data directory",
    must: "`data_directory` holds a cluster, and belongs to the server's account alone",
    sameAs: NO_DATA,
    judge({ applicationName, dataDirectory: path, runAs }) {
      const provision = `when the agent runs: rex datasource ${applicationName} provision`;
      if (isWithoutData(path)) return failing(`${path} is empty, and is filled by a copy of another member`, provision);
      if (majorOfCluster(path) === null)
        return failing(`${path} holds no readable PG_VERSION`, "set data_directory to an initialised cluster");
      const { uid, mode } = statSync(path);
      const own = runAs?.uid ?? process.getuid?.();
      if (uid !== own)
        return failing(`${path} belongs to uid ${uid}, the server runs as ${own}`, "set run_as to the owner's account");
      if ((mode & 0o027) === 0) return well(`${path}, owned by uid ${uid}`);
      const found = `${path} has mode ${(mode & 0o777).toString(8)}, and the server refuses to start`;
      return failing(found, `chmod 700 ${path}`);
    },
  },
  {
    code: "socket-directory",
    line: "socket directory",
    must: "`socket_directory` exists",
    // A directory that other accounts can enter is not an error. The check of the lease firewall reports the
    // consequences.
    judge({ socketDirectory: path, dataDirectory }) {
      try {
        const { uid, mode } = statSync(path);
        const isPrivate = (mode & 0o077) === 0 && uid === statSync(dataDirectory).uid;
        return well(`${path} ${isPrivate ? "is private" : "can be entered by others"}`);
      } catch (error) {
        return failing(`${path} cannot be read (${codeOf(error)})`, "create it with mode 700 for the server's account");
      }
    },
  },
  {
    code: "server-starts",
    line: "start by the agent",
    must: "the server accepts the configuration with which the agent would start it",
    async judge(options) {
      // The `data-directory` requirement reports what is wrong with the directory.
      if (majorOfCluster(options.dataDirectory) === null) return [];
      const said = await runProgram({
        path: join(options.binDirectory, "postgres"),
        args: ["-D", options.dataDirectory, ...operatorArguments(options), "-C", "config_file"],
        owner: options,
        // A `postgres` process that runs in the data directory would be mistaken for the server.
        workingDirectory: "/",
        deadline: new Deadline(START_MS),
      });
      if (said.ok) return well(`with ${said.output.trim()}`);
      if (said.how === NOT_IN_TIME) return warning("not known: `postgres -C` did not end in time", "check again");
      // The first message names the cause. Each line starts with `log_line_prefix`.
      const cause = /^.*?\b(?:LOG|ERROR|FATAL): +(.+)$/m.exec(said.output)?.[1] ?? lastOutput(said);
      return failing(cause, "correct that, or name the right postgresql.conf in server.config_file");
    },
  },
  {
    code: "password-file",
    line: "password file",
    must: "`password_file` is one that libpq uses. A replica does not report a file that it ignores",
    async judge({ passwordFile: path, runAs, dataDirectory }) {
      if (path === null) return [];
      const ignored = whyIgnored(path, runAs?.uid ?? process.getuid?.() ?? 0);
      if (ignored !== null) return failing(`${path} ${ignored.found}`, ignored.remedy);
      if ((await unreadable({ dataDirectory, runAs }, [path])).length > 0) {
        const found = `the server's account cannot get to ${path}, and libpq continues without`;
        return failing(found, "move it into that account's home, and name that in server.password_file");
      }
      const useless = uselessLines(path).join(", ");
      const remedy = "write HOST:PORT:DATABASE:USER:PASSWORD, without a byte-order mark before the first";
      return useless === "" ? well(path) : warning(`${path}: libpq finds nothing in line ${useless}`, remedy);
    },
  },
];
