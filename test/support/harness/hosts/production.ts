/** Runs the commands that `rex validate --production` suggests, and waits until the validation passes. */
import { spawn } from "node:child_process";
import { notYet, until } from "../until.ts";
import type { HostName } from "./hosts.ts";
import type { Installation } from "./installation.ts";
import { STORAGE } from "./storage.ts";

/**
 * Run this on a coordinator's host before its setup. It is needed because the tests' webhook receivers have private
 * addresses.
 */
export const ALLOW_RECEIVER = `mkdir -p /etc/systemd/system/interrex-coordinator.service.d; cd "$_"
printf '[Service]\\nEnvironment=REX_ALLOW_INSECURE_WEBHOOKS=true\\n' > webhooks.conf`;

export const RECEIVER_URL = "http://10.77.0.1:8080/";
const RECEIVER =
  "require('node:http').createServer((request, response) => request.resume().on('end', () => response.end())).listen(8080)";

/** Starts a server that accepts every webhook. Returns a function that stops it. */
export function startReceiver({ hosts }: Installation): () => void {
  const namespace = hosts.network.addAddress(new URL(RECEIVER_URL).hostname);
  const receiver = spawn("nsenter", [`--net=/run/netns/${namespace}`, process.execPath, "-e", RECEIVER]);
  return () => void receiver.kill();
}

interface ProductionChoices {
  standby: HostName;
  /** The receiver of webhooks. */
  url?: string;
  except?: string[];
}

/** Returns the suggested commands, all of which have been run. */
export async function makeProductionReady(
  { at }: Installation,
  { standby, url = "", except = [] }: ProductionChoices,
): Promise<string[]> {
  const validate = `rex validate --production${except.length > 0 ? ` --except ${except.join()}` : ""}`;
  const { output } = await at.mon1.run(validate);
  const lines = output
    .split(/^Run these in order.*\n/m)[1]
    ?.trimEnd()
    .split("\n");
  if (!lines) throw new Error(`${validate} has printed no commands: ${output}`);
  const values: Record<string, string> = {
    DIRECTORY: STORAGE,
    URL: url,
    FILE: "/root/interrex.json",
    STANDBY: standby,
  };
  for (const line of lines) {
    const filled = line.replaceAll(/\b[A-Z]{3,}\b/g, (word) => values[word] ?? word);
    const host = at[(/# on (\w+)$/.exec(filled)?.[1] ?? "mon1") as HostName];
    // The hosts have no ssh, so the two sides of the pipe are run separately.
    const [, remote, local] = /^\s*ssh COORDINATOR (.*) \| (.*)$/.exec(filled) ?? [];
    await (remote && local ? host.type(local, await at.mon1.type(`${remote} 2>/dev/null`)) : host.type(filled));
  }
  await until("a dataservice that lacks nothing", { deadlineMs: 600_000, everyMs: 5_000 }, async () => {
    const result = await at.mon1.run(validate);
    return result.status === 0 || notYet(result.output);
  });
  return lines;
}
