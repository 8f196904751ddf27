/** The agents of all other releases. Spec: POLL-8 */
import { RELEASED } from "../../fixtures/released/read.ts";
import { testAgentsOf } from "./agents.ts";

testAgentsOf(RELEASED.slice(1, -1));
