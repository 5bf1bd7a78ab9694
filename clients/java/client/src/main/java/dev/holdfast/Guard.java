package dev.holdfast;

import java.util.Objects;

/** The condition that a lock or a leadership is held with a fencing token. */
public final class Guard {
    private final String kind;
    private final String name;
    private final long token;
    private final String clusterId;

    Guard(String kind, String name, long token, String clusterId) {
        this.kind = kind;
        this.name = Objects.requireNonNull(name);
        this.token = token;
        this.clusterId = clusterId;
    }

    /** Returns the guard for a token from another process. Unlike {@link HeldLock#guard()}, it holds in any cluster. */
    public static Guard ofLock(String name, long token) {
        return new Guard("lock", name, token, null);
    }

    /** Works like {@link #ofLock}, for the leader of an election. */
    public static Guard ofElection(String name, long token) {
        return new Guard("election", name, token, null);
    }

    /** Returns the name of the lock or the election. */
    public String name() {
        return name;
    }

    /** Returns the fencing token. */
    public long token() {
        return token;
    }

    /** An empty cluster issues the same tokens again, so the guard names its cluster (C20). */
    void applyTo(Request request) {
        request.header("Holdfast-Guard", toString()).header("Guard-Cluster", clusterId);
    }

    @Override
    public String toString() {
        return kind + "=" + Names.percentEncoded(name).replace("%2F", "/") + "; token=" + token;
    }
}
