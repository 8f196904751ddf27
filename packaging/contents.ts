/**
 * What the two packages hold. Each is staged as a prefix: `bin`, `lib` and `share`.
 *
 * A single executable would not do, because the agent starts its helpers with `process.execPath`. There is no directory
 * for each version, because dpkg and rpm would delete the old one under a running agent. So an old agent may start the
 * new version's helpers, whose protocols have version numbers for that reason.
 */
import { chmodSync, copyFileSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { rootCertificates } from "node:tls";
import { gzipSync } from "node:zlib";
import { bashCompletion, fishCompletion, zshCompletion } from "./completion.ts";
import { assertOnlyFor, glibcFor, oldestGlibcIn } from "./libraries.ts";
import { manualPage } from "./manual-page.ts";
import { manualFiles } from "./manual.ts";
import type { PackagedNode } from "./node.ts";
import { installed, nativePackage, ROOT, textOf } from "./npm.ts";
import { runOn, type Processor } from "./processors.ts";
import { CannotPackage } from "./run.ts";

export const MANIFEST = JSON.parse(textOf("package.json")) as {
  version: string;
  license: string;
  files: string[];
  engines: { node: string };
};

export const NAMES = ["interrex", "interrex-coordinator"] as const;
export type Name = (typeof NAMES)[number];

export interface Staged {
  name: Name;
  processor: Processor;
  summary: string;
  description: string[];
  prefix: string;
  /** The oldest glibc on which it runs. Null: wherever `interrex` does, which it needs. */
  glibc: string | null;
}

const TREE = "lib/interrex";
/** What `require("koffi")` loads. The rest of that package is its source code. */
const KOFFI = ["package.json", "index.cjs", "src/koffi/index.cjs", "src/koffi/src/static.cjs"];

export function stageInterrex(prefix: string, node: PackagedNode, revision: string): Staged {
  const { processor } = node;
  const stage = new Stage(prefix);
  for (const path of ["package.json", ...MANIFEST.files.flatMap(matching)])
    stage.copy(`${TREE}/${path}`, join(ROOT, path));
  stage.copy(`${TREE}/bin/node`, node.path, PROGRAM);
  stage.write(
    `${TREE}/BUILD`,
    `package ${MANIFEST.version}-${revision} for ${processor.node}, with Node.js ${process.versions.node}\n`,
  );
  stage.write(`${TREE}/bin/rex`, textOf("packaging/files/rex"), PROGRAM);
  stage.link("bin/rex", `../${TREE}/bin/rex`);

  for (const file of KOFFI) stage.copy(`${TREE}/node_modules/koffi/${file}`, installed(`koffi/${file}`));
  const addon = `@koromix/koffi-linux-${processor.node}`;
  for (const file of ["package.json", "index.js", `linux_${processor.node}/koffi.node`])
    stage.copy(`${TREE}/node_modules/${addon}/${file}`, join(nativePackage(addon), file));

  stage.write("share/man/man1/rex.1.gz", gzipSync(manualPage(MANIFEST.version), { level: 9 }));
  stage.write("share/bash-completion/completions/rex", bashCompletion());
  stage.write("share/zsh/site-functions/_rex", zshCompletion());
  stage.write("share/fish/vendor_completions.d/rex.fish", fishCompletion());
  for (const path of manualFiles()) stage.copy(`share/doc/interrex/${path}`, join(ROOT, path));
  // Where earlier packages had them.
  for (const name of readdirSync(join(ROOT, "packaging/ansible")))
    stage.copy(`share/doc/interrex/ansible/${name}`, join(ROOT, "packaging/ansible", name));
  stage.write("share/doc/interrex/copyright", textOf("LICENSE"));
  const koffi = ["LICENSE.txt", "vendor/node-addon-api/LICENSE.md", "vendor/node-api-headers/LICENSE"];
  stage.write(
    "share/doc/interrex/NOTICES",
    textOf("dist/NOTICES") +
      notice("koffi", koffi.map((file) => readFileSync(installed(`koffi/${file}`), "utf8").trim()).join("\n\n")) +
      notice(`Node.js ${process.versions.node}`, node.licence),
  );
  assertOnlyFor(prefix, processor);
  const answer = runOn(processor, join(prefix, TREE, "bin/node"), [join(prefix, TREE, "cli/rex.mjs"), "--version"]);
  if (answer.trim() !== MANIFEST.version)
    throw new CannotPackage(`the packed rex --version printed "${answer.trim()}"`);
  return {
    name: "interrex",
    summary: "automatic failover for PostgreSQL, MariaDB and MySQL",
    description: [
      "The agent that runs beside each database server, and the console, rex.",
      "The package brings its own Node.js, and starts nothing: see rex(1).",
    ],
    prefix,
    processor,
    glibc: oldestGlibcIn(prefix),
  };
}

/** workerd is where npm would put it, behind a script that chooses its C library. */
export function stageCoordinator(prefix: string, processor: Processor): Staged {
  const stage = new Stage(prefix);
  const native = `@cloudflare/workerd-${processor.workerd}`;
  const [workerd, folder] = [join(nativePackage(native), "bin/workerd"), `${TREE}/node_modules/${native}`];
  stage.copy(`${TREE}/node_modules/workerd/package.json`, installed("workerd/package.json"));
  stage.write(`${folder}/bin/workerd`, textOf("packaging/files/workerd"), PROGRAM);
  stage.copy(`${folder}/libexec/workerd`, workerd, PROGRAM);
  // These CA certificates are for webhooks from a host that has none.
  stage.write(`${folder}/authorities.pem`, `${rootCertificates.join("\n")}\n`);
  // Some builds of workerd need glibc 2.35, which is newer than that of Debian 11, Red Hat 8 and 9, and Amazon Linux 2023.
  const glibc = glibcFor(workerd, processor);
  for (const [name, path] of glibc.files)
    stage.copy(`${folder}/glibc/${name}`, path, name === "ld.so" ? PROGRAM : DATA);

  stage.write("share/doc/interrex-coordinator/copyright", textOf("LICENSE"));
  const { version } = JSON.parse(readFileSync(installed("workerd/package.json"), "utf8")) as { version: string };
  const source = `Its source, which names the libraries in it, such as V8: https://github.com/cloudflare/workerd/tree/v${version}`;
  stage.write(
    "share/doc/interrex-coordinator/NOTICES",
    "This package contains the following software.\n" +
      notice(`workerd ${version} (Apache-2.0)`, `Cloudflare's build, unchanged.\n${source}\n\n${apacheLicence()}`) +
      notice(
        "Mozilla's certificate authorities (MPL-2.0)",
        `As Node.js ${process.versions.node} has them. The licence: https://mozilla.org/MPL/2.0/`,
      ) +
      notice("GNU C Library (LGPL-2.1-or-later)", glibc.notice),
  );
  assertOnlyFor(prefix, processor);
  const carried = join(prefix, folder, "glibc");
  runOn(processor, join(carried, "ld.so"), [
    "--library-path",
    carried,
    join(prefix, folder, "libexec/workerd"),
    "--version",
  ]);
  return {
    name: "interrex-coordinator",
    summary: "self-hosted coordinator of Interrex",
    description: ["Adds workerd, on which `rex coordinator` runs. Database hosts do not need it."],
    prefix,
    processor,
    glibc: null,
  };
}

export interface Scripts {
  /** After an installation or an upgrade. */
  installed: string;
  /** Before a removal, which it may refuse. */
  removing: string;
  /** In its place, where nothing can be refused. */
  erasing: string;
  purged: string | null;
}

export function scriptsOf(name: Name): Scripts {
  return {
    installed: textOf(`packaging/files/${name}.installed`),
    removing: textOf(`packaging/files/${name}.removing`),
    erasing: textOf(`packaging/files/${name}.erasing`),
    purged: name === "interrex" ? null : textOf(`packaging/files/${name}.purged`),
  };
}

/** The terms alone: the appendix may name a work's owner. */
function apacheLicence(): string {
  return textOf("LICENSE").replace(/(?<=END OF TERMS AND CONDITIONS)[^]*/, "");
}

function notice(title: string, text: string): string {
  return `\n${"=".repeat(80)}\n${title}\n\n${text}\n`;
}

/** The files that an entry of package.json's `files` names. Only a name can begin with `*`. */
function matching(pattern: string): string[] {
  if (!basename(pattern).startsWith("*")) return [pattern];
  return readdirSync(join(ROOT, dirname(pattern)))
    .filter((name) => name.endsWith(basename(pattern).slice(1)))
    .map((name) => join(dirname(pattern), name));
}

const [DATA, PROGRAM] = [0o644, 0o755];

/** Every account may read what is staged, whatever the modes in the checkout: the coordinator has an account of its own. */
class Stage {
  readonly #prefix: string;

  constructor(prefix: string) {
    this.#prefix = prefix;
  }

  copy(path: string, from: string, mode = DATA): void {
    const to = this.#prepare(path);
    copyFileSync(from, to);
    chmodSync(to, mode);
  }

  write(path: string, content: string | Buffer, mode = DATA): void {
    writeFileSync(this.#prepare(path), content, { mode });
  }

  link(path: string, target: string): void {
    symlinkSync(target, this.#prepare(path));
  }

  #prepare(path: string): string {
    const whole = join(this.#prefix, path);
    mkdirSync(dirname(whole), { recursive: true });
    return whole;
  }
}
