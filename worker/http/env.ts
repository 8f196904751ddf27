/** What the platform gives the Worker: its secrets, its settings and its Durable Objects. */
import type { Caller } from "../auth/token.ts";
import type { Coordinator, CoordinatorEnv } from "../object/coordinator.ts";
import type { Registry } from "../object/registry.ts";

export interface Env extends CoordinatorEnv {
  /** One object for each dataservice, by its name. */
  COORDINATOR: DurableObjectNamespace<Coordinator>;
  /** One object for all dataservices. */
  REGISTRY: DurableObjectNamespace<Registry>;
  /** The administrator's token: it may do everything. */
  ADMIN_TOKEN: string;
  /** For backups: the key and certificate of a self-hosted coordinator's own CA. */
  AUTHORITY?: string;
  /** Self-hosted only: a second administrator's token, which is accepted after an interrupted rotation. */
  OTHER_ADMIN_TOKEN?: string;
  /**
   * Self-hosted only: the process that changes the coordinator's administrator token and CA. `KEEPER_KEY` authenticates
   * requests to it.
   */
  KEEPER?: Fetcher;
  KEEPER_KEY?: string;
}

/** The type of Hono's request context. The middleware `authenticate` sets the caller. */
export interface App {
  Bindings: Env;
  Variables: { caller: Caller };
}
