/**
 * The Node that is packed unless the builder names another: conda-forge's, with the libraries that it loads.
 *
 * The tests run on this build, and it needs only glibc 2.28. Debian's needs a newer glibc and files at fixed paths, the
 * copies on npm are not from Node's makers, and the builds of nodejs.org are untested.
 */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { NotFetched } from "../test/support/harness/fetch/cache.mjs";
import { fromConda } from "../test/support/harness/fetch/conda.mjs";
import { condaPackagesIn } from "./conda.ts";
import type { Processor } from "./processors.ts";
import { CannotPackage, say } from "./run.ts";

export const PINNED_VERSION = "26.10.0";
/** That of Red Hat 8. */
const OLDEST_GLIBC = "2.28";

/**
 * For each processor `NAME=VERSION=BUILD`, and the SHA-256 of conda-forge's file. To update Node, change
 * `PINNED_VERSION`, create a conda environment with that Node, and copy name, version, build and `sha256` from its
 * `conda-meta/*.json`. Node 26 gets security fixes until April 2029.
 */
const PINS: Record<string, Record<string, string> | undefined> = {
  x64: {
    "c-ares=1.34.8=hebe6cf0_2": "9c37cc233238adf366ea75b0e845662a5be07ceadf62e458183516369340274b",
    "icu=78.3=py310h44b86e0_2": "9f07834f0c546ab14d885ce0366285f61f44e326c0edd1fc63b8294e113ae432",
    "libabseil=20260526.0=cxx17_h0dc7533_3": "24708450d80f4d542fc357c941909446e0b6caffb8baca478a0da1f74820e688",
    "libbrotlicommon=1.2.1=h39a168f_0": "8eccfbfdb8ecba32eabfb6ee92f70e818e5f3a35a01c507f7b6bd56e00e4c617",
    "libbrotlidec=1.2.1=ha411449_0": "4b4bda6f70ad511bdff95fdd958dca74b6e0534ae335ddcb1d8c6569774d2429",
    "libbrotlienc=1.2.1=h018ffa1_0": "61974cf9bb07115ed6725dacf83d0d985443d78dd123cc4f2758856fda5376ec",
    "libgcc=16.2.0=ha9f2e26_7": "e031634c3a928f9594eba868bc46ef5230d6571a364a0c63215b06c4563bfcea",
    "libnghttp2=1.68.1=h74cf4be_1": "11a2f54a6f391e25738bce0023e6ef499600147bbcf21c1fa69d2e251b03cc6a",
    "libsqlite=3.54.1=h13e7031_0": "07b3c98282022f05781122d073f84e944bfb4299946e8457ece3ce6c384ff78e",
    "libstdcxx=16.2.0=h934c35e_7": "fa7018298629fc429971fffd6ecba3d27a7b02e4e890d6a93ea01ffebe8cb745",
    "libuv=1.52.1=h280c20c_1": "67761d0206f84140047a367eaf9befe03a7e157a29ee25aee0047b40801cc6b6",
    "libzlib=1.3.2=h25fd6f3_3": "eb8a0db0aa570124f7d2a93d7c7f596e3390df5e047818d873baad32985fc736",
    "nodejs=26.10.0=ha5cdc1e_0": "ea1ae98c7352198d6d6a4027f4a60d2b634e05d5fd6f0b97e72fc6c16712b2c7",
    "openssl=3.6.5=h781a0a9_0": "9c1533f1cf784f0e250919c0c9762d0b0e6bc727a79290ffb7cea1ceca1d038c",
    "zstd=1.5.7=hb78ec9c_7": "47d682b9f6d6ec9eb1a6e6c3e75ea6273e899e78fb7fc59f81d39745009fbc60",
  },
};

/** Returns the path of the program. Throws `CannotPackage`. */
export function fetchPinnedNode(processor: Processor): string {
  const pins = PINS[processor.node] ?? {};
  const prefix = fetch(processor, pins);
  const fetched = new Map(
    condaPackagesIn(prefix).map(({ name, version, build, sha256 }) => [`${name}=${version}=${build}`, sha256]),
  );
  for (const [spec, sha256] of Object.entries(pins)) {
    if (fetched.get(spec) !== sha256)
      throw new CannotPackage(
        `${spec} in ${prefix} has the checksum ${fetched.get(spec)}, and packaging/pinned-node.ts says ${sha256}`,
      );
  }
  if (Object.keys(pins).length === 0)
    say(`WARNING: no checksums are pinned for ${processor.node}: its Node was compared only with conda-forge's index.`);
  return join(prefix, "bin", "node");
}

function fetch(processor: Processor, pins: Record<string, string>): string {
  const digest = createHash("sha256").update(JSON.stringify(pins)).digest("hex").slice(0, 8);
  try {
    return fromConda(`nodejs=${PINNED_VERSION}`, {
      name: `packed-nodejs-${PINNED_VERSION}-${processor.node}-${digest}`,
      beside: Object.keys(pins),
      variables: { CONDA_SUBDIR: processor.conda, CONDA_OVERRIDE_GLIBC: OLDEST_GLIBC },
    });
  } catch (error) {
    if (!(error instanceof NotFetched)) throw error;
    throw new CannotPackage(
      `Node ${PINNED_VERSION} for ${processor.node} was not fetched from conda-forge: ${error.message}.\n` +
        `Unpack node-v26.*-linux-${processor.node}.tar.xz from https://nodejs.org/dist/, and name its bin/node with --node.`,
    );
  }
}
