/**
 * Makes a program end when the agent does, however the agent dies. `setpriv --pdeathsig` would need util-linux 2.33,
 * and Red Hat 8 has 2.32.
 */
import { PassThrough } from "node:stream";

/**
 * A shell wrapper that signals the program's whole process group when its stdin is closed, which happens when the agent
 * exits. It first waits for one line of input. That line names the signal, and also shows that the agent has set the
 * process's priority.
 */
const TETHER = `read interrex_signal || exit; exec 3<&0 </dev/null
( (read _ <&3; kill -s "$interrex_signal" 0) >/dev/null 2>&1 & )
exec "$@" 3<&-`;

/**
 * Returns the command and the input to pass to `run` instead of `argv`. The program needs its own process group, so
 * `isOwnWork` must not be set.
 */
export function tethered(
  argv: readonly string[],
  signal: "KILL" | "QUIT" = "KILL",
): { path: string; args: string[]; stdin: PassThrough } {
  const stdin = new PassThrough();
  stdin.write(`${signal}\n`);
  return { path: "/bin/sh", args: ["-c", TETHER, "sh", ...argv], stdin };
}
