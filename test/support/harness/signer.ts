/** A package signing key for the tests, in its own GnuPG home directory. */
import { execFileSync } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { join } from "node:path";

export class Signer {
  readonly key = "packages@example.com";
  readonly env: NodeJS.ProcessEnv;

  /** The home directory is created in `parent`, and is removed with it. */
  constructor(parent: string) {
    this.env = { ...process.env, GNUPGHOME: mkdtempSync(join(parent, "gpg-")) };
    this.#run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", this.key, "rsa2048", "sign", "never");
  }

  /** Stops gpg-agent, which each use of the key starts. */
  stopAgent(): void {
    this.#run("gpgconf", "--kill", "gpg-agent");
  }

  #run(program: string, ...args: string[]): void {
    execFileSync(program, args, { env: this.env, stdio: "pipe", timeout: 120_000 });
  }
}
