/**
 * Whether the server's program accepts its configuration when the agent starts it. Asked for one setting, it reads all.
 */
import { join } from "node:path";
import type { EngineCheck } from "../../engine.ts";
import { failing, well } from "../../finding.ts";
import { Deadline } from "../../../deadline.ts";
import { operatorArguments } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { lastWords } from "../../host/run-program.ts";
import { runProgram } from "../host/run-program.ts";
import { majorOfCluster } from "../server/version.ts";

const LOOK_MS = 3_000;

export async function startChecks(options: PostgresOptions): Promise<EngineCheck[]> {
  const { binDirectory, dataDirectory } = options;
  // Another check reports what is wrong with the directory itself.
  if (majorOfCluster(dataDirectory) === null) return [];
  const said = await runProgram({
    path: join(binDirectory, "postgres"),
    args: ["-D", dataDirectory, ...operatorArguments(options), "-C", "config_file"],
    owner: options,
    // In the data directory it would be taken for the server.
    workingDirectory: "/",
    deadline: new Deadline(LOOK_MS),
  });
  const name = "start by the agent";
  if (said.ok) return [well(name, `with ${said.output.trim()}`)];
  // The first complaint names the cause. Each line begins with the prefix of the server's log.
  const cause = /^.*?\b(?:LOG|ERROR|FATAL): +(.+)$/m.exec(said.output)?.[1] ?? lastWords(said);
  return [failing(name, cause, "correct that, or name the right postgresql.conf in server.config_file")];
}
