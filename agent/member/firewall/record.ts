/**
 * Remembers that the kernel may hold a server's rules, for an agent that cannot ask the kernel: `nft` may have been
 * removed, or the host may be short of what a program needs.
 *
 * The rules end with the boot and with the network namespace, so the record names both. It needs no fsync: a crash
 * that loses the file ends the boot as well.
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

  /** Whether the kernel was given these rules, and was not seen to remove them; null without a record. */
  get mayStand(): boolean | null {
    const recorded = readIfExists(this.#path);
    return recorded === null ? null : recorded === this.#content();
  }

  /** Called before the kernel is given the rules. */
  keep(): void {
    try {
      writeAtomically(this.#path, { temporary: `${this.#path}.new`, content: this.#content() });
    } catch {
      // A full disk must not cost the server its firewall. While the lease runs, that says the same.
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
