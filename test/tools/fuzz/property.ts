/** fast-check with a seed of its own: a run that fails fails again. FUZZ_SEED tries other cases. */
import * as fc from "fast-check";

const asked = Number(globalThis.process?.env["FUZZ_SEED"]);

fc.configureGlobal({ seed: Number.isSafeInteger(asked) ? asked : 1 });

export { fc };
