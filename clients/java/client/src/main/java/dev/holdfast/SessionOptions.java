package dev.holdfast;

import java.time.Duration;
import java.util.Objects;

/** The options of a {@link Session}. They are immutable: each method returns a changed copy. */
public final class SessionOptions {
    private static final SessionOptions DEFAULTS =
            new SessionOptions(Duration.ofSeconds(15), Duration.ZERO, null, false);

    final Duration ttl;
    final Duration lockDelay;
    final String name;
    final boolean isIndependent;

    private SessionOptions(Duration ttl, Duration lockDelay, String name, boolean isIndependent) {
        this.ttl = ttl;
        this.lockDelay = lockDelay;
        this.name = name;
        this.isIndependent = isIndependent;
    }

    /** Returns the options of a session with a TTL of 15 s, and no lock delay. */
    public static SessionOptions defaults() {
        return DEFAULTS;
    }

    /** Sets how long the session outlives its last keepalive, from 1 s to 1 h. */
    public SessionOptions ttl(Duration value) {
        return new SessionOptions(checkTtl(value), lockDelay, name, isIndependent);
    }

    /** Sets how long a lock stays unavailable after the session has lost it other than by a release. */
    public SessionOptions lockDelay(Duration value) {
        return new SessionOptions(ttl, LockOptions.notNegative("lock delay", value), name, isIndependent);
    }

    /** Sets the text that is shown with the session's locks. The default is the client's name. */
    public SessionOptions name(String value) {
        return new SessionOptions(ttl, lockDelay, Objects.requireNonNull(value), isIndependent);
    }

    /**
     * Declares that each thread of the session keeps its own locks, and never waits for another thread while it holds one. The
     * check for deadlocks then distinguishes them.
     */
    public SessionOptions independent() {
        return new SessionOptions(ttl, lockDelay, name, true);
    }

    static Duration checkTtl(Duration ttl) {
        if (ttl.compareTo(Duration.ofSeconds(1)) < 0 || ttl.compareTo(Duration.ofHours(1)) > 0) {
            throw new IllegalArgumentException("a TTL must be from 1 s to 1 h, but it is " + ttl);
        }
        return Duration.ofMillis(ttl.toMillis());
    }
}
