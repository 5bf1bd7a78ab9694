package dev.holdfast;

import java.time.Duration;
import java.util.Objects;

/** The options of a {@link Session}. They are immutable: each method returns a changed copy. */
public final class SessionOptions {
    private static final SessionOptions DEFAULTS = new SessionOptions(Duration.ofSeconds(15), Duration.ZERO, null);

    final Duration ttl;
    final Duration lockDelay;
    final String name;

    private SessionOptions(Duration ttl, Duration lockDelay, String name) {
        this.ttl = ttl;
        this.lockDelay = lockDelay;
        this.name = name;
    }

    /** Returns the options of a session with a TTL of 15 s, and no lock delay. */
    public static SessionOptions defaults() {
        return DEFAULTS;
    }

    /** Sets how long the session outlives its last keepalive, from 1 s to 1 h. */
    public SessionOptions ttl(Duration value) {
        return new SessionOptions(checkTtl(value), lockDelay, name);
    }

    /** Sets how long a lock stays unavailable after the session has lost it other than by a release. */
    public SessionOptions lockDelay(Duration value) {
        return new SessionOptions(ttl, LockOptions.notNegative("lock delay", value), name);
    }

    /** Sets the text that is shown with the session's locks. The default is the client's name. */
    public SessionOptions name(String value) {
        return new SessionOptions(ttl, lockDelay, Objects.requireNonNull(value));
    }

    /** Has no effect: the check for deadlocks always distinguishes the threads of a session. */
    public SessionOptions independent() {
        return this;
    }

    static Duration checkTtl(Duration ttl) {
        if (ttl.compareTo(Duration.ofSeconds(1)) < 0 || ttl.compareTo(Duration.ofHours(1)) > 0) {
            throw new IllegalArgumentException("a TTL must be from 1 s to 1 h, but it is " + ttl);
        }
        return Duration.ofMillis(ttl.toMillis());
    }
}
