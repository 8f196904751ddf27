/**
 * Tells when an nftables table is deleted, as by `nft flush ruleset`, which a reload of the host's own firewall runs.
 * The kernel's flag `owner` would protect the table from that, but would delete it when the agent exits. Spec: KERNEL-1
 */
import { createInterface } from "node:readline";
import { type ChildProcess, startProcess } from "../../os/programs.ts";
import { tethered } from "../../os/tether.ts";
import { ENVIRONMENT, unref } from "./nft.ts";

export class DeletionWatch {
  readonly #line: string;
  readonly #onDeleted: () => void;
  #child: ChildProcess | null = null;

  constructor(table: string, onDeleted: () => void) {
    this.#line = `delete table inet ${table}`;
    this.#onDeleted = onDeleted;
  }

  /** Starts watching, unless it does already. Never throws, because the next lease extension restores the table too. */
  start(): void {
    if (this.#child) return;
    try {
      const { path, args, stdin } = tethered(["nft", "monitor", "destroy", "tables"]);
      const command = { file: path, args, env: ENVIRONMENT };
      const child = startProcess(command, { cwd: "/", stdio: ["pipe", "pipe", "ignore"], rank: "tool" });
      const forget = (): void => (this.#child === child ? this.stop() : undefined);
      child.once("error", forget).once("exit", forget);
      if (!child.stdin || !child.stdout) return;
      stdin.pipe(child.stdin.on("error", forget));
      createInterface(child.stdout).on("line", (line) => line.trim() === this.#line && this.#onDeleted());
      unref(child);
      this.#child = child;
    } catch {
      // The next installation of the rules tries again.
    }
  }

  stop(): void {
    this.#child?.stdin?.destroy();
    this.#child = null;
  }
}
