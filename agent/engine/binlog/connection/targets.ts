/** How the agent logs in to its own server. */
import { type BinlogOptions, socketPathOf } from "../options.ts";
import type { ConnectionTarget } from "./connection.ts";
import { literalPasswordOf, passwordOf } from "./option-file.ts";

export function localTarget(options: BinlogOptions, takesKey: boolean): ConnectionTarget {
  const { user, passwordFile } = options;
  return {
    at: { socketPath: socketPathOf(options) },
    user,
    password: () => passwordOf(passwordFile, user),
    otherPassword: () => literalPasswordOf(passwordFile, user),
    takesKey,
  };
}
