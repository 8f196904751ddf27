/** What the page reads from a token's text. */
import { expect, it } from "vitest";
import { parseAccess } from "../../../worker/web/access.ts";

it.each(["alpha", "shop-1", "shop.example.com"])(
  "signing in to the status page with a token for %s selects that dataservice",
  (dataservice) => {
    const token = `rex_viewer_${dataservice}_0123456789ab_${"4eac".repeat(16)}`;
    expect(parseAccess(token)).toEqual({ token, kind: "viewer", dataservice });
  },
);

it("at sign-in, the status page treats any text that is not in the format of a dataservice's token as the admin token", () => {
  expect(parseAccess("0123abcd")).toEqual({ token: "0123abcd", kind: "administrator", dataservice: null });
});
