/** Makes a release in a clone. The checkout gets its commits, its tag and its files only when every step has succeeded. */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { writeChecksums } from "../build.ts";
import { FORMAT_NAMES } from "../formats.ts";
import { ROOT, textOf } from "../npm.ts";
import { CannotPackage, need, run, say } from "../run.ts";
import { Key } from "../signing.ts";
import { datedChangelog, replaceIn, setVersion } from "./version.ts";

const RELEASES = join(ROOT, "dist", "release");
const RECORDINGS = "test/fixtures/released";

export interface Options {
  key: string;
  url: string;
  maintainer: string;
  arch: string;
  node?: string;
  bases: string[];
  rehearse?: true;
}

const git = (checkout: string, ...words: string[]): string => run("git", words, checkout).trim();

/** Returns the directory of its files. Throws `CannotPackage`. */
export function release(version: string, options: Options): string {
  const tag = `v${version}`;
  if (git(ROOT, "status", "--porcelain") !== "") throw new CannotPackage("the checkout has changes: commit them");
  if (git(ROOT, "tag", "--list", tag) !== "") throw new CannotPackage(`the tag ${tag} exists: give a higher version`);
  const today = new Date().toISOString().slice(0, 10);
  const { text, notes } = datedChangelog(textOf("CHANGELOG.md"), version, today);
  need("a release", "podman", "podman");
  mkdirSync(RELEASES, { recursive: true });
  const scratch = mkdtempSync(join(RELEASES, ".unfinished-"));
  try {
    const key = new Key(options.key, scratch);
    const clone = cloneInto(scratch);
    writeFileSync(join(clone, "CHANGELOG.md"), text);
    setVersion(clone, version);
    git(clone, "commit", "--all", "--message", `Release ${version}`);
    git(clone, "tag", "--annotate", tag, "--message", `Interrex ${version}`);
    say("Installing the npm packages ...");
    run("npm", ["ci", "--prefer-offline", "--no-audit"], clone);
    record(clone, version);

    const files = buildFiles(clone, version, options);
    writeFileSync(join(files, "NOTES.md"), notes);
    writeChecksums(
      files,
      readdirSync(files).filter((name) => name.startsWith("interrex")),
      key,
    );
    const out = join(RELEASES, options.rehearse ? `${version}-rehearsal` : version);
    if (options.rehearse) writeFileSync(join(files, "COMMITS.txt"), git(clone, "log", "--stat", `${tag}^..`));
    else {
      git(ROOT, "pull", "--ff-only", "--no-tags", clone, "HEAD");
      git(ROOT, "fetch", clone, "tag", tag);
    }
    rmSync(out, { recursive: true, force: true });
    renameSync(files, out);
    return out;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** The clone commits in the name that the checkout would use. */
function cloneInto(scratch: string): string {
  const clone = join(scratch, "interrex");
  const [name, email] = git(ROOT, "var", "GIT_AUTHOR_IDENT").split(/ <|>/);
  git(ROOT, "clone", "--config", `user.name=${name}`, "--config", `user.email=${email}`, ROOT, clone);
  return clone;
}

/** A recording names the released commit, so it needs a commit of its own. One that exists never changes. */
function record(clone: string, version: string): void {
  const number = String(PROTOCOL_VERSION);
  if (existsSync(join(clone, RECORDINGS, number))) return;
  say(`Recording format ${number} on real servers ...`);
  run(process.execPath, ["scripts/run.mjs", join(RECORDINGS, "record.ts"), number], clone);
  const commit = git(clone, "rev-parse", "HEAD");
  replaceIn(join(clone, RECORDINGS, "read.ts"), /^const COMMITS[^}]*/m, `$&  ${number}: "${commit}",\n`);
  git(clone, "add", RECORDINGS);
  git(clone, "commit", "--message", `Record what ${version} stores and sends`);
}

/** Returns their directory, which is where the Containerfiles expect the packages. */
function buildFiles(clone: string, version: string, options: Options): string {
  const { key, url, maintainer, arch, node, bases, rehearse } = options;
  const files = join(clone, "dist", "packages");
  say("Building the packages ...");
  const flags = ["--key", key, "--url", url, "--maintainer", maintainer, "--arch", arch];
  if (node !== undefined) flags.push("--node", node);
  // A format that is named cannot be left out.
  flags.push("--format", FORMAT_NAMES.join());
  run("npm", ["run", "package", "--", ...flags, ...(rehearse ? ["--fast"] : [])], clone);

  const images = [
    ...["coordinator", "router"].map((kind) => ({ kind, name: kind, words: [] })),
    ...bases.map((base) => ({
      kind: "member",
      name: base.replaceAll(/[/:]/g, "-"),
      words: ["--build-arg", `BASE=docker.io/${base}`],
    })),
  ];
  for (const { kind, name, words } of images) {
    const image = `localhost/interrex/${name}:${version}${rehearse ? "-rehearsal" : ""}`;
    say(`Building ${image} ...`);
    run(
      "podman",
      ["build", "--format=docker", `--file=packaging/containers/${kind}.Containerfile`, "--tag", image, ...words, "."],
      clone,
    );
    run("podman", ["save", "--output", join(files, `interrex-${name}-${version}-${process.arch}.image.tar`), image]);
  }

  say("Building the manual ...");
  run("npm", ["run", "manual"], clone);
  run(
    "tar",
    ["-czf", join(files, `interrex-manual-${version}.tar.gz`), "--owner=0", "--group=0", "-C", "dist", "manual"],
    clone,
  );
  return files;
}
