/**
 * A file which records that a server's firewall rules may be installed. An agent needs it when it cannot query the
 * kernel, because `nft` was removed or the host is out of resources.
 *
 * The rules last only as long as the boot and the network namespace, so the file names both. It needs no fsync, because
 * a crash that loses the file also loses the rules. Spec: KERNEL-3
 */
import { readlinkSync, rmSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeAtomically } from "#shared/io/write-file.ts";
import { readBootId } from "../../os/clocks.ts";

export class FirewallRecord {
  readonly #path: string;
  readonly #table: string;

  constructor(stateDirectory: string, table: string) {
    this.#path = join(stateDirectory, "firewall");
    this.#table = table;
  }

  /** Whether these rules were sent to the kernel, and their removal was never confirmed. Null if there is no record. */
  get mayBeInstalled(): boolean | null {
    const recorded = readIfExists(this.#path);
    return recorded === null ? null : recorded === this.#content();
  }

  /** Called before the kernel is given the rules. */
  write(): void {
    try {
      writeAtomically(this.#path, { temporary: `${this.#path}.new`, content: this.#content() });
    } catch {
      // The error is ignored, because a full disk must not leave the server without its firewall. While the lease
      // lasts, the stored lease also shows that rules are installed.
    }
  }

  /** Called when the rules are gone. */
  clear(): void {
    rmSync(this.#path, { force: true });
  }

  #content(): string {
    return `${this.#table} ${readBootId()} ${readlinkSync("/proc/self/ns/net")}\n`;
  }
}
