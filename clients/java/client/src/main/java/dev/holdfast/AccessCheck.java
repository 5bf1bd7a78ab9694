package dev.holdfast;

import java.util.Map;

/** Finds out whether a client's settings and rights will do, with requests that change nothing. */
record AccessCheck(Transport transport, Namespace namespace) {
    /** A client whose rights cover only some names may not be allowed to read this one. */
    void namespaceExists() {
        tolerate(new Request("GET", namespace.path("locks", "holdfast-access-check")), "forbidden");
    }

    /**
     * Sends a claim for a session that does not exist. The node checks the name and the right first, so it responds as it would
     * to a real claim, in every mode of access control.
     */
    void mayAcquire(LockName name) {
        String id = Names.randomId();
        tolerate(new Request("PUT", name.claimPath(id)).json(Map.of("session", id)), "session-not-found");
    }

    private void tolerate(Request request, String code) {
        try {
            transport.send(request.hedged(Request.WRITE_HEDGE));
        } catch (HoldfastException e) {
            if (!e.failure().is(code)) {
                throw e;
            }
        }
    }
}
