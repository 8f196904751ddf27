/** The repositories for apt and dnf. Each is one directory, with every build that was added to it, for all processors. */
import { existsSync, linkSync, mkdirSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import type { FormatName } from "./formats.ts";
import { CannotPackage, lines, run } from "./run.ts";
import { fingerprintIn, type Key } from "./signing.ts";

const PUBLIC_KEY = "interrex.asc";

export interface Repository {
  /** Of its directory. */
  name: string;
  /** The format of its packages. */
  format: FormatName;
  /** The programs that make it, each with the Debian package that has it. */
  tools: [program: string, from: string][];
  /** Writes the index of the packages in the directory, and the file that a host needs. */
  index: (directory: string, key: Key, url: string) => void;
}

export const REPOSITORIES: Repository[] = [
  { name: "apt", format: "deb", tools: [["apt-ftparchive", "apt-utils"]], index: indexForApt },
  {
    name: "dnf",
    format: "rpm",
    tools: [
      ["createrepo_c", "createrepo-c"],
      ["rpmsign", "rpm"],
    ],
    index: indexForDnf,
  },
];

/** The names of the packages that it has in `out`. */
export function packagesOf({ name, format }: Repository, out: string): string[] {
  return existsSync(join(out, name)) ? readdirSync(join(out, name)).filter((file) => file.endsWith(`.${format}`)) : [];
}

/** Hosts that know the former key would refuse the repository. Throws `CannotPackage`. */
export function assertSameKey({ name }: Repository, out: string, key: Key): void {
  const directory = join(out, name);
  if (!existsSync(directory)) return;
  if (!existsSync(join(directory, PUBLIC_KEY)))
    throw new CannotPackage(`${directory} is not a repository of Interrex: move it away, or name another --out`);
  const former = fingerprintIn(join(directory, PUBLIC_KEY));
  if (former !== key.fingerprint)
    throw new CannotPackage(
      `${directory} is signed with ${former}, not ${key.fingerprint}: use that key, or name another --out`,
    );
}

export interface Publishing {
  out: string;
  scratch: string;
  /** Where hosts find `out`. */
  url: string;
  key: Key;
}

/** Makes it anew in `scratch`, of its former packages and these. Returns a function that puts it in the former's place. */
export function prepare(repository: Repository, added: string[], { out, scratch, url, key }: Publishing): () => void {
  const [fresh, place] = [join(scratch, repository.name), join(out, repository.name)];
  mkdirSync(fresh);
  for (const path of [...packagesOf(repository, out).map((file) => join(place, file)), ...added])
    linkSync(path, join(fresh, basename(path)));
  repository.index(fresh, key, `${url}/${repository.name}`);
  writeFileSync(join(fresh, PUBLIC_KEY), key.armored);
  return () => {
    if (existsSync(place)) renameSync(place, `${fresh}.former`);
    renameSync(fresh, place);
  };
}

function indexForApt(directory: string, key: Key, url: string): void {
  const onlySha256 = ["--no-md5", "--no-sha1", "--no-sha512"];
  writeFileSync(join(directory, "Packages"), run("apt-ftparchive", [...onlySha256, "packages", "."], directory));
  const fields = ["Origin", "Label"].flatMap((field) => ["-o", `APT::FTPArchive::Release::${field}=Interrex`]);
  const release = join(directory, "Release");
  writeFileSync(release, run("apt-ftparchive", [...onlySha256, ...fields, "release", "."], directory));
  key.signInline(release, join(directory, "InRelease"));
  // The key is trusted for this repository alone.
  const embedded = key.armored
    .trim()
    .split("\n")
    .map((line) => ` ${line || "."}`);
  writeFileSync(
    join(directory, "interrex.sources"),
    lines(["Types: deb", `URIs: ${url}`, "Suites: ./", "Signed-By:", ...embedded]),
  );
}

function indexForDnf(directory: string, key: Key, url: string): void {
  // Later versions choose zstd, which Red Hat 8 did not read at first.
  run("createrepo_c", ["--quiet", "--no-database", "--general-compress-type=gz", directory]);
  key.signBeside(join(directory, "repodata/repomd.xml"));
  writeFileSync(
    join(directory, "interrex.repo"),
    lines([
      "[interrex]",
      "name=Interrex",
      `baseurl=${url}`,
      "gpgcheck=1",
      "repo_gpgcheck=1",
      // A key from the repository's own address would prove nothing about it.
      `gpgkey=file:///etc/pki/rpm-gpg/${PUBLIC_KEY}`,
    ]),
  );
}
