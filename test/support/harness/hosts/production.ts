/** Types what `rex validate --production` prints, until it is content. */
import { spawn } from "node:child_process";
import { notYet, until } from "../until.ts";
import type { HostName } from "./hosts.ts";
import type { Installation } from "./installation.ts";
import { STORAGE } from "./storage.ts";

/** For a coordinator's host, before its setup: the receivers of tests have private addresses. */
export const ALLOW_RECEIVER = `mkdir -p /etc/systemd/system/interrex-coordinator.service.d; cd "$_"
printf '[Service]\\nEnvironment=REX_ALLOW_INSECURE_WEBHOOKS=true\\n' > webhooks.conf`;

export const RECEIVER_URL = "http://10.77.0.1:8080/";
const RECEIVER =
  "require('node:http').createServer((request, response) => request.resume().on('end', () => response.end())).listen(8080)";

/** Accepts every webhook. Returns the function that stops it. */
export function startReceiver({ hosts }: Installation): () => void {
  const namespace = hosts.network.addAddress(new URL(RECEIVER_URL).hostname);
  const receiver = spawn("nsenter", [`--net=/run/netns/${namespace}`, process.execPath, "-e", RECEIVER]);
  return () => void receiver.kill();
}

interface Choices {
  standby: HostName;
  /** The receiver of webhooks. */
  url?: string;
  except?: string[];
}

/** Returns the lines that were typed. */
export async function makeFit({ at }: Installation, { standby, url = "", except = [] }: Choices): Promise<string[]> {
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
    // The hosts have no ssh.
    const [, remote, local] = /^\s*ssh COORDINATOR (.*) \| (.*)$/.exec(filled) ?? [];
    await (remote && local ? host.type(local, await at.mon1.type(`${remote} 2>/dev/null`)) : host.type(filled));
  }
  await until("a dataservice that lacks nothing", { deadlineMs: 600_000, everyMs: 5_000 }, async () => {
    const answer = await at.mon1.run(validate);
    return answer.status === 0 || notYet(answer.output);
  });
  return lines;
}
