package dev.holdfast;

/** The reason why a lock or a session has ended. */
public enum LossReason {
    /** No keepalive succeeded within the TTL, because of an outage or a pause of this process. */
    LEASE_EXPIRED("no keepalive succeeded before its lease expired"),
    /** The cluster has ended the session. A forced release does that to a session that was created for the lock. */
    SESSION_ENDED("the cluster has ended its session"),
    /** The cluster no longer lists the lock as held, as after a forced release. */
    REVOKED("the cluster has revoked it"),
    /** The maximum hold has passed. */
    MAX_HOLD("its maximum hold has passed"),
    /** The program has closed the session or the client. */
    CLOSED("its session or client was closed"),
    /** The program has released the lock. */
    RELEASED("it was released");

    private final String description;

    LossReason(String description) {
        this.description = description;
    }

    String description() {
        return description;
    }
}
