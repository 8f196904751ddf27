/** A package signing key for the tests, in its own GnuPG home directory. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync } from "node:fs";

export class Signer {
  readonly key = "packages@example.com";
  readonly env: NodeJS.ProcessEnv;

  /** Uses the key in `home`. If that directory is missing, it is created with a new key. */
  constructor(home: string) {
    this.env = { ...process.env, GNUPGHOME: home };
    if (existsSync(home)) return;
    mkdirSync(home, { mode: 0o700 });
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
