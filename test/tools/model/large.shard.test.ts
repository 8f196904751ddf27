/** The models within their large bounds. */
import { describeModels } from "./suite.ts";

describeModels("large");
