/**
 * Makes a deb, an rpm or an archive of what was staged.
 *
 * Removal is refused while a unit needs the package, because the server would stay down after the next boot. The
 * package cannot run `rex agent remove` itself, which decides which server may start writable. An rpm is protected
 * through /etc/dnf/protected.d instead: if `%preun` failed, dnf would still remove the other packages of the
 * transaction. The default revision is the time, because a counter must be stored, and a commit does not change when
 * only Node does.
 */
import { createHash } from "node:crypto";
import { lstatSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { MANIFEST, scriptsOf, type Name, type Staged } from "./contents.ts";
import type { Processor } from "./processors.ts";
import { lines, run } from "./run.ts";

export interface Packing {
  /** An empty directory, on the file system of the staged files. */
  work: string;
  /** Compress hardly or not at all. */
  isFast: boolean;
  maintainer: string;
  revision: string;
}

export interface Format {
  /** The program that makes it, and the Debian package that has that. */
  tool: [program: string, from: string];
  /** Matches the file of any version and revision, and captures these. */
  anyBuild: (name: Name, processor: Processor) => RegExp;
  /** Returns the path of the file, in `work`. */
  pack: (staged: Staged, packing: Packing) => string;
}

export const FORMAT_NAMES = ["deb", "rpm", "tar.gz"] as const;
export type FormatName = (typeof FORMAT_NAMES)[number];

export const FORMATS: Record<FormatName, Format> = {
  deb: {
    tool: ["dpkg-deb", "dpkg"],
    anyBuild: (name, cpu) => new RegExp(`^${name}_(.+)_${cpu.deb}\\.deb$`),
    pack: deb,
  },
  rpm: {
    tool: ["rpmbuild", "rpm"],
    anyBuild: (name, cpu) => new RegExp(`^${name}-(\\d.*)\\.${cpu.rpm}\\.rpm$`),
    pack: rpm,
  },
  "tar.gz": {
    tool: ["tar", "tar"],
    anyBuild: (name, cpu) => new RegExp(`^${name}-(\\d.*)-linux-${cpu.node}\\.tar\\.gz$`),
    pack: archive,
  },
};

const { version: VERSION } = MANIFEST;

function deb(staged: Staged, { work, isFast, maintainer, revision }: Packing): string {
  const { name, summary, description, prefix, processor, glibc } = staged;
  const [root, architecture, version] = [join(work, "root"), processor.deb, `${VERSION}-${revision}`];
  const usr = linkedCopy(prefix, root);
  // Debian's zsh does not look where others do.
  if (name === "interrex") renameSync(join(usr, "share/zsh/site-functions"), join(usr, "share/zsh/vendor-completions"));
  const files = pathsIn(usr).filter((path) => lstatSync(join(usr, path)).isFile());
  const kibibytes = files.reduce((sum, path) => sum + Math.ceil(lstatSync(join(usr, path)).size / 1_024), 0);
  const relations =
    glibc === null
      ? [`Depends: interrex (= ${version}), libc6`, "Suggests: ca-certificates"]
      : // The package `rex`, a deployment tool, has a /usr/bin/rex too.
        [`Depends: libc6 (>= ${glibc}), libstdc++6, libatomic1, nftables`, "Suggests: zstd", "Conflicts: rex"];
  const { installed, removing, purged } = scriptsOf(name);
  const control = {
    control: lines([
      `Package: ${name}`,
      `Version: ${version}`,
      `Architecture: ${architecture}`,
      `Maintainer: ${maintainer}`,
      `Installed-Size: ${kibibytes}`,
      ...relations,
      "Section: database",
      "Priority: optional",
      `Description: ${summary}`,
      ...description.map((line) => ` ${line}`),
    ]),
    md5sums: lines(files.map((path) => `${md5Of(join(usr, path))}  usr/${path}`)),
    postinst: lines(["#!/bin/sh", '[ "$1" = configure ] || exit 0', installed, "exit 0"]),
    prerm: lines(["#!/bin/sh", '[ "$1" = remove ] || exit 0', removing, "exit 0"]),
    ...(purged !== null && { postrm: lines(["#!/bin/sh", '[ "$1" = purge ] || exit 0', purged, "exit 0"]) }),
  };
  mkdirSync(join(root, "DEBIAN"));
  for (const [file, text] of Object.entries(control))
    writeFileSync(join(root, "DEBIAN", file), text, { mode: text.startsWith("#!") ? 0o755 : 0o644 });
  const made = join(work, `${name}_${version}_${architecture}.deb`);
  run("dpkg-deb", ["--root-owner-group", isFast ? "-Znone" : "-Zxz", "--build", root, made]);
  return made;
}

function rpm(staged: Staged, { work, isFast, maintainer, revision }: Packing): string {
  const { name, summary, description, prefix, processor, glibc } = staged;
  const relations =
    glibc === null
      ? [`Requires: interrex = ${VERSION}-${revision}`, "Suggests: ca-certificates"]
      : [
          `Requires: glibc >= ${glibc}`,
          "Requires: libstdc++",
          "Requires: libatomic",
          // Small images have only util-linux-core: flock, but no runuser.
          "Requires: util-linux",
          "Requires: coreutils",
          "Requires: nftables",
          "Suggests: tar",
          "Suggests: zstd",
        ];
  // Directories of the system belong to its own packages.
  const listed = pathsIn(prefix).flatMap((path) => {
    // Hosts that leave out documentation keep these.
    if (/^share\/doc\/.*\/(?:copyright|NOTICES)$/.test(path)) return [`%license "/usr/${path}"`];
    if (!lstatSync(join(prefix, path)).isDirectory()) return [`"/usr/${path}"`];
    return path.includes("interrex") ? [`%dir "/usr/${path}"`] : [];
  });
  const { installed, erasing } = scriptsOf(name);
  // A %preun that fails keeps only its own package: dnf still removes the others, also those that it needs.
  const protection = `/etc/dnf/protected.d/${name}.conf`;
  const spec = [
    // Programs are packed as they are: not stripped, and not searched for what they need or offer.
    "%global __os_install_post %{nil}",
    "%global debug_package %{nil}",
    "%global _build_id_links none",
    // SHA-256. A host in FIPS mode refuses MD5.
    "%global _binary_filedigest_algorithm 8",
    `%global _binary_payload ${isFast ? "w0.gzdio" : "w6T.xzdio"}`,
    `Name: ${name}`,
    `Version: ${VERSION}`,
    `Release: ${revision}`,
    `Summary: ${summary}`,
    `License: ${MANIFEST.license}`,
    `Packager: ${literal(maintainer)}`,
    "AutoReqProv: no",
    ...relations,
    "Requires(post,preun): grep",
    "%description",
    ...description,
    "%install",
    `cp -al "${prefix}" "%{buildroot}/usr"`,
    `echo ${name} | install -D -m 644 /dev/stdin "%{buildroot}${protection}"`,
    "%post",
    literal(installed),
    "exit 0",
    "%preun",
    // In an upgrade it runs too, with 1, and after the new package's %post.
    '[ "$1" = 0 ] || exit 0',
    literal(erasing),
    "exit 0",
    "%files",
    "%defattr(-,root,root,-)",
    `%config(noreplace) ${protection}`,
    ...listed,
  ];
  writeFileSync(join(work, "spec"), lines(spec));
  const file = `${name}-${VERSION}-${revision}.${processor.rpm}.rpm`;
  const macros = { _topdir: work, _rpmdir: work, _tmppath: work, _dbpath: join(work, "db"), _rpmfilename: file };
  const defined = Object.entries(macros).flatMap(([macro, value]) => ["--define", `${macro} ${value}`]);
  run("rpmbuild", ["-bb", "--quiet", "--target", `${processor.rpm}-linux`, ...defined, join(work, "spec")]);
  return join(work, file);
}

/** Both archives have the same top directory, so that one unpacks into the other. */
function archive({ name, prefix, processor }: Staged, { work, isFast }: Packing): string {
  const top = `interrex-${VERSION}`;
  run("cp", ["-al", prefix, join(work, top)]);
  const made = join(work, `${name}-${VERSION}-linux-${processor.node}.tar.gz`);
  const asRoot = ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"];
  run("tar", [
    "--create",
    "--file",
    made,
    `--use-compress-program=gzip -n${isFast ? 1 : 9}`,
    ...asRoot,
    "-C",
    work,
    top,
  ]);
  return made;
}

/** Returns `root`/usr. */
function linkedCopy(prefix: string, root: string): string {
  const usr = join(root, "usr");
  mkdirSync(dirname(usr));
  run("cp", ["-al", prefix, usr]);
  return usr;
}

function pathsIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: "utf8" }).toSorted();
}

function md5Of(path: string): string {
  return createHash("md5").update(readFileSync(path)).digest("hex");
}

/** rpmbuild expands macros everywhere, also in a script's comments. */
function literal(text: string): string {
  return text.replaceAll("%", "%%");
}
