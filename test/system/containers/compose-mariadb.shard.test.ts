import { describe } from "vitest";
import { oneMachine } from "./compose.ts";

describe("compose.yaml with mariadb", () => {
  oneMachine("mariadb");
});
