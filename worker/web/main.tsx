/** The status page: signs the visitor in, and shows the dataservice of the token, or the one that is chosen. */
import { render, useEffect, useMemo, useState } from "hono/jsx/dom";
import { forgetAccess, saveAccess, loadAccess, mayCommand, type Access } from "./access.ts";
import { createApi, describeApiError, Refused, type Api } from "./api.ts";
import { keepFresh } from "./refresh.ts";
import { Dataservice } from "./views/dataservice.tsx";
import { SignIn } from "./views/sign-in.tsx";
import { Overview } from "./views/overview.tsx";

function Page() {
  const [access, setAccess] = useState<Access | null>(loadAccess());
  const [reason, setReason] = useState<string | null>(null);
  const signIn = (newAccess: Access): void => {
    saveAccess(newAccess);
    setReason(null);
    setAccess(newAccess);
  };
  const signOut = (why: string | null): void => {
    forgetAccess();
    document.title = "Interrex";
    setReason(why);
    setAccess(null);
  };
  return access ? <SignedIn access={access} signOut={signOut} /> : <SignIn reason={reason} signIn={signIn} />;
}

function SignedIn({ access, signOut }: { access: Access; signOut: (reason: string | null) => void }) {
  const api = useMemo(() => createApi(access.token), [access.token]);
  const { names, errorText } = useDataservices(access.dataservice === null ? api : null, signOut);
  const [hash, setHash] = useState(location.hash.slice(1));
  useEffect(() => {
    const follow = (): void => setHash(location.hash.slice(1));
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);
  const [chosen, ...route] = hash.split("/");
  const service = access.dataservice ?? names?.find((name) => name === chosen) ?? null;
  return (
    <>
      <header class="top">
        <div>
          <h1>Interrex</h1>
          {access.dataservice === null && service !== null ? <a href="#">All dataservices</a> : null}
          <b>{service}</b>
          <span class="soft kind">{access.kind}</span>
          <button type="button" class="quiet" onClick={() => signOut(null)}>
            Sign out
          </button>
        </div>
      </header>
      <main>
        {errorText === null ? null : <p role="status">{errorText}</p>}
        {names?.length === 0 ? (
          <p>
            There is no dataservice yet: <code>rex create</code> makes one.
          </p>
        ) : service === null ? (
          names && <Overview api={api} names={names} signOut={signOut} />
        ) : (
          <Dataservice
            key={service}
            api={api}
            service={service}
            route={route}
            mayCommand={mayCommand(access)}
            signOut={signOut}
          />
        )}
      </main>
    </>
  );
}

const RETRY_PAUSES = { minMs: 2_000, maxMs: 60_000 };

/** Loads the names of all dataservices. `api` is null if the visitor's token covers only one. */
function useDataservices(
  api: Api | null,
  signOut: (reason: string) => void,
): { names: string[] | null; errorText: string | null } {
  const [names, setNames] = useState<string[] | null>(null);
  const [errorText, setErrorText] = useState<string | null>(null);
  useEffect(() => {
    if (api === null) return undefined;
    const done = new AbortController();
    const load = async (): Promise<void> => {
      try {
        const found = (await api.dataservices()).dataservices.map(({ name }) => name);
        done.abort();
        setErrorText(null);
        setNames(found);
      } catch (error) {
        if (error instanceof Refused && !error.isRetryable) return signOut(error.message);
        setErrorText(describeApiError(error));
      }
    };
    keepFresh(load, { ...RETRY_PAUSES, signal: done.signal });
    return () => done.abort();
  }, [api]);
  return { names, errorText };
}

const root = document.getElementById("page");
if (root) render(<Page />, root);
