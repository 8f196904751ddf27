/** The deb, rpm and tar.gz of `npm run package`: unpacked or installed into a directory, and run from there by another account. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import type { Created, Status } from "#shared/protocol/api.ts";
import { RELEASE } from "#shared/domain/version.ts";
import { LAYOUT_VERSION } from "../../../agent/connector/carrier/slots.ts";
import { listCommands } from "../../../cli/commands/table.ts";
import { isInstalled } from "../../../scripts/fetch/cache.mjs";
import { findConda, fromConda } from "../../../scripts/fetch/conda.mjs";
import { notYet, until } from "../../support/harness/until.ts";
import { ROOT } from "../../support/runner/suites.ts";

const LONG_MS = 300_000;
const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };
const NOBODY = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};
const CAN_PACK = ["dpkg-deb", "rpmbuild", "cpio", "readelf"].every(isInstalled) && findConda() !== undefined;

let scratch: string;
let made: { package: string; format: string; path: string }[];
let said: string;
const started: ChildProcess[] = [];

function run(program: string, words: string[], options: object = {}): Promise<{ stdout: string; stderr: string }> {
  return promisify(execFile)(program, words, { timeout: LONG_MS, cwd: scratch, encoding: "utf8", ...options });
}

const pack = (...words: string[]) => run("npm", ["run", "-s", "package", "--", ...words], { cwd: ROOT });
const filesOf = (format: string): string[] => made.filter((each) => each.format === format).map(({ path }) => path);
const prefixOf = (format: string): string => join(scratch, format, "usr");

function dpkg(...words: string[]): ReturnType<typeof run> {
  const root = join(scratch, "deb");
  const forced = "--force-script-chrootless,not-root,depends,bad-path,unsafe-io";
  return run("dpkg", [`--root=${root}`, `--log=${root}/log`, forced, ...words]);
}

async function unpackArchive(path: string): Promise<void> {
  await run("tar", ["-xpzf", path, "--strip-components=1", "-C", prefixOf("tar.gz")]);
}

describe.skipIf(!CAN_PACK)("the packages", { timeout: LONG_MS }, () => {
  beforeAll(async () => {
    scratch = fs.mkdtempSync(join(tmpdir(), "interrex-packages-"));
    const { stdout, stderr } = await pack("--fast", "--json", "--revision", "7", "--out", join(scratch, "out"));
    [made, said] = [JSON.parse(stdout) as typeof made, stderr];
    for (const path of ["deb/var/lib/dpkg", "rpm", "tar.gz/usr"])
      fs.mkdirSync(join(scratch, path), { recursive: true });
    await dpkg("--install", ...filesOf("deb"));
    for (const path of filesOf("rpm"))
      await run("sh", ["-c", 'umask 022; rpm2cpio "$0" | cpio -idm --quiet -D rpm', path]);
    for (const path of filesOf("tar.gz")) await unpackArchive(path);
    await run("chmod", ["755", ".", "deb", "rpm", "tar.gz", "tar.gz/usr"]);
  }, 2 * LONG_MS);

  afterEach(async () => {
    for (const child of started.splice(0).toReversed()) {
      const ended = once(child, "exit");
      if (child.kill("SIGTERM")) await ended;
    }
  }, LONG_MS);

  afterAll(() => fs.rmSync(scratch, { recursive: true, force: true }), LONG_MS);

  test("hold the same files in each format, which every account may read", () => {
    const listed = (format: string) =>
      fs
        .readdirSync(prefixOf(format), { recursive: true, encoding: "utf8" })
        .map((path) => {
          const stat = fs.lstatSync(join(prefixOf(format), path));
          const mode = stat.isSymbolicLink() ? "link" : (stat.mode & 0o7777).toString(8);
          return `${mode} ${stat.isFile() ? stat.size : 0} ${path.replace("vendor-completions", "site-functions")}`;
        })
        .toSorted();
    expect(listed("deb").filter((line) => !/^(?:644|755|link) /.test(line))).toEqual([]);
    expect(listed("rpm")).toEqual(listed("deb"));
    expect(listed("tar.gz")).toEqual(listed("deb"));
  });

  test("carry the manual, with every file that its pages link to", () => {
    const manual = join(prefixOf("deb"), "share/doc/interrex");
    const linked = fs.globSync(join(manual, "**/*.md")).flatMap((page) => {
      const links = fs.readFileSync(page, "utf8").match(/(?<=\]\()(?!https?:)[^)#]+/g) ?? [];
      return links.map((link) => join(page, "..", link));
    });
    expect(linked).toContain(join(manual, "docs/operate/troubleshooting.md"));
    expect(linked.filter((path) => !fs.existsSync(path))).toEqual([]);
  });

  test("include the licences of their contents", () => {
    const notices = (name: string) => fs.readFileSync(join(prefixOf("rpm"), "share/doc", name, "NOTICES"), "utf8");
    // One of each build: the agent, the console, the Worker and the page.
    for (const name of ["mysql2", "commander", "hono", "uplot", "Node.js", "koffi"])
      expect(notices("interrex")).toMatch(new RegExp(`=\\n${name}\\b.*\\n\\n[^=]*Copyright`, "i"));
    expect(notices("interrex-coordinator")).toMatch(/^workerd [^]*Apache License[^]*source package glibc[^]*LESSER/m);
  });

  test.skipIf(!isInstalled("groff"))("have a manual page with every command and option", async () => {
    const page = join(prefixOf("deb"), "share/man/man1/rex.1.gz");
    const { stdout, stderr } = await run("sh", [
      "-c",
      'gzip -dc "$0" | groff -man -ww -Tutf8 -rLL=1000n -P-cbou',
      page,
    ]);
    expect(stderr).toBe("");
    const words = listCommands("command-line").flatMap(({ name, options }) =>
      [`rex ${name}`].concat(options.map(({ flags }) => flags)),
    );
    expect(words.filter((word) => !stdout.includes(word))).toEqual([]);
  });

  /** Programs that print what a shell offers for the line in LINE. zsh's own `compadd` works only at a prompt. */
  const COMPLETING = {
    bash: `. share/bash-completion/completions/rex; read -ra COMP_WORDS <<<"$LINE"; [[ $LINE == *" " ]] && COMP_WORDS+=("")
      COMP_CWORD=$((\${#COMP_WORDS[@]} - 1)); _rex rex "\${COMP_WORDS[-1]}"; printf '%s\\n' "\${COMPREPLY[@]}"`,
    zsh: `fpath=(share/zsh/site-functions); autoload _rex; compadd() { print -l -- \${(M)\${(P)2}:#$PREFIX*} }
      words=("\${(@s: :)LINE}"); CURRENT=$#words; PREFIX=$words[-1]; _rex`,
    fish: "source share/fish/vendor_completions.d/rex.fish; complete -C $LINE",
  };

  test.for(Object.entries(COMPLETING))(
    "complete commands, operands and options in %s",
    async ([shell, program], { skip }) => {
      skip(!isInstalled(shell));
      const offered = async (line: string) => {
        const env = { PATH: process.env["PATH"], HOME: scratch, LINE: line };
        const { stdout } = await run(shell, ["-c", program], { cwd: prefixOf("rpm"), env });
        return stdout.split("\n").filter(Boolean).toSorted();
      };
      expect(await offered("rex swi")).toEqual(["switch"]);
      expect(await offered("rex --url http://x --json set policy ")).toEqual(["automatic", "maintenance", "manual"]);
      expect(await offered("rex datasource db1 welc")).toEqual(["welcome"]);
      expect(await offered("rex agent setup --appl")).toEqual(["--apply"]);
      expect(await offered("rex --vers")).toEqual(["--version"]);
      expect(await offered("rex --service ")).toEqual([]);
    },
  );

  /** The console of one unpacked format, as an account that has a home of its own and no Node. */
  function installation(format: string) {
    const home = fs.mkdtempSync(join(scratch, "home-"));
    const own = (path: string) => NOBODY.uid === undefined || fs.chownSync(path, NOBODY.uid, NOBODY.gid);
    own(home);
    const program = join(prefixOf(format), "bin/rex");
    const options = {
      cwd: home,
      env: { PATH: "/usr/bin:/bin", HOME: home, REX_ALLOW_INSECURE_WEBHOOKS: "true" },
      ...NOBODY,
    };
    const start = (...words: string[]) => {
      const child = spawn(program, words, {
        ...options,
        stdio: ["ignore", "pipe", fs.openSync(join(home, "log"), "a")],
      });
      started.push(child);
      return child;
    };
    const log = () => fs.readFileSync(join(home, "log"), "utf8");
    const coordinator = async () => {
      const child = start("coordinator", "--data", "data", "--port", "0");
      const lines = createInterface(child.stdout!)[Symbol.asyncIterator]();
      const url = /^Coordinator answers at (\S+);/.exec(String((await lines.next()).value))?.[1];
      if (url === undefined) throw new Error(log());
      const access = [
        "--url",
        url,
        "--token-file",
        "data/secrets.json",
        "--service",
        "alpha",
        "--json",
        "--timeout",
        "60",
      ];
      const rex = async <T>(...words: string[]) =>
        JSON.parse((await run(program, [...words, ...access], options)).stdout) as T;
      const { tokens } = await rex<Created>("create", "alpha", "--members", "db1", "--primary", "db1");
      const { pid } = JSON.parse(fs.readFileSync(join(home, "data/coordinator.json"), "utf8")) as { pid: number };
      return {
        url,
        rex,
        token: tokens[0]?.token,
        libc: /\/\S*\/libc\.so\.6/.exec(fs.readFileSync(`/proc/${pid}/maps`, "utf8"))?.[0],
      };
    };
    return { home, own, start, log, coordinator };
  }

  test.for(["rpm", "tar.gz"])(
    "the %s package runs a coordinator and an agent, and the agent keeps running when its files are replaced",
    async (format, { onTestFinished }) => {
      const { home, own, start, log, coordinator } = installation(format);
      const tree = join(prefixOf(format), "lib/interrex");
      const { url, rex, token, libc } = await coordinator();
      expect(libc).not.toContain(tree);
      const server = ["data", "bin", "socket"].map((name) => `${name}_directory = "${home}/server"`);
      const lines = [
        'dataservice = "alpha"',
        'host = "db1"',
        `coordinator = "${url}"`,
        `token = "${token}"`,
        'state_directory = "state"',
        'log_format = "text"',
      ];
      const config = [
        ...lines,
        "[server]",
        ...server,
        'host = "127.0.0.1"',
        "port = 1",
        `log_file = "${home}/server/log"`,
      ];
      fs.writeFileSync(join(home, "agent.toml"), config.join("\n"), { mode: 0o600 });
      fs.mkdirSync(join(home, "server"));
      for (const name of ["agent.toml", "server"]) own(join(home, name));
      const agent = start("agent", "--config", "agent.toml");
      const guardians = () => [...log().matchAll(/INFO: guardian stands \(pid=(\d+)/g)].map(([, pid]) => Number(pid));
      // It outlives its agent.
      onTestFinished(
        () =>
          void guardians()
            .slice(-1)
            .map((pid) => process.kill(pid, "SIGKILL")),
      );
      const guardian = (count: number) =>
        until("a guardian", POLL_LIMITS, async () =>
          guardians().length >= count ? guardians()[count - 1]! : notYet(log()),
        );
      const heard = () =>
        until("the agent's report", POLL_LIMITS, async () => {
          const manager = (await rex<Status>("ls")).datasources[0]?.manager;
          return manager?.state === "online" ? manager.version : notYet(log());
        });
      expect(await heard()).toBe(RELEASE);
      const first = await guardian(1);

      // As dpkg and rpm do it: each new file takes the name of the old one.
      for (const entry of fs.readdirSync(tree, { recursive: true, withFileTypes: true })) {
        const path = join(entry.parentPath, entry.name);
        if (!entry.isFile() || path.includes("workerd")) continue;
        fs.copyFileSync(path, `${path}.new`);
        fs.renameSync(`${path}.new`, path);
      }
      expect(fs.readlinkSync(`/proc/${agent.pid}/exe`)).toBe(`${tree}/bin/node (deleted)`);
      process.kill(first, "SIGKILL");
      expect(fs.readlinkSync(`/proc/${await guardian(2)}/exe`)).toBe(`${tree}/bin/node`);
      await heard();
      expect(agent.exitCode).toBeNull();
    },
  );

  test("contain the Node that runs the tests, and depend on its libraries", async () => {
    const tree = join(prefixOf("tar.gz"), "lib/interrex");
    expect(await run(join(prefixOf("tar.gz"), "bin/rex"), ["--version"])).toEqual({
      stdout: `${RELEASE}\n`,
      stderr: `package ${RELEASE}-7 for ${process.arch}, with Node.js ${process.versions.node}\n`,
    });
    await run("cmp", [process.execPath, join(tree, "bin/node")]);
    // Red Hat 8 has it.
    expect((await run("dpkg-deb", ["--field", filesOf("deb")[0]!, "Depends"])).stdout).toMatch(
      /libc6 \(>= 2\.28\).*libatomic1/,
    );
  });

  test("come with checksums, and a build without a signing key makes no signature and no repository", async () => {
    const out = join(scratch, "out");
    expect((await run("sha256sum", ["--check", "SHA256SUMS"], { cwd: out })).stdout.match(/: OK$/gm)).toHaveLength(6);
    expect(fs.readdirSync(out)).toHaveLength(7);
    expect(said).toContain("Nothing is signed, and no repository was made");
  });

  test("contain the native module that the connector's forwarding thread needs to start", async () => {
    const tree = join(prefixOf("rpm"), "lib/interrex");
    // With no time to idle, it ends as soon as it is ready.
    const workerData = JSON.stringify({ layout: LAYOUT_VERSION, epoll: -1, quiet: { chunks: 1, forMs: 0 } });
    const program = `new worker_threads.Worker("./dist/agent/carrier.cjs", { workerData: ${workerData} })
      .on("message", ({ kind }) => console.log(kind))`;
    expect((await run(join(tree, "bin/node"), ["--eval", program], { cwd: tree, ...NOBODY })).stdout).toBe("ready\n");
  });

  test("workerd runs on the bundled C library if it cannot start on the host's, and resolves a webhook's host name", async ({
    onTestFinished,
  }) => {
    const [workerd = ""] = fs.globSync(
      join(prefixOf("deb"), "lib/interrex/node_modules/@cloudflare/*/libexec/workerd"),
    );
    // The program now names a loader that this host lacks.
    const file = fs.openSync(workerd, "r+");
    const head = Buffer.alloc(4_096);
    fs.readSync(file, head);
    fs.writeSync(file, "no", head.indexOf("ld-linux"));
    fs.closeSync(file);
    const { rex, libc } = await installation("deb").coordinator();
    expect(libc).toBe(join(dirname(workerd), "../glibc/libc.so.6"));

    const receiver = createServer((_, response) => response.end()).listen(0, "localhost");
    onTestFinished(() => receiver.close().closeAllConnections());
    await once(receiver, "listening");
    const delivered = once(receiver, "request") as Promise<[{ url: string }]>;
    await rex("webhook", "create", `http://localhost:${(receiver.address() as AddressInfo).port}/hook`);
    expect((await delivered)[0].url).toBe("/hook");
  });

  test("print the next commands when they are upgraded, and refuse removal while a systemd unit needs them", async () => {
    const units = join(scratch, "deb/etc/systemd/system");
    const [agent, coordinator] = ["interrex-agent.service", "interrex-coordinator.service"];
    const [wanted, rex] = [join(units, "multi-user.target.wants"), join(prefixOf("deb"), "bin/rex")];
    fs.mkdirSync(wanted, { recursive: true });
    for (const unit of [agent, coordinator])
      fs.writeFileSync(join(units, unit), "[Service]\nExecStart=/usr/lib/interrex/bin/node\n");
    fs.symlinkSync(`../${coordinator}`, join(wanted, coordinator));
    const { stdout } = await dpkg("--install", ...filesOf("deb"));
    expect(stdout).toContain("/usr/bin/rex agent setup --apply");
    expect(stdout).toContain("To run this version: rex coordinator setup --apply");

    await expect(dpkg("--remove", "interrex-coordinator")).rejects.toThrow(
      "systemctl disable --now interrex-coordinator",
    );
    fs.rmSync(join(wanted, coordinator));
    await dpkg("--remove", "interrex-coordinator");
    await expect(run(rex, ["coordinator", "--data", "data", "--port", "0"])).rejects.toThrow(
      "install the package interrex-coordinator",
    );

    await expect(dpkg("--remove", "interrex")).rejects.toThrow("rex agent remove --apply");
    expect((await run(rex, ["--version"])).stdout).toBe(`${RELEASE}\n`);
    fs.rmSync(join(units, agent));
    await dpkg("--purge", "interrex");
    expect(fs.existsSync(join(prefixOf("deb"), "lib/interrex"))).toBe(false);
  });

  test("cannot be built with another Node than the tested one, or one that needs other libraries", async () => {
    const [out, old] = [join(scratch, "refused"), join(fromConda("nodejs=20"), "bin/node")];
    await expect(pack("--node", old, "--out", out)).rejects.toThrow(/needs files that a host may lack \(lib.*--node/);
    await expect(pack("--node", old, "--allow-unsupported-node", "--out", out)).rejects.toThrow(
      `but this build runs on ${process.versions.node}`,
    );
    await expect(pack("--arch", "arm64", "--out", out)).rejects.toThrow(/--arch arm64 needs a Node: .*linux-arm64/);
    await expect(pack("--node", "package.json", "--out", out)).rejects.toThrow("is no program for Linux");
    expect(fs.existsSync(out)).toBe(false);
  });
});
