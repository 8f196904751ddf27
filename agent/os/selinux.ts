/**
 * Sets SELinux labels. A new file is labelled by its directory, and a rename keeps that label. So a copy of
 * `/var/lib/mysql` that was made next to it would stay `var_lib_t`, which the server may not open once its own unit
 * starts it again.
 */
import { existsSync } from "node:fs";
import { runSync } from "./programs.ts";

const LABEL_TIMEOUT_MS = 2_000;

/**
 * Gives `directory` the label of `reference`, which files created in it then inherit. The policy is not consulted,
 * because it may not know a data directory that an operator labelled by hand. Does nothing if `reference` has no label.
 */
export function labelLike(directory: string, reference: string): void {
  runSync(
    { file: "chcon", args: ["--no-dereference", `--reference=${reference}`, "--", directory] },
    { timeoutMs: LABEL_TIMEOUT_MS },
  );
}

/** Gives a file the label that the policy has for its path. */
export function restoreLabel(path: string): void {
  if (existsSync("/sys/fs/selinux/enforce"))
    runSync({ file: "restorecon", args: ["--", path] }, { timeoutMs: LABEL_TIMEOUT_MS });
}
