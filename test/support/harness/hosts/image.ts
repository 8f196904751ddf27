/** The root file system of the test hosts: Debian with systemd, made once and kept in the cache. */
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fetchOnce, runWithProgress } from "../../../../scripts/fetch/cache.mjs";

const INSTALLED =
  "systemd systemd-sysv dbus ifupdown iproute2 procps logrotate locales ca-certificates nftables libatomic1";
/**
 * These packages are downloaded into apt's cache, so that hosts without internet access can install them. Those of one
 * line can be installed together. Debian 13 is `trixie`. Ubuntu takes its servers' packages from `unstable`.
 */
const CACHED = {
  trixie: [
    "postgresql postgresql-client mariadb-server mariadb-backup nodejs ansible-core openssh-server keepalived pgbackrest zstd curl haproxy prometheus",
  ],
  unstable: ["mysql-server zstd curl openssh-server openssh-client", "mariadb-server mariadb-backup"],
};
type Suite = keyof typeof CACHED;

/** `test:versions` sets this variable to `unstable`. */
export const SUITE_VARIABLE = "INTERREX_HOSTS_SUITE";
export const SUITE: Suite = process.env[SUITE_VARIABLE] === "unstable" ? "unstable" : "trixie";

const LISTS = "var/lib/apt/lists";

/** The name of Debian 13's image in the cache. */
export const IMAGE = "hosts-trixie-5";

export const ENVIRONMENT = {
  PATH: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
  HOME: "/root",
  LANG: "C.UTF-8",
  DEBIAN_FRONTEND: "noninteractive",
};

/** Returns the image's directory. The first call takes minutes, and 1 GB of disk space. */
export function hostImage(suite: Suite = SUITE): string {
  return join(
    fetchOnce(IMAGE.replace("trixie", suite), (directory: string) => makeImage(join(directory, "root"), suite)),
    "root",
  );
}

function makeImage(root: string, suite: Suite): void {
  process.stderr.write(`Making the image of the test hosts in ${root} ...\n`);
  mkdirSync(root, { recursive: true });
  runWithProgress("unshare", ["--mount", "debootstrap", "--variant=minbase", suite, root, ...mirror()]);
  const runInChroot = (line: string): void => {
    const chroot = ["--mount", "--pid", "--fork", `--mount-proc=${root}/proc`, "chroot", root];
    runWithProgress("unshare", [...chroot, "sh", "-c", line], ENVIRONMENT);
  };
  const noServices = join(root, "usr/sbin/policy-rc.d");
  writeFileSync(noServices, "#!/bin/sh\nexit 101\n", { mode: 0o755 });
  copyFileSync("/etc/hosts", join(root, "etc/hosts"));
  writeFileSync(join(root, "etc/dpkg/dpkg.cfg.d/fast"), "force-unsafe-io\n");
  writeFileSync(join(root, "etc/apt/apt.conf.d/50small"), 'APT::Install-Recommends "false";\n');
  // The image uses this machine's mirror, and so also its rule for a mirror that is a snapshot.
  const validity = execFileSync("apt-config", ["dump", "Acquire::Check-Valid-Until"], { timeout: 30_000 });
  writeFileSync(join(root, "etc/apt/apt.conf.d/50mirror"), validity);
  runInChroot(`apt-get update -qq && apt-get install -y -qq ${INSTALLED} && apt-get clean`);
  for (const packages of CACHED[suite]) runInChroot(`apt-get install -y -qq --download-only ${packages}`);
  trimPackageIndex(root);
  runInChroot("apt-cache gencaches");
  runInChroot("systemctl mask apt-daily.timer apt-daily-upgrade.timer console-getty.service");
  for (const path of [noServices, join(root, "var/lib/dbus/machine-id")]) rmSync(path, { force: true });
  writeFileSync(join(root, "etc/resolv.conf"), "");
}

/**
 * Trims apt's index to the installed and cached packages. Otherwise every `apt-get` on every host would spend seconds
 * reading Debian's whole index.
 */
function trimPackageIndex(root: string): void {
  const readStanzas = (path: string): string[] => readFileSync(join(root, path), "utf8").split("\n\n");
  const parsePackageName = (stanza: string): string => /^Package: (\S+)/.exec(stanza)?.[1] ?? "";
  const cached = readdirSync(join(root, "var/cache/apt/archives")).map((file) => file.split("_")[0]);
  const own = new Set([...cached, ...readStanzas("var/lib/dpkg/status").map(parsePackageName)]);
  for (const file of readdirSync(join(root, LISTS))) {
    if (file.includes("_Translation-")) rmSync(join(root, LISTS, file));
    if (!file.endsWith("_Packages")) continue;
    const kept = readStanzas(join(LISTS, file)).filter((stanza) => own.has(parsePackageName(stanza)));
    writeFileSync(join(root, LISTS, file), kept.join("\n\n"));
  }
}

/** Returns the mirror that this machine's apt uses. An empty list leaves the choice to debootstrap. */
export function mirror(): string[] {
  const args = ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"];
  return execFileSync("apt-get", args, { encoding: "utf8", timeout: 30_000 }).split("\n").filter(Boolean).slice(0, 1);
}
