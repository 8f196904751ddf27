/** The failure of a console that has no coordinator's address. */
import { dirname, resolve } from "node:path";
import { parse } from "smol-toml";
import { formatBaseUrl } from "#shared/net/http-target.ts";
import { readIfReadable } from "#shared/io/read-file.ts";
import { type Failure, failure } from "./failure.ts";

const AGENT_CONFIG = "/etc/interrex/agent.toml";

/** On an agent's host it names that agent's coordinator. The agent's token is of no use, because it only reports. */
export function buildUnconfiguredFailure(agentFile = AGENT_CONFIG): Failure {
  const { coordinator, ca_file: ca } = readAgentConfig(agentFile);
  if (typeof coordinator !== "string" || !URL.canParse(coordinator))
    return failure(
      "invalid-configuration",
      "no coordinator is named",
      "give --url, REX_URL, or url in ~/.config/rex.toml",
    );
  const url = formatBaseUrl(new URL(coordinator));
  const trust = typeof ca === "string" ? ` REX_CA_FILE=${resolve(dirname(agentFile), ca)}` : "";
  return failure(
    "invalid-configuration",
    `this host's agent reports to ${url}, but the console has no token for that coordinator`,
    `run this where you ran \`rex create\`. Or run \`rex token create operator\` there, and here \`export REX_URL=${url}${trust} REX_TOKEN=TOKEN\``,
  );
}

function readAgentConfig(path: string): Record<string, unknown> {
  try {
    return parse(readIfReadable(path) ?? "");
  } catch {
    return {};
  }
}
