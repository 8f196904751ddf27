/** The entry point of `rex agent --check`. */
import { ConfigError, readConfig } from "../../config/config.ts";
import { checkAgent } from "./check.ts";
import { raisePriority } from "../../os/priority.ts";

export async function checkMain({ config, json }: { config: string; json: boolean }): Promise<number> {
  // Raise the priority as the agent does, because one of the checks is whether that worked.
  raisePriority();
  try {
    return await checkAgent(readConfig(config), { json });
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    process.stderr.write(`${error.message}\n`);
    return 1;
  }
}
