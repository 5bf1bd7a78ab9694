package dev.holdfast;

/** Names a lock or an election. */
record LockName(Namespace namespace, boolean isElection, String name) {
    /** Reads the name from an object of the server that has the member {@code lock} or {@code election}. */
    static LockName of(String namespace, Json named) {
        boolean isElection = named.get("election").exists();
        return new LockName(
                new Namespace(namespace),
                isElection,
                named.get(isElection ? "election" : "lock").text());
    }

    String kind() {
        return isElection ? "election" : "lock";
    }

    String claimPath(String id) {
        return isElection
                ? namespace.path("elections", name, "candidates", id)
                : namespace.path("locks", name, "claims", id);
    }

    @Override
    public String toString() {
        return "the " + kind() + " \"" + name + "\"";
    }
}
