import type { Env } from "../../../worker/http/env.ts";
import type * as worker from "../../../worker/index.ts";

declare global {
  namespace Cloudflare {
    interface Env extends globalThis.WorkerEnv {}
    interface GlobalProps {
      mainModule: typeof worker;
    }
  }
  interface WorkerEnv extends Env {}
  interface ImportMeta {
    /** Vite replaces the call by the imports. */
    glob<Module>(pattern: string, options: { eager: true }): Record<string, Module>;
  }
}
