/**
 * Signs with the builder's key of GnuPG, and checks each signature as a host will: with the public key alone.
 *
 * The build never makes up a key, which would be lost with the checkout. Without a key it makes no repository, because
 * an unsigned one would teach operators to use `trusted=yes`.
 */
import { mkdtempSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CannotPackage, need, run } from "./run.ts";

/** Its number in OpenPGP. */
const RSA = "1";

/** The fields of `gpg --with-colons`. */
function records(words: string[]): string[][] {
  return run("gpg", ["--with-colons", ...words])
    .split("\n")
    .map((line) => line.split(":"));
}

/** Of each primary key. */
function fingerprints(listed: string[][]): string[] {
  return listed.flatMap(([kind], index) => (kind === "sec" || kind === "pub" ? [listed[index + 1]?.[9] ?? ""] : []));
}

export function fingerprintIn(file: string): string | undefined {
  return fingerprints(records(["--show-keys", file]))[0];
}

export class Key {
  readonly fingerprint: string;
  readonly isRsa: boolean;
  /** The public key, as text. */
  readonly armored: string;
  readonly #work: string;

  /** Signs once, so that a key that cannot fails before anything is built. Throws `CannotPackage`. */
  constructor(named: string, scratch: string) {
    need("--key", "gpg", "gnupg");
    need("--key", "gpgv", "gpgv");
    const listed = secretKeys(named);
    const [fingerprint, ...others] = fingerprints(listed);
    if (fingerprint === undefined)
      throw new CannotPackage(`GnuPG has no secret key "${named}": \`gpg --list-secret-keys\` lists those that it has`);
    if (others.length > 0)
      throw new CannotPackage(`"${named}" names several keys: give one of ${[fingerprint, ...others].join(", ")}`);
    this.fingerprint = fingerprint;
    this.isRsa = listed.every((fields) => !fields[11]?.includes("s") || fields[3] === RSA);
    this.#work = mkdtempSync(join(scratch, "key-"));
    const exporting = ["--export-options", "export-minimal", "--export", fingerprint];
    this.armored = run("gpg", ["--armor", ...exporting]);
    run("gpg", ["--output", join(this.#work, "key.gpg"), ...exporting]);
    writeFileSync(join(this.#work, "key.asc"), this.armored);
    this.signBeside(join(this.#work, "key.asc"));
  }

  /** Writes `path`.asc. */
  signBeside(path: string): void {
    this.#sign("--detach-sign", path, `${path}.asc`);
    this.#verify(`${path}.asc`, path);
  }

  /** Writes the text with its signature to `signed`. */
  signInline(path: string, signed: string): void {
    this.#sign("--clearsign", path, signed);
    this.#verify(signed);
  }

  signRpm(path: string): void {
    const gpg = run("sh", ["-c", "command -v gpg"]).trim();
    const macros = [`__gpg ${gpg}`, `_gpg_name ${this.fingerprint}`, "_gpg_digest_algo sha256"];
    run("rpmsign", ["--addsign", ...macros.flatMap((macro) => ["--define", macro]), path]);
    const database = ["--dbpath", join(this.#work, "rpm")];
    run("rpmkeys", [...database, "--import", join(this.#work, "key.asc")]);
    // It succeeds for a package without a signature too.
    if (!run("rpmkeys", [...database, "--checksig", path]).includes("signatures OK"))
      throw new CannotPackage(`rpmsign has left ${path} without a signature`);
  }

  #sign(how: string, path: string, output: string): void {
    run("gpg", [
      "--yes",
      "--local-user",
      this.fingerprint,
      "--digest-algo",
      "SHA256",
      "--armor",
      "--output",
      output,
      how,
      path,
    ]);
  }

  #verify(...paths: string[]): void {
    run("gpgv", ["--keyring", join(this.#work, "key.gpg"), ...paths]);
  }
}

function secretKeys(named: string): string[][] {
  try {
    return records(["--list-secret-keys", "--", named]);
  } catch (error) {
    if (error instanceof CannotPackage && error.message.includes("No secret key")) return [];
    throw error;
  }
}
