/** The agents of the first and the latest release. Spec: POLL-8 */
import { RELEASED } from "../../fixtures/released/read.ts";
import { testAgentsOf } from "./agents.ts";

testAgentsOf(RELEASED.toSpliced(1, RELEASED.length - 2));
