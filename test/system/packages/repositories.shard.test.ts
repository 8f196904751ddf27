/** The signed repositories of `npm run package`, with Debian's apt and dnf in directories, and its arm64 under qemu. */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import { LAYOUT_VERSION } from "../../../agent/connector/carrier/slots.ts";
import { isInstalled } from "../../../scripts/fetch/cache.mjs";
import { Signer } from "../../support/harness/signer.ts";
import { assertOnlyFor } from "../../../packaging/libraries.ts";
import { processorNamed } from "../../../packaging/processors.ts";
import { ROOT } from "../../support/runner/suites.ts";
import { arm64Root, AS_NODE_26 } from "./arm64-root.ts";

const LONG_MS = 600_000;
const TOOLS = ["apt-ftparchive", "createrepo_c", "rpmsign", "dnf", "gpg", "qemu-aarch64", "mmdebstrap"];
const IS_EQUIPPED = process.getuid?.() === 0 && process.arch === "x64" && TOOLS.every(isInstalled);
const BOTH = ["interrex", "interrex-coordinator"];

let scratch: string;
let out: string;
let signer: Signer;
let stranger: Signer;

/** Returns standard output and error. */
async function run(program: string, words: string[], options: object = {}): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(program, words, { timeout: LONG_MS, cwd: scratch, ...options });
  return stdout + stderr;
}

function pack(words: string[], env: object = signer.env): Promise<string> {
  const always = ["--fast", "--format", "deb,rpm", "--out", out, "--key", signer.key];
  return run("npm", ["run", "-s", "package", "--", ...always, ...words], { cwd: ROOT, env });
}

function write(path: string, text: string, mode = 0o644): void {
  fs.mkdirSync(join(path, ".."), { recursive: true });
  fs.writeFileSync(path, text, { mode });
}

/** Changes one byte of a file while `work` runs. */
async function whileChanged(path: string, work: () => Promise<void>): Promise<void> {
  const [file, byte] = [fs.openSync(path, "r+"), Buffer.alloc(1)];
  const at = fs.fstatSync(file).size >> 1;
  fs.readSync(file, byte, 0, 1, at);
  fs.writeSync(file, Buffer.from([byte[0]! ^ 1]), 0, 1, at);
  try {
    await work();
  } finally {
    fs.writeSync(file, byte, 0, 1, at);
    fs.closeSync(file);
  }
}

/** A host that has the C libraries, nftables and `sources`, and nothing else. */
function aptHost(
  name: string,
  architecture: string,
  sources = fs.readFileSync(join(out, "apt/interrex.sources"), "utf8"),
) {
  const root = join(scratch, name);
  const stanza = (each: string) =>
    `Package: ${each}\nStatus: install ok installed\nVersion: 2.41\nArchitecture: ${architecture}\nMaintainer: x\nDescription: x\n`;
  write(join(root, "var/lib/dpkg/status"), ["libc6", "libstdc++6", "libatomic1", "nftables"].map(stanza).join("\n"));
  write(join(root, "etc/apt/sources.list.d/interrex.sources"), sources);
  for (const path of [
    "etc/apt/apt.conf.d",
    "etc/apt/preferences.d",
    "var/lib/apt/lists",
    "var/cache/apt/archives",
    "var/log/apt",
  ])
    fs.mkdirSync(join(root, path), { recursive: true });
  const dpkg = [
    `--root=${root}`,
    `--log=${root}/log`,
    "--force-script-chrootless,architecture,depends,bad-path,unsafe-io",
  ];
  const settings = [
    `Dir "${root}"`,
    `Dir::State::Status "${root}/var/lib/dpkg/status"`,
    `APT::Architecture "${architecture}"`,
  ];
  settings.push(`APT::Architectures "${architecture}"`, ...dpkg.map((option) => `DPkg::Options:: "${option}"`));
  write(join(root, "apt.conf"), settings.map((line) => `${line};\n`).join(""));
  const env = { ...process.env, LC_ALL: "C", APT_CONFIG: join(root, "apt.conf") };
  return { root, apt: (...words: string[]) => run("apt-get", ["--yes", ...words], { env }) };
}

/** A host with a shell and grep for the scripts, and a package that has the names of Red Hat's. */
async function dnfHost(name: string, key = join(out, "dnf/interrex.asc")) {
  const root = join(scratch, name);
  fs.mkdirSync(root);
  await run("sh", [
    "-c",
    `cp -L --parents /bin/sh /bin/grep $(ldd /bin/sh /bin/grep | grep -o '/lib[^ ]*') "$0"`,
    root,
  ]);
  const provided = [
    "/bin/sh",
    "glibc = 2.28",
    "libstdc++",
    "libatomic",
    "util-linux",
    "coreutils",
    "grep",
    "nftables",
  ].join(", ");
  const spec = `Name: base\nVersion: 1\nRelease: 1\nSummary: x\nLicense: x\nProvides: ${provided}\n%description\n%files\n`;
  write(join(root, "base.spec"), spec);
  await run("rpmbuild", [
    "-bb",
    "--define",
    `_topdir ${root}/base`,
    "--define",
    "_rpmfilename base.rpm",
    join(root, "base.spec"),
  ]);
  const rpm = (...words: string[]) => run("rpm", ["--root", root, ...words]);
  await rpm("--install", join(root, "base/RPMS/base.rpm"));
  write(join(root, "etc/yum.repos.d/interrex.repo"), fs.readFileSync(join(out, "dnf/interrex.repo"), "utf8"));
  // dnf seeks both outside the root.
  const settings = [`interrex.gpgkey=file://${key}`, `protected_packages=glob:${root}/etc/dnf/protected.d/*.conf`];
  const always = [
    "--assumeyes",
    "--refresh",
    `--installroot=${root}`,
    "--releasever=9",
    ...settings.map((each) => `--setopt=${each}`),
  ];
  return {
    root,
    rpm,
    dnf: (...words: string[]) => run("dnf", [...always, ...words], { env: { ...process.env, LC_ALL: "C" } }),
  };
}

const buildAt = (root: string): Promise<string> => run(join(root, "usr/bin/rex"), ["--version"]);

test("a CPU architecture is recognised by its Node, Debian and Red Hat names", () => {
  const named = ["x64", "amd64", "x86_64", "arm64", "aarch64", "armhf"].map((name) => processorNamed(name)?.node);
  expect(named).toEqual(["x64", "x64", "x64", "arm64", "arm64", undefined]);
});

describe.for(IS_EQUIPPED ? ["the repositories"] : [])("%s", { timeout: LONG_MS }, () => {
  let debian: ReturnType<typeof aptHost>;
  let redHat: Awaited<ReturnType<typeof dnfHost>>;

  beforeAll(async () => {
    scratch = fs.mkdtempSync(join(tmpdir(), "interrex-repositories-"));
    fs.chmodSync(scratch, 0o755);
    [out, signer, stranger] = [
      join(scratch, "out"),
      new Signer(join(scratch, "signer")),
      new Signer(join(scratch, "stranger")),
    ];
    await pack(["--revision", "9"]);
    [debian, redHat] = [aptHost("debian", "amd64"), await dnfHost("red-hat")];
  }, LONG_MS);

  afterAll(() => {
    for (const each of [signer, stranger]) each.stopAgent();
    fs.rmSync(scratch, { recursive: true, force: true });
  }, LONG_MS);

  test("apt and dnf refuse a repository signed with another key", async () => {
    const key = await run("gpg", ["--armor", "--export"], { env: stranger.env });
    write(join(scratch, "stranger.asc"), key);
    const sources = `Types: deb\nURIs: file://${out}/apt\nSuites: ./\nSigned-By: ${scratch}/stranger.asc\n`;
    await expect(aptHost("wary-debian", "amd64", sources).apt("update")).rejects.toThrow("is not signed");
    const { dnf } = await dnfHost("wary-red-hat", join(scratch, "stranger.asc"));
    await expect(dnf("install", "interrex")).rejects.toThrow("repomd.xml GPG signature verification error");
  });

  test("apt and dnf refuse a changed package", async () => {
    await debian.apt("update");
    await whileChanged(join(out, `apt/interrex_${RELEASE}-9_amd64.deb`), () =>
      expect(debian.apt("install", "interrex")).rejects.toThrow("Hash Sum mismatch"),
    );
    await whileChanged(join(out, `dnf/interrex-${RELEASE}-9.x86_64.rpm`), () =>
      expect(redHat.dnf("install", "interrex")).rejects.toThrow("incorrect checksum"),
    );
  });

  test("apt and dnf install both packages, and upgrade to the next revision", async () => {
    await debian.apt("install", "interrex-coordinator");
    await redHat.dnf("install", "interrex-coordinator");
    for (const { root } of [debian, redHat]) {
      expect(await buildAt(root)).toContain(`package ${RELEASE}-9 for x64`);
      write(
        join(root, "etc/systemd/system/interrex-agent.service"),
        "[Service]\nExecStart=/usr/lib/interrex/bin/node\n",
      );
    }
    await pack(["--revision", "10"]);
    await debian.apt("update");
    for (const said of [await debian.apt("install", "interrex"), await redHat.dnf("upgrade", "interrex")]) {
      expect(said).toContain("the agent was not restarted");
      expect(said).not.toMatch(/WARNING: this host|scriptlet failed/);
    }
    for (const { root } of [debian, redHat]) expect(await buildAt(root)).toContain(`package ${RELEASE}-10 for x64`);
    expect(await run("dpkg-query", [`--root=${debian.root}`, "--show", ...BOTH])).toBe(
      BOTH.map((name) => `${name}\t${RELEASE}-10\n`).join(""),
    );
    expect(await redHat.rpm("--query", ...BOTH)).toBe(BOTH.map((name) => `${name}-${RELEASE}-10.x86_64\n`).join(""));
    expect(fs.globSync("*.deb", { cwd: out }).toSorted()).toEqual(
      BOTH.map((name) => `${name}_${RELEASE}-10_amd64.deb`).toSorted(),
    );
    await run("gpg", ["--verify", "SHA256SUMS.asc", "SHA256SUMS"], { cwd: out, env: signer.env });
  });

  test("dnf refuses to remove the packages, and rpm warns, while the agent is set up", async () => {
    await expect(redHat.dnf("remove", "interrex")).rejects.toThrow("protected packages: interrex");
    expect(await redHat.rpm("--erase", ...BOTH)).toContain("WARNING: this host's agent is set up");
    expect(fs.globSync("{usr,etc/dnf}/**/interrex*", { cwd: redHat.root })).toEqual([]);
  });

  test("a build with an old revision or the wrong signing key is refused, and leaves the repositories unchanged", async () => {
    const before = fs.readdirSync(out, { recursive: true });
    await expect(pack(["--revision", "10"])).rejects.toThrow("has the revision 10: give a --revision above it");
    await expect(pack([], stranger.env)).rejects.toThrow("use that key, or name another --out");
    await expect(pack(["--key", "nobody@example.com"])).rejects.toThrow('no secret key "nobody@example.com"');
    expect(fs.readdirSync(out, { recursive: true })).toEqual(before);
  });

  describe("with arm64", () => {
    let tree: string;
    let qemu: string[];

    beforeAll(async () => {
      const root = arm64Root();
      const node = ["--node", join(root, "usr/bin/node"), "--allow-unsupported-node"];
      await pack(["--arch", "arm64", "--revision", "10", ...node], {
        ...signer.env,
        ...AS_NODE_26,
        QEMU_LD_PREFIX: root,
      });
      const host = aptHost("arm64", "arm64");
      await host.apt("update");
      await host.apt("install", "interrex-coordinator");
      tree = join(host.root, "usr/lib/interrex");
      qemu = ["-L", root, join(tree, "bin/node")];
    }, LONG_MS);

    test("the repositories have both architectures, and each package has binaries of only one", async () => {
      const listed = await redHat.dnf("repoquery", "--forcearch=aarch64");
      for (const name of BOTH) expect(listed).toContain(`${name}-0:${RELEASE}-10.aarch64`);
      expect(fs.readFileSync(join(out, "apt/Packages"), "utf8")).toContain("Architecture: amd64");
      const heads = fs
        .readdirSync(tree, { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile())
        .map((entry) => fs.readFileSync(join(entry.parentPath, entry.name)).toString("latin1", 0, 20));
      // The field e_machine, in which 183 is AArch64.
      expect(new Set(heads.filter((head) => head.startsWith("\x7fELF")).map((head) => head.charCodeAt(18)))).toEqual(
        new Set([183]),
      );
      expect(() => assertOnlyFor(tree, processorNamed("x64")!)).toThrow("is not for x64");
    });

    test("under qemu the connector's forwarding thread (the carrier) finds its native module", async () => {
      const workerData = JSON.stringify({ layout: LAYOUT_VERSION, epoll: -1, quiet: { chunks: 1, forMs: 0 } });
      const program = `new worker_threads.Worker("./dist/agent/carrier.cjs", { workerData: ${workerData} })
        .on("message", ({ kind }) => console.log(process.arch, kind))`;
      expect(await run("qemu-aarch64", [...qemu, "--eval", program], { cwd: tree })).toBe("arm64 ready\n");
    });

    test("under qemu the coordinator runs on the package's C library, and `rex create` succeeds", async ({
      onTestFinished,
    }) => {
      // The kernel cannot start workerd itself.
      const folder = join(tree, "node_modules/@cloudflare/workerd-linux-arm64");
      const loader = `${folder}/glibc/ld.so --library-path ${folder}/glibc`;
      const noRestart = "export GLIBC_TUNABLES=glibc.pthread.rseq=0";
      write(
        join(folder, "bin/workerd"),
        `#!/bin/sh\n${noRestart}\nexec qemu-aarch64 ${loader} ${folder}/libexec/workerd "$@"\n`,
      );
      const [rex, env] = [
        [...qemu, join(tree, "cli/rex.mjs")],
        { PATH: process.env["PATH"], HOME: scratch, ...AS_NODE_26 },
      ];
      const coordinator = spawn("qemu-aarch64", [...rex, "coordinator", "--data", "data", "--port", "0"], {
        cwd: scratch,
        env,
        stdio: ["ignore", "pipe", fs.openSync(join(scratch, "log"), "a")],
      });
      const ended = once(coordinator, "exit");
      onTestFinished(async () => void (coordinator.kill("SIGTERM") && (await ended)), LONG_MS);
      const first = await createInterface(coordinator.stdout!)[Symbol.asyncIterator]().next();
      const url = /^Coordinator answers at (\S+);/.exec(String(first.value))?.[1];
      if (url === undefined) throw new Error(fs.readFileSync(join(scratch, "log"), "utf8"));
      const access = ["--url", url, "--token-file", "data/secrets.json", "--timeout", "120", "--json"];
      const created = await run(
        "qemu-aarch64",
        [...rex, "create", "alpha", "--members", "db1", "--primary", "db1", ...access],
        { env },
      );
      expect(created).toContain("rex_agent_");
    });
  });
});
