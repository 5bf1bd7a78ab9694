package dev.holdfast;

import java.time.Duration;
import java.util.Objects;
import java.util.function.Consumer;

/** The options of a lock, a lock set or a campaign. They are immutable: each method returns a changed copy. */
public final class LockOptions {
    private static final LockOptions DEFAULTS = new LockOptions();

    Duration ttl;
    Session session;
    Duration maxWait;
    LockMode mode = LockMode.EXCLUSIVE;
    String label;
    Duration minHold = Duration.ZERO;
    Duration maxHold;
    boolean expiresAtMaxHold;
    boolean isScoped;

    private LockOptions() {}

    /** Returns the options of an exclusive lock with a session of its own, whose TTL is 15 s. */
    public static LockOptions defaults() {
        return DEFAULTS;
    }

    /** Sets how long the lock outlives its last keepalive, from 1 s to 1 h. It excludes {@link #session}. */
    public LockOptions ttl(Duration value) {
        return with(copy -> copy.ttl = SessionOptions.checkTtl(value));
    }

    /**
     * Holds the lock in an existing session. The cluster detects deadlocks between sessions, so use one session for locks that
     * are held together. Threads that share it get a lock in the order of their calls.
     */
    public LockOptions session(Session value) {
        return with(copy -> copy.session = Objects.requireNonNull(value));
    }

    /** Limits the time in the queue. Without this, only {@code tryLock} and a lock with a minimum hold do not wait. */
    public LockOptions maxWait(Duration value) {
        return with(copy -> copy.maxWait = notNegative("wait", value));
    }

    /** Sets the mode of a single lock. */
    public LockOptions mode(LockMode value) {
        return with(copy -> copy.mode = Objects.requireNonNull(value));
    }

    /** Sets the text that is shown with the holder. The default is the client's name. */
    public LockOptions label(String value) {
        return with(copy -> copy.label = Objects.requireNonNull(value));
    }

    /**
     * Keeps others from acquiring a single lock until this long after the grant, up to 30 days, even if it is released sooner.
     * A short job then runs once, however its replicas are staggered.
     */
    public LockOptions minHold(Duration value) {
        return with(copy -> copy.minHold = notNegative("minimum hold", value));
    }

    /**
     * Makes the lock count as lost this long after the grant. Unless its holder releases it sooner, it is then freed after the
     * session's lock delay. A block gets at least 5 s.
     */
    public LockOptions maxHold(Duration value) {
        return with(copy -> copy.maxHold = notNegative("maximum hold", value));
    }

    /**
     * Makes the cluster free the lock at the end of its maximum hold, even if this process has died. The lock is not renewed
     * during the last TTL before that, so it does not notice a forced release then, and its work gets no time to end. It
     * excludes {@link #session}.
     */
    public LockOptions expireAtMaxHold() {
        return with(copy -> copy.expiresAtMaxHold = true);
    }

    /**
     * Declares that the calling thread closes the handle when its work has ended, as try-with-resources does. The handle then
     * counts as a block: closing the client does not free it, and a wait of that thread for it is a deadlock.
     */
    public LockOptions scoped() {
        return with(copy -> copy.isScoped = true);
    }

    static Duration notNegative(String name, Duration value) {
        if (value.isNegative()) {
            throw new IllegalArgumentException("the " + name + " is negative: " + value);
        }
        return value;
    }

    private LockOptions with(Consumer<LockOptions> change) {
        LockOptions copy = new LockOptions();
        copy.ttl = ttl;
        copy.session = session;
        copy.maxWait = maxWait;
        copy.mode = mode;
        copy.label = label;
        copy.minHold = minHold;
        copy.maxHold = maxHold;
        copy.expiresAtMaxHold = expiresAtMaxHold;
        copy.isScoped = isScoped;
        change.accept(copy);
        if ((copy.ttl != null || copy.expiresAtMaxHold) && copy.session != null) {
            throw new IllegalArgumentException("a lock in a session has the TTL of that session");
        }
        return copy;
    }
}
