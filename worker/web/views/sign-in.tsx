/** The form in which the visitor enters a token. */
import { useState } from "hono/jsx/dom";
import { parseAccess, type Access } from "../access.ts";
import { createApi, describeApiError, Refused } from "../api.ts";

interface SignInProps {
  /** Why the visitor was signed out, or null on the first visit. */
  reason: string | null;
  signIn: (access: Access) => void;
}

export function SignIn({ reason, signIn }: SignInProps) {
  const [errorText, setErrorText] = useState<string | null>(reason);
  const [isSigningIn, setSigningIn] = useState(false);

  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    const field = new FormData(event.target as HTMLFormElement).get("token");
    const token = typeof field === "string" ? field.trim() : "";
    if (token === "") return setErrorText("Paste a token first.");
    if (!/^[\x21-\x7e]+$/.test(token))
      return setErrorText("A token has no spaces and no special characters: copy it once more.");
    const access = parseAccess(token);
    if (access.kind === "agent")
      return setErrorText("This is the token of a host's agent. Use one of an operator or a viewer.");
    setSigningIn(true);
    try {
      const api = createApi(token);
      await (access.dataservice === null ? api.dataservices() : api.status(access.dataservice));
      signIn(access);
    } catch (error) {
      const isUnknown = error instanceof Refused && error.code === "unauthorized";
      setErrorText(
        isUnknown ? "This coordinator does not know that token. Copy it once more." : describeApiError(error),
      );
      setSigningIn(false);
    }
  };

  return (
    <main class="sign-in">
      <h1>Interrex</h1>
      {/* The method is POST so that no browser ever puts the token into a URL. The page's Content-Security-Policy forbids submitting the form anyway. */}
      <form class="card" method="post" onSubmit={(event: Event) => void submit(event)}>
        <label for="token">Token</label>
        <input
          id="token"
          name="token"
          type="password"
          autocomplete="current-password"
          autofocus
          aria-describedby="token-help"
          aria-invalid={String(errorText !== null)}
        />
        <p class="trouble" role="alert">
          {errorText}
        </p>
        <button class="main" type="submit" disabled={isSigningIn}>
          {isSigningIn ? "Signing in…" : "Sign in"}
        </button>
        <p id="token-help" class="soft">
          It is kept until you close this tab. <code>rex token create viewer</code> makes a token that may only look,
          and <code>rex token create operator</code> one that may also give commands.
        </p>
      </form>
      <p>
        <a href="docs">The API</a>
      </p>
    </main>
  );
}
