/**
 * SELinux labels a new file by its directory, and a rename keeps that label. So a copy of `/var/lib/mysql` that was made beside it
 * would stay `var_lib_t`, which the server may not open once its own unit starts it again.
 */
import { existsSync } from "node:fs";
import { runSync } from "./programs.ts";

const LABEL_MS = 2_000;

/**
 * What is created in `directory` from now on inherits the label. It comes from `model` and not from the policy, which may not know
 * a data directory that an operator has labelled by hand. Does nothing where `model` has no label.
 */
export function labelLike(directory: string, model: string): void {
  runSync(
    { file: "chcon", args: ["--no-dereference", `--reference=${model}`, "--", directory] },
    { timeoutMs: LABEL_MS },
  );
}

/** Gives a file the label that the policy has for its path. */
export function restoreLabel(path: string): void {
  if (existsSync("/sys/fs/selinux/enforce"))
    runSync({ file: "restorecon", args: ["--", path] }, { timeoutMs: LABEL_MS });
}
