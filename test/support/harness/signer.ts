/** A builder's key for the tests, in a home of GnuPG of its own. */
import { execFileSync } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { join } from "node:path";

export class Signer {
  readonly key = "packages@example.com";
  readonly env: NodeJS.ProcessEnv;

  /** The home is made in `parent`, and goes with it. */
  constructor(parent: string) {
    this.env = { ...process.env, GNUPGHOME: mkdtempSync(join(parent, "gpg-")) };
    this.#run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", this.key, "rsa2048", "sign", "never");
  }

  /** Ends GnuPG's agent, which each use starts. */
  rest(): void {
    this.#run("gpgconf", "--kill", "gpg-agent");
  }

  #run(program: string, ...words: string[]): void {
    execFileSync(program, words, { env: this.env, stdio: "pipe", timeout: 120_000 });
  }
}
